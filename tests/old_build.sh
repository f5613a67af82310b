#!/bin/sh
# Builds the releases that tests start from, out of the history of this repository, as target/old/RELEASE/pinfold: the first
# (data format 1), the last without users and files, and the last without claims and roles. Crates are compiled as for the ordinary
# build, which shares them, and the executables are kept in the user's cache. Says so and succeeds when the clone is too
# shallow; the tests that need the missing release are then skipped.
set -eu
releases="0.1.0:cc218c36b142652f6277879725bd4fd641856f0d 0.7.0:60d7f0568b8afc0b81fd6306f14311d9ff046e37
0.11.1:922cb63811d34ce01c83245b0bf3233eac39c996"
cd "$(dirname "$0")/.."
root=$(pwd)
target=${CARGO_TARGET_DIR:-$root/target}
old=$root/target/old
cache=${XDG_CACHE_HOME:-$HOME/.cache}/pinfold-old
mkdir -p "$old" "$cache"

for release in $releases; do
    commit=${release#*:}
    release=${release%%:*}
    if [ ! -x "$cache/$commit" ]; then
        if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
            echo "note: commit $commit is not in this clone, so there is no $release to upgrade from (git fetch --unshallow)" >&2
            continue
        fi
        tree=$old/tree
        rm -rf "$tree"
        mkdir "$tree"
        # With new file times, or cargo would keep what it has compiled of another release in this folder.
        git archive "$commit" | tar -x --touch -C "$tree"
        # Today's profile in place of theirs, which would compile every crate once more.
        {
            git show "$commit:Cargo.toml" | awk '/^\[/ { profile = /^\[profile\./ } !profile'
            awk '/^\[/ { profile = /^\[profile\.dev/ } profile' Cargo.toml
        } >"$tree/Cargo.toml"
        (cd "$tree" && CARGO_TARGET_DIR=$target cargo build --quiet --locked --bin pinfold)
        rm -rf "$tree"
        # Whole or not at all, and from another file system.
        mv "$target/debug/pinfold" "$cache/$commit.new"
        mv "$cache/$commit.new" "$cache/$commit"
    fi
    mkdir -p "$old/$release"
    cmp -s "$cache/$commit" "$old/$release/pinfold" || cp "$cache/$commit" "$old/$release/pinfold"
    echo "$old/$release/pinfold"
done
