#!/bin/sh
# usage: tests/old_build.sh [RELEASE… | --all | --commit]
#
# Builds releases that tests start from, out of the history of this repository, as target/old/RELEASE/pinfold; without an
# argument, the last one. Other people's crates are shared with the ordinary build, and the executables are kept in the user's
# cache. Says so and succeeds when the clone is too shallow; the tests that need the missing release are then skipped.
# --commit only prints the commit of the last release.
set -eu
# The first (data format 1), the last without users and files, the last without claims and roles, one without
# zones, one with the first block store, and the last.
releases="0.1.0 cc218c36b142652f6277879725bd4fd641856f0d
0.7.0 60d7f0568b8afc0b81fd6306f14311d9ff046e37
0.11.1 922cb63811d34ce01c83245b0bf3233eac39c996
0.13.0 a1c1f2d3daf522b7ba153b708bd12ffb2f0e8643
0.17.3 fb678e9b536a359beee2d1a45698035ee8b9392d
0.22.0 179810a3ba4895b6fbf274b8c1e43c5e9d39df33"
names=$(echo "$releases" | cut -d ' ' -f 1 | xargs)
# shellcheck disable=SC2086 # a list of names
case ${1-} in
'') set -- "${names##* }" ;;
--all) set -- $names ;;
--commit) echo "${releases##* }" && exit ;;
esac
cd "$(dirname "$0")/.."
root=$(pwd)
target=${CARGO_TARGET_DIR:-$root/target}
old=$root/target/old
cache=${XDG_CACHE_HOME:-$HOME/.cache}/pinfold-old
mkdir -p "$old" "$cache"

for release; do
    commit=$(echo "$releases" | awk -v release="$release" '$1 == release { print $2 }')
    [ -n "$commit" ] || { echo "old_build.sh: there is no release $release; there are: $names" >&2 && exit 2; }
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
        # Its crates can have the names, versions and relative paths of ours. With a wrapper, cargo keeps them apart.
        (cd "$tree" && CARGO_TARGET_DIR=$target RUSTC_WORKSPACE_WRAPPER=$(command -v env) CARGO_INCREMENTAL=0 \
            CARGO_PROFILE_DEV_DEBUG=false cargo build --quiet --locked --bin pinfold)
        rm -rf "$tree"
        # Whole or not at all, and from another file system.
        mv "$target/debug/pinfold" "$cache/$commit.new"
        mv "$cache/$commit.new" "$cache/$commit"
    fi
    mkdir -p "$old/$release"
    cmp -s "$cache/$commit" "$old/$release/pinfold" || cp "$cache/$commit" "$old/$release/pinfold"
    echo "$old/$release/pinfold"
done
