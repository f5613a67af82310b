#!/usr/bin/env bash
# usage: unshare --net --mount tests/peers/internet.sh BIN DIR
#
# A small Internet without a link to any other network: six real Kubos (from BIN) on addresses that Kubo takes for public,
# so that its wide-area DHT works, and two homes behind routers that masquerade. Everything is in network namespaces, and
# runs until this script gets TERM. Needs root, iproute2 and nftables.
#
#   tests/peers/inside.sh DIR PLACE COMMAND…   runs a command there: p1 … p6 the Kubos, h1 and h2 computers at home, r1 and
#                                              r2 their routers, web and dht servers (see service.sh)
#
# The second home also has IPv6, behind a firewall. Each router counts packets to addresses that do not exist here, in the
# nftables counter `stray`, and new outgoing IPv4 connections in `dials`.
# DIR/bootstrap has the address of the first Kubo as soon as all know it.
set -euo pipefail
bin=$(cd "$1" && pwd)
dir=$(mkdir -p "$2" && cd "$2" && pwd)
if [ "$(ip -o link | grep -vc ' lo:')" != 0 ]; then
    echo "internet.sh: run it under 'unshare --net --mount': this network has other links" >&2
    exit 2
fi
command -v nft >/dev/null || { echo "internet.sh: there is no nft: apt-get install nftables" >&2 && exit 2; }
# One /16 for each: Kubo's DHT keeps only few peers of one network.
public=(- 21.1.0.1 22.2.0.1 26.3.0.1 28.4.0.1 29.5.0.1 30.6.0.1)

# wire PLACE INTERFACE ADDRESS: a place on the wide network.
wire() {
    ip netns add "$1"
    ip link add name "v$1" type veth peer name "$2" netns "$1"
    ip link set "v$1" master wide up
    ip -n "$1" link set lo up
    ip -n "$1" addr add "$3" dev "$2"
    ip -n "$1" link set "$2" up
    ip -n "$1" route add default dev "$2"
    ip -n "$1" addr add "2a${3%%.*}:$(cut -d. -f2 <<< "$3")::1/128" dev "$2" nodad
    ip -n "$1" -6 route add default dev "$2"
    [ "$1" = r2 ] || ip -n "$1" route add 2a33:2:1::/64 via 2a33:2::1 dev "$2" onlink
    # The addresses of the large DHT, which are too many for the kernel's table of neighbours.
    for network in 23.0.0.0/8 24.0.0.0/7; do
        if [ "$1" = dht ]; then
            ip -n dht route add local $network dev lo
        else
            ip -n "$1" route add $network via 32.8.0.1 dev "$2" onlink
        fi
    done
}

# home N: a computer behind a router, which lets nothing in that it was not asked for.
home() {
    wire "r$1" outside "33.$1.0.1/32"
    ip netns add "h$1"
    ip link add name inside netns "r$1" type veth peer name eth0 netns "h$1"
    ip -n "r$1" addr add "192.168.$1.1/24" dev inside
    ip -n "r$1" link set inside up
    ip -n "h$1" addr add "192.168.$1.2/24" dev eth0
    ip -n "h$1" link set eth0 up
    ip -n "h$1" link set lo up
    ip -n "h$1" route add default via "192.168.$1.1"
    ip netns exec "r$1" sysctl -qw net.ipv4.ip_forward=1
    ip netns exec "r$1" nft -f - <<'R'
table inet filter {
    counter stray {}
    counter dials {}
    chain miniupnpd {}
    chain prerouting_miniupnpd {}
    chain postrouting_miniupnpd {}
    chain arriving { type nat hook prerouting priority -100; jump prerouting_miniupnpd; }
    chain leaving { type nat hook postrouting priority 100; meta nfproto ipv4 oifname "outside" counter name dials masquerade; }
    chain forwarded {
        type filter hook forward priority 0; policy drop;
        iifname "inside" ip daddr != 21.0.0.0-33.255.255.255 counter name stray drop
        ct state established,related accept; iifname "inside" accept; ct status dnat accept; jump miniupnpd
        meta l4proto tcp reject with tcp reset
    }
    chain incoming { type filter hook input priority 0; iifname "outside" ct state new meta l4proto tcp reject with tcp reset; }
}
R
}

