#!/usr/bin/env python3
"""A board and a Kubo each announce 100,000 CIDs to a DHT of 500 live and 250 dead servers.

usage: benches/announce.py [--cids 100000] [--sample 500] [--lookups 60] [--peers target/peers]
Needs root and the programs of tests/peers/README.md. Everything runs in network namespaces without a link to the outside.
Both get their content while their routers drop everything, so that what is counted is one whole round.
"""
import argparse
import base64
import hashlib
import json
import os
import random
import signal
import statistics
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

from cluster import PEERS, ROOT, memory
from public import BOARD, KUBO, Internet, Node, wait_for

FRESH_KUBO: Node = ("web", 5001)
FETCHING_KUBO: Node = ("web", 5002)
FETCHING_BOARD: Node = ("web", 9095)
CURL = ("curl", "-fs", "--noproxy", "*")


def row(what: str, ours: float, theirs: float | None = None, digits: int = 0, is_cost: bool = True) -> None:
    compared = f"{theirs:,.{digits}f} | {theirs / ours if is_cost else ours / theirs:.2f}x" if theirs else "– | –"
    print(f"| {what} | {ours:,.{digits}f} | {compared} |", flush=True)


def poll(what: str, is_done: Callable[[], object]) -> None:
    deadline = time.monotonic() + 1800
    while not is_done():
        if time.monotonic() > deadline:
            raise SystemExit(f"gave up waiting for {what}")
        time.sleep(1)


def raw_cid(block: bytes) -> str:
    return "b" + base64.b32encode(b"\x01\x55\x12\x20" + hashlib.sha256(block).digest()).decode().lower().rstrip("=")


class LargeDht(Internet):
    def __init__(self, stack: ExitStack, peers: str) -> None:
        super().__init__(stack, peers)
        self.spawn(f"{PEERS}/service.sh", self.folder, "dht", str(Path(peers, "dht").resolve()))
        address = Path(self.folder, "dht-bootstrap")
        wait_for("the DHT", address.read_text)
        self.bootstrap = address.read_text().strip()

    def ask_servers(self, path: str) -> Any:
        return json.loads(self.run("dht", *CURL, f"http://127.0.0.1:8000/{path}"))

    def nft(self, node: Node, *command: str) -> bytes:
        return self.run(node[0].replace("h", "r"), "nft", *command)

    def dials(self, node: Node) -> int:
        return int(json.loads(self.nft(node, "-j", "list counter inet filter dials"))["nftables"][1]["counter"]["packets"])

    def start_client(self, node: Node, provide: dict[str, Any]) -> int:
        """A Kubo that, like a board, is a DHT client with one address."""
        repo = Path(self.folder, f"kubo-{node[0]}-{node[1]}")
        ipfs = ["env", "IPFS_TELEMETRY=off", self.kubo, "--repo-dir", str(repo)]
        self.run(node[0], *ipfs, "init", "--profile", "autoconf-off,randomports,pebbleds")
        config = json.loads((repo / "config").read_text())
        config.update(Bootstrap=[self.bootstrap], AutoTLS={"Enabled": False}, Routing={"Type": "dhtclient"}, Provide=provide)
        config["Discovery"]["MDNS"]["Enabled"] = False
        config["Swarm"].update(DisableNatPortMap=True, RelayClient={"Enabled": False})
        config["Addresses"].update(API=f"/ip4/127.0.0.1/tcp/{node[1]}", Gateway=[], Announce=["/ip4/33.1.0.1/tcp/4002"])
        (repo / "config").write_text(json.dumps(config))
        pid = self.spawn(*self.at(node[0]), *ipfs, "daemon")
        wait_for("a Kubo", lambda: self.call(node, "id"))
        return pid

    def add_blocks(self, node: Node, count: int) -> list[str]:
        blocks = [f"{node[0]}{number:30}".encode() for number in range(count)]
        self.call(node, "add?chunker=size-32&raw-leaves=true&fast-provide-root=false", b"".join(blocks))
        return [raw_cid(block) for block in blocks]

    def is_found(self, cid: str) -> bool:
        return b'"Type":4' in self.call(FRESH_KUBO, f"routing/findprovs?num-providers=1&arg={cid}")


class Round:
    """What a provider costs from the moment that its router lets it out."""

    def __init__(self, net: LargeDht, node: Node, peer: str, pid: int) -> None:
        self.net, self.node, self.peer, self.pid = net, node, peer, pid
        self.memory, self.began, self.changed, self.records = 0.0, time.monotonic(), time.monotonic(), 0
        self.before = net.dials(node), net.traffic(node)
        net.nft(node, "delete table inet offline")

    def has_sent(self, keys: int, quiet: float = 0) -> bool:
        self.memory = max(self.memory, memory(self.pid)[1])
        self.report = self.net.ask_servers(f"providers/{self.peer}")
        if self.report["records"] != self.records:
            self.records, self.changed = self.report["records"], time.monotonic()
            self.dials = self.net.dials(self.node) - self.before[0]
            self.bytes = self.net.traffic(self.node) - self.before[1]
        return self.report["keys"] >= keys and time.monotonic() - self.changed >= quiet


