#!/bin/sh
# usage: make.sh PINFOLD-0.19.0 32|64
#
# Makes the block store beside this file for one word size: 200 raw blocks, the lines "100" to "299", below one pin.
set -eu
old=$1
target=$(dirname "$0")/$2
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
export CLUSTER_MDNSINTERVAL=0s
"$old" -c "$tmp/peer" init --randomports
sed -i 's|/ip4/0.0.0.0/|/ip4/127.0.0.1/|; s|/ip6/::/|/ip6/::1/|' "$tmp/peer/service.json"
"$old" -c "$tmp/peer" daemon >"$tmp/log" 2>&1 &
until grep -q 'is ready' "$tmp/log"; do sleep 0.1; done
seq 100 299 >"$tmp/lines"
"$old" -c "$tmp/peer" add --wait --raw-leaves --chunker size-4 "$tmp/lines"
kill $!
wait
mkdir -p "$target"
cp "$tmp/peer/ipfs/data.mdb" "$tmp/peer/ipfs/00000001.blocks" "$target"