# configure ADDRESS: a public Kubo that knows nobody yet and asks no service of others.
configure() {
    "$bin/ipfs" init >/dev/null
    python3 - "$IPFS_PATH/config" "$1" <<'P'
import json, sys

path, address = sys.argv[1:]
config = json.load(open(path))
config["AutoConf"] = config["AutoTLS"] = {"Enabled": False}
config["Bootstrap"] = []
config["Addresses"].update(
    API="/ip4/127.0.0.1/tcp/5001",
    Gateway=f"/ip4/{address}/tcp/8080",
    Swarm=[f"/ip4/{address}/tcp/4001", f"/ip4/{address}/udp/4001/quic-v1", "/ip6/::/tcp/4001"],
)
config["Discovery"]["MDNS"]["Enabled"] = False
config["DNS"], config["Ipns"]["DelegatedPublishers"] = {"Resolvers": {}}, []
config["Routing"] = {"Type": "dhtserver", "DelegatedRouters": []}
config["Gateway"]["ExposeRoutingAPI"] = True
config["Gateway"]["PublicGateways"] = {
    "localhost": {"Paths": ["/ipfs", "/ipns"], "UseSubdomains": True, "InlineDNSLink": True, "DeserializedResponses": True}
}
config["Swarm"].update(DisableNatPortMap=True, RelayClient={"Enabled": True}, RelayService={"Enabled": True})
config["Internal"] = {"Libp2pForceReachability": "public"}
config["Version"] = {"SwarmCheckEnabled": False}
json.dump(config, open(path, "w"), indent=1)
P
}

# All others connect to the first.
introduce() {
    for _ in $(seq 300); do
        [ "$(cat "$dir"/kubo?.log | grep -c 'Daemon is ready')" != 6 ] || break
        sleep 0.1
    done
    first=$(python3 -c 'import json, sys; print(json.load(open(sys.argv[1]))["Identity"]["PeerID"])' "$dir/kubo1/config")
    first=/ip4/${public[1]}/tcp/4001/p2p/$first
    for i in 2 3 4 5 6; do
        IPFS_PATH=$dir/kubo$i ip netns exec "p$i" "$bin/ipfs" swarm connect "$first" >/dev/null
    done
    echo "$first" >"$dir/bootstrap"
}

resolver=$(readlink -m /etc/resolv.conf)
mount -t tmpfs tmpfs /run
[[ $resolver != /run/* ]] || install -D /dev/null "$resolver"
mkdir /run/netns
ip link set lo up
ip link add name wide type bridge
ip link set wide up
for i in 1 2 3 4 5 6; do wire "p$i" eth0 "${public[$i]}/32"; done
home 1
home 2
ip netns exec r2 sysctl -qw net.ipv6.conf.all.forwarding=1
ip -n r2 addr add 2a33:2:1::1/64 dev inside nodad
ip -n h2 addr add 2a33:2:1::2/64 dev eth0 nodad
ip -n h2 route add default via 2a33:2:1::1
wire web eth0 31.7.0.1/32
wire dht eth0 32.8.0.1/32
echo "nameserver 31.7.0.1" > "$dir/resolv.conf"
mount --bind "$dir/resolv.conf" /etc/resolv.conf
for i in 1 2 3 4 5 6; do
    export IPFS_PATH=$dir/kubo$i
    [ -e "$IPFS_PATH/config" ] || configure "${public[$i]}"
    GOMAXPROCS=1 IPFS_TELEMETRY=off ip netns exec "p$i" "$bin/ipfs" daemon >"$dir/kubo$i.log" 2>&1 &
done
introduce &
echo $$ >"$dir/pid"
# shellcheck disable=SC2046 # a list of numbers
trap 'kill $(jobs -p) 2>/dev/null; exit' TERM INT
while :; do
    sleep 5 &
    wait $!
done