def board_round(net: LargeDht, count: int) -> tuple[Round, list[str]]:
    settings = ["public_announce_multiaddress=/ip4/33.2.0.1/tcp/4002", "disable_port_mapping=true", "public_check_interval=10s"]
    pid = net.start_board(BOARD[0], "board", f"bootstrap={net.bootstrap}", "public=all", *settings)
    wait_for("the board", lambda: net.status()["board"]["addresses"])
    cids = net.add_blocks(BOARD, count)
    net.run(BOARD[0], *net.pinfold("board"), "pin", "import", "-", stdin="\n".join(cids).encode())
    poll("the pins", lambda: net.status()["to_announce"] > count)
    row("MB of anonymous memory after importing the pins", memory(pid)[1], digits=1)
    # A restart leaves out the memory that the import has used.
    os.kill(pid, signal.SIGTERM)
    os.waitpid(pid, 0)
    pid = net.spawn(*net.at(BOARD[0]), *net.pinfold("board"), "daemon")
    wait_for("the restart", lambda: net.status()["to_announce"] > count)
    row("the same after a restart, before the round", memory(pid)[1], digits=1)
    sweep = Round(net, BOARD, net.status()["board"]["addresses"][0].split("/")[-1], pid)
    delays = []
    for quarter in (1, 2, 3):
        poll("a part of the round", partial(sweep.has_sent, count * quarter // 4))
        delays.append(time_until_found(net))
    row("seconds until a pin added during the round is found, worst of 3", max(delays), digits=1)
    poll("the board's round", lambda: sweep.has_sent(count) and net.status()["announced"] >= count + 4)
    return sweep, cids


def time_until_found(net: LargeDht) -> float:
    began, cid = time.monotonic(), net.add(BOARD)
    poll("a new pin", lambda: net.is_found(cid))
    return time.monotonic() - began


def kubo_round(net: LargeDht, count: int) -> tuple[Round, list[str]]:
    pid = net.start_client(KUBO, {"Strategy": "all"})
    cids = net.add_blocks(KUBO, count)
    sweep = Round(net, KUBO, json.loads(net.call(KUBO, "id"))["ID"], pid)
    poll("Kubo's round", lambda: sweep.has_sent(count * 99 // 100, quiet=30))
    return sweep, cids


def time_to_provider(net: LargeDht, node: Node, cid: str) -> tuple[float, float]:
    """Milliseconds until a server names the provider: from the call, and from the first request to a server.

    The provider's port is closed, so every fetch needs a lookup, and fails afterwards.
    """
    began = time.time()
    with suppress(subprocess.CalledProcessError):
        net.call(node, f"block/stat?timeout=2s&arg={cid}")
    asked, found = net.ask_servers(f"found/{cid}")
    return (1000 * (found - began), 1000 * (found - asked)) if found else (float("inf"), float("inf"))


def lookups(net: LargeDht, cids: list[str], count: int) -> None:
    times = [[time_to_provider(net, node, cids.pop()) for node in (FETCHING_BOARD, FETCHING_KUBO)] for _ in range(count)]
    for column, what in enumerate(("until a fetch has found a provider", "for the DHT lookup alone")):
        ours, theirs = (statistics.quantiles([pair[side][column] for pair in times], n=20) for side in (0, 1))
        for name, index in (("median", 9), ("p95", 18)):
            row(f"ms {what}, {name}", ours[index], theirs[index])


def measure(net: LargeDht, args: argparse.Namespace) -> None:
    for node in (BOARD, KUBO):
        net.nft(node, "table inet offline { chain forwarded { type filter hook forward priority -1; policy drop; }; }")
    for node in (FRESH_KUBO, FETCHING_KUBO):
        net.start_client(node, {"Enabled": False})
    # Kubo has no such limit, and the default would allow only three or four of these lookups a minute.
    settings = ["new_connections_per_minute=6000", "public=all", "disable_port_mapping=true"]
    net.start_board(FETCHING_BOARD[0], "fetching", f"bootstrap={net.bootstrap}", *settings)
    with ThreadPoolExecutor(16) as pool:
        rounds = [pool.submit(provider, net, args.cids) for provider in (board_round, kubo_round)]
        (ours, our_cids), (theirs, their_cids) = (future.result() for future in rounds)
        row("new connections, including failed ones", ours.dials, theirs.dials)
        row("MB on the uplink, both ways", ours.bytes / 1e6, theirs.bytes / 1e6)
        row("records sent", ours.records, theirs.records)
        row("seconds for the round", ours.changed - ours.began, theirs.changed - theirs.began)
        row("MB of anonymous memory, at most", ours.memory, theirs.memory, digits=1)
        row("of the 20 closest live servers have a record", ours.report["closest"], theirs.report["closest"], 1, is_cost=False)
        shares = []
        for cids in (our_cids, their_cids):
            random.Random(1).shuffle(cids)
            shares.append(100 * statistics.mean(pool.map(net.is_found, cids[: args.sample])))
        row(f"% of {args.sample} CIDs that a fresh Kubo finds", shares[0], shares[1], digits=1, is_cost=False)
    lookups(net, our_cids[args.sample :], args.lookups)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cids", type=int, default=100_000)
    parser.add_argument("--sample", type=int, default=500, help="CIDs that a fresh Kubo looks for")
    parser.add_argument("--lookups", type=int, default=60, help="timed lookups for each client")
    parser.add_argument("--peers", default=f"{ROOT}/target/peers", help="the folder with ipfs and dht")
    args = parser.parse_args()
    print("| what | pinfold | Kubo | ratio |\n|---|---|---|---|", flush=True)
    with ExitStack() as stack:
        measure(LargeDht(stack, args.peers), args)


if __name__ == "__main__":
    main()
