#!/usr/bin/env bash
# usage: tests/peers/install.sh [DIR [NAME…]]
#
# Puts the real Kubo (`ipfs`) and `ipfs-cluster-service` into DIR (default: target/peers), as the Go modules that go.mod
# names, and the helpers `dht`, `load` and `mockipfs` beside them, or only those that are named; prints DIR. Needs Go. The first build takes some minutes; later ones come
# from the user's cache.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
dir=${1:-$here/../../target/peers}
mkdir -p "$dir"
dir=$(cd "$dir" && pwd)
command -v go >/dev/null || {
    echo "install.sh: there is no Go here, which builds Kubo and ipfs-cluster: install it from https://go.dev/dl" >&2
    exit 1
}

cache=${XDG_CACHE_HOME:-$HOME/.cache}/pinfold-peers/$(cat "$here/go.mod" "$here/go.sum" | sha256sum | cut -c1-16)
mkdir -p "$cache"
export CGO_ENABLED=0 GOFLAGS="-trimpath -buildvcs=false"

# install NAME PACKAGE: each file is whole or not there, whoever else installs meanwhile.
install() {
    if [ ! -x "$cache/$1" ]; then
        (cd "$here" && go build -ldflags "-s -w" -o "$cache/$1.$$" "$2") >&2
        mv "$cache/$1.$$" "$cache/$1"
    fi
    cmp -s "$cache/$1" "$dir/$1" && return
    cp "$cache/$1" "$dir/$1.$$"
    mv "$dir/$1.$$" "$dir/$1"
}
[ $# -gt 1 ] || set -- "$dir" ipfs ipfs-cluster-service dht load mockipfs
shift
for name; do
    case $name in
    ipfs) install "$name" github.com/ipfs/kubo/cmd/ipfs ;;
    ipfs-cluster-service) install "$name" github.com/ipfs-cluster/ipfs-cluster/cmd/ipfs-cluster-service ;;
    dht | load | mockipfs) (cd "$here/$name" && go build -o "$dir/$name" .) ;;
    *) echo "install.sh: there is no $name; there are ipfs, ipfs-cluster-service, dht, load and mockipfs" >&2 && exit 2 ;;
    esac
done
echo "$dir"
