#!/usr/bin/env python3
"""A public board beside a Kubo, each in a home of the small Internet: memory, idle traffic, finding and being found.

usage: benches/public.py [--idle 600] [--rounds 3] [--peers target/peers]
Needs root and the programs of tests/peers/README.md. Everything runs in network namespaces without a link to the outside.
"""
import argparse
import json
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from cluster import PEERS, PINFOLD, ROOT, memory

# Place and port of Kubo's API.
Node = tuple[str, int]
BOARD: Node = ("h2", 9095)
KUBO: Node = ("h1", 5001)
PROVIDERS: list[Node] = [(f"p{n}", 5001) for n in range(1, 7)]


def wait_for(what: str, is_done: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        try:
            if is_done():
                return
        except (OSError, subprocess.CalledProcessError):
            pass
        time.sleep(0.1)
    raise SystemExit(f"gave up waiting for {what}")


class Internet:
    def __init__(self, stack: ExitStack, peers: str) -> None:
        self.stack, self.kubo = stack, os.path.abspath(f"{peers}/ipfs")
        self.folder = stack.enter_context(tempfile.TemporaryDirectory(ignore_cleanup_errors=True))
        self.spawn("unshare", "--net", "--mount", f"{PEERS}/internet.sh", peers, self.folder)
        wait_for("six Kubos", Path(self.folder, "bootstrap").read_text)
        self.bootstrap = Path(self.folder, "bootstrap").read_text().strip()
        for router in "12":
            self.spawn(f"{PEERS}/service.sh", self.folder, "router", router, "natpmp")

    def spawn(self, *command: str) -> int:
        process = self.stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        self.stack.callback(process.terminate)
        return process.pid

    def at(self, place: str) -> list[str]:
        return [f"{PEERS}/inside.sh", self.folder, place]

    def run(self, place: str, *command: str, stdin: bytes = b"") -> bytes:
        return subprocess.run([*self.at(place), *command], input=stdin, check=True, capture_output=True).stdout

    def call(self, node: Node, call: str, upload: bytes = b"") -> bytes:
        form = ["-F", "file=@-"] if upload else []
        url = f"http://127.0.0.1:{node[1]}/api/v0/{call}"
        return self.run(node[0], "curl", "-fsm", "120", "--noproxy", "*", "-X", "POST", *form, url, stdin=upload)

    def add(self, node: Node) -> str:
        return str(json.loads(self.call(node, "add?fast-provide-wait=true", os.urandom(1_000_000)).splitlines()[-1])["Hash"])

    def pinfold(self, name: str) -> list[str]:
        return [os.path.abspath(PINFOLD), "-c", f"{self.folder}/{name}"]

    def start_board(self, place: str, name: str, *settings: str, init: tuple[str, ...] = ()) -> int:
        self.run(place, *self.pinfold(name), "init", *init)
        keys = [f"ipfs_connector.embedded.{setting}" for setting in ("routers=", "gateways=", *settings)]
        self.run(place, *self.pinfold(name), "config", "set", "cluster.mdns_interval=0s", *keys)
        return self.spawn(*self.at(place), *self.pinfold(name), "daemon")

    def start_kubo(self, node: Node, name: str) -> int:
        """With Kubo's defaults, except for the services of others."""
        ipfs, path = ["env", "IPFS_TELEMETRY=off", self.kubo, "--repo-dir", f"{self.folder}/{name}"], Path(self.folder, name, "config")
        self.run(node[0], *ipfs, "init", "--profile", "autoconf-off,randomports")
        config = json.loads(path.read_text())
        config.update(Bootstrap=[], AutoTLS={"Enabled": False}, Routing={"Type": "dht"})
        config["Discovery"]["MDNS"]["Enabled"] = False
        config["Addresses"].update(API=f"/ip4/127.0.0.1/tcp/{node[1]}", Gateway=[])
        path.write_text(json.dumps(config))
        pid = self.spawn(*self.at(node[0]), *ipfs, "daemon")
        # Kubo's Bitswap can overlook a bootstrap peer that answers while Kubo is still starting.
        wait_for("a Kubo", lambda: self.call(node, f"swarm/connect?arg={self.bootstrap}"))
        return pid

    def status(self) -> dict:
        return json.loads(self.run(BOARD[0], "curl", "-fs", "--noproxy", "*", "http://127.0.0.1:9094/public"))

    def traffic(self, node: Node) -> int:
        """Bytes in both directions on the uplink of this node's home."""
        counters = json.loads(self.run(node[0].replace("h", "r"), "ip", "-j", "-s", "link", "show", "outside"))[0]["stats64"]
        return int(counters["rx"]["bytes"] + counters["tx"]["bytes"])


def row(what: str, unit: str, ours: float, theirs: float | None = None) -> None:
    compared = f"{theirs:,.1f} {unit} | {theirs / ours:.1f}x" if theirs else "– | –"
    print(f"| {what} | {ours:,.1f} {unit} | {compared} |", flush=True)


def find_and_pin(net: Internet, node: Node, clients: int) -> float:
    cids = [net.add(PROVIDERS[n % 6]) for n in range(100)]
    began = time.monotonic()
    with ThreadPoolExecutor(clients) as pool:
        list(pool.map(lambda cid: net.call(node, f"pin/add?progress=true&arg={cid}"), cids))
    seconds = time.monotonic() - began
    assert all(len(net.call(node, f"cat?offline=true&arg={cid}")) == 1_000_000 for cid in reversed(cids))
    return seconds


def be_found(net: Internet) -> float:
    """From the upload until a Kubo that is created afterwards has the provider record and the content."""
    began, cid, stranger = time.monotonic(), net.add(BOARD), ("web", 5001)
    net.start_kubo(stranger, "stranger")
    wait_for("a provider record", lambda: b'"Type":4' in net.call(stranger, f"routing/findprovs?num-providers=1&arg={cid}"))
    assert len(net.call(stranger, f"cat?arg={cid}")) == 1_000_000
    return time.monotonic() - began


def crowd(net: Internet, address: str) -> None:
    """Boards that connect to this address, from six sources."""
    for n in range(48):
        settings = [f"bootstrap={address}", "public=marked", "public_listen_multiaddress=/ip4/127.0.0.1/tcp/0"]
        net.start_board(PROVIDERS[n % 6][0], f"crowd{n}", *settings, init=("--randomports",))
    wait_for("50 connections", lambda: net.status()["connections"] >= 50)


def start_homes(net: Internet) -> tuple[int, int]:
    """The process ids of the board and of Kubo."""
    pids = net.start_board(BOARD[0], "board", f"bootstrap={net.bootstrap}", "public=all"), net.start_kubo(KUBO, "kubo")
    wait_for("a reachable board", lambda: net.status()["board"]["addresses"])
    return pids


def idle(net: Internet, seconds: int) -> None:
    private, (board, kubo) = net.start_board("web", "private", "bootstrap="), start_homes(net)
    # Joining the network is not idling.
    time.sleep(seconds / 10)
    before = {node: net.traffic(node) for node in (BOARD, KUBO)}
    time.sleep(seconds)
    row("idle traffic", "kB/h", *((net.traffic(node) - old) * 3.6 / seconds for node, old in before.items()))
    row("idle memory (RSS), private", "MB", memory(private)[0])
    row("the same, public", "MB", memory(board)[0], memory(kubo)[0])
    crowd(net, net.status()["board"]["addresses"][0])
    time.sleep(seconds / 60)
    row(f"the same with {net.status()['connections']} connections", "MB", memory(board)[0])


def busy(net: Internet, rounds: int) -> None:
    start_homes(net)
    for clients in (1, 10):
        times = [[find_and_pin(net, node, clients) for node in (BOARD, KUBO)] for _ in range(rounds)]
        row(f"find and pin 100 CIDs of 1 MB on six Kubos, clients: {clients}", "s", *map(statistics.median, zip(*times)))
    row("added here, then found and fetched by a new Kubo", "s", be_found(net))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--idle", type=int, default=600, help="seconds, or 0 to skip; Kubo refreshes its DHT every 600")
    parser.add_argument("--rounds", type=int, default=3, help="of finding content, or 0 to skip")
    parser.add_argument("--peers", default=f"{ROOT}/target/peers", help="the folder with Kubo's ipfs")
    args = parser.parse_args()
    print("| what | pinfold | Kubo | ratio |\n|---|---|---|---|")
    for measure, amount in ((idle, args.idle), (busy, args.rounds)):
        if amount:
            with ExitStack() as stack:
                measure(Internet(stack, args.peers), amount)


if __name__ == "__main__":
    main()
