#!/usr/bin/env python3
"""A collection in which every fifth CID is dead, on a public board and on ipfs-cluster with Kubo, in the small Internet.

usage: benches/dead_pins.py [--pins 20000] [--limit 300] [--idle 120] [--peers target/peers]
Needs root, the programs of tests/peers/README.md, and an executable for this machine's C library, whose clock is shifted.
Both sides have their default time-outs and ten pins at once.
"""
import argparse
import base64
import hashlib
import json
import os
import signal
import statistics
import struct
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from cluster import PEERS, ROOT, memory
from public import BOARD, KUBO, PROVIDERS, Internet, wait_for

CURL = ("curl", "-fs", "--noproxy", "*")
DAY = 24 * 3600


def content(number: int) -> bytes:
    return hashlib.shake_128(str(number).encode()).digest(4096)


def binary_cid(number: int) -> bytes:
    return b"\x01\x55\x12\x20" + hashlib.sha256(content(number)).digest()


def cid(number: int) -> str:
    return "b" + base64.b32encode(binary_cid(number)).decode().lower().rstrip("=")


def archive(numbers: list[int]) -> bytes:
    header = b"\xa2\x65roots\x81\xd8\x2a\x58\x25\x00" + binary_cid(numbers[0]) + b"\x67version\x01"
    sections = (binary_cid(number) + content(number) for number in numbers)
    return bytes([len(header)]) + header + b"".join(bytes([len(one) & 127 | 128, len(one) >> 7]) + one for one in sections)


class Board:
    def __init__(self, net: Internet, name: str) -> None:
        self.net, self.name = net, name
        self.pid = net.start_board(BOARD[0], name, f"bootstrap={net.bootstrap}", "public=all")
        wait_for("a connected board", lambda: net.status()["connections"] >= len(PROVIDERS))

    def do(self, *words: str, stdin: bytes = b"") -> bytes:
        return self.net.run(BOARD[0], *self.net.pinfold(self.name), *words, stdin=stdin)

    def pin(self, numbers: list[int]) -> None:
        self.do("pin", "import", "-", stdin="\n".join(map(cid, numbers)).encode())

    def count(self, status: str) -> int:
        return self.net.run(BOARD[0], *CURL, f"http://127.0.0.1:9094/pins?local=true&filter={status}").count(b"\n")

    def add(self) -> float:
        """Milliseconds for `add --wait` of 30 kB."""
        path = Path(self.net.folder, os.urandom(8).hex())
        path.write_bytes(os.urandom(30_000))
        began = time.monotonic()
        self.do("add", "--wait", str(path))
        return (time.monotonic() - began) * 1000

    def stop(self) -> None:
        os.kill(self.pid, signal.SIGTERM)
        os.waitpid(self.pid, 0)

    def restart(self, pin_timeout: str, *variables: str) -> None:
        self.stop()
        self.do("config", "set", f"ipfs_connector.embedded.pin_timeout={pin_timeout}")
        self.pid = self.net.spawn(*self.net.at(BOARD[0]), "env", *variables, *self.net.pinfold(self.name), "daemon")
        wait_for("the board", lambda: self.net.status()["connections"])

    def usage(self) -> tuple[float, int, int]:
        """CPU seconds, and bytes read from and written to disks."""
        stat = Path(f"/proc/{self.pid}/stat").read_text().split()
        io = dict(line.split(": ") for line in Path(f"/proc/{self.pid}/io").read_text().splitlines())
        return (int(stat[13]) + int(stat[14])) / os.sysconf("SC_CLK_TCK"), int(io["read_bytes"]), int(io["write_bytes"])

    def watch(self, what: str, seconds: int) -> None:
        # Starting is not idling.
        time.sleep(seconds / 4)
        before = self.usage()
        time.sleep(seconds)
        cpu, read, written = (now - then for now, then in zip(self.usage(), before, strict=True))
        load = f"{cpu / seconds:.2%} of a core, {memory(self.pid)[1]:.0f} MB"
        print(f"| {what} | {load}, {read} bytes read, {written} written |", flush=True)


def until_held(what: str, start: Callable[[], object], held: Callable[[], int], live: int, limit: int) -> float:
    """Seconds until 99 % of the live pins are held, or the limit."""
    began = time.monotonic()
    start()
    while (count := held()) < 0.99 * live and time.monotonic() < began + limit:
        time.sleep(0.2 + (time.monotonic() - began) / 50)
    seconds = time.monotonic() - began
    print(f"| {what} | {count:,} of {live:,} live pins after {seconds:.1f} s |", flush=True)
    return seconds


def on_board(net: Internet, what: str, numbers: list[int], live: int, limit: int) -> float:
    board, busy = Board(net, f"board{len(numbers)}"), []
    idle = [board.add() for _ in range(9)]

    def held() -> int:
        busy.append(board.add())
        return board.count("pinned") - len(idle) - len(busy)

    seconds = until_held(what, lambda: board.pin(numbers), held, live, limit)
    medians = map(statistics.median, (idle, busy, [board.add() for _ in range(9)]))
    print("| `add --wait` before, during and after that |", ", ".join(f"{median:.0f} ms" for median in medians), "|", flush=True)
    board.stop()
    return seconds


def on_reference(net: Internet, numbers: list[int], live: int, limit: int) -> float:
    kubo = net.start_kubo(KUBO, "kubo")
    for provider in PROVIDERS:
        addresses = json.loads(net.call(provider, "id"))["Addresses"]
        address = next(one for one in addresses if one.startswith("/ip4/") and "/tcp/" in one)
        wait_for("a provider", partial(net.call, KUBO, f"swarm/connect?arg={address}"))
    script = ["env", f"BIN={os.path.dirname(net.kubo)}", "MOCK=0", "IPFS=5001", "BATCH=500", "AGE=1s", f"{PEERS}/refcluster.sh"]
    urls = "".join(f"url = http://127.0.0.1:19090/pins/{cid(number)}\n" for number in numbers).encode()
    with ExitStack() as stack:
        stack.callback(os.kill, kubo, signal.SIGTERM)
        stack.callback(net.run, KUBO[0], *script, "down", "1", "crdt", f"{net.folder}/reference")
        net.run(KUBO[0], *script, "up", "1", "crdt", f"{net.folder}/reference")
        return until_held(
            "ipfs-cluster, with the dead pins",
            lambda: net.run(KUBO[0], *CURL, "-X", "POST", "-K", "-", stdin=urls),
            lambda: net.call(KUBO, "pin/ls?type=recursive&stream=true").count(b"bafk"),
            live,
            limit,
        )


def dormant(net: Internet, dead: list[int], seconds: int) -> None:
    """A short time-out gets the first attempts, and the rest of the round, over with."""
    library, offset = f"{net.folder}/clock.so", Path(net.folder, "offset")
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, f"{ROOT}/tests/support/clock.c"], check=True)
    offset.write_bytes(struct.pack("qq", 9 * DAY - int(time.time()) % DAY, 0))
    later, board = (f"LD_PRELOAD={library}", f"PINFOLD_TEST_CLOCK={offset}"), Board(net, "dormant")
    board.restart("10ms")
    board.pin(dead)
    wait_for("the first attempts", lambda: board.do("pin", "ls", "--unfetched").count(b"\n") == len(dead))
    board.restart("2m", *later)
    board.watch(f"{len(dead):,} pins that have been dead for a week, during their daily retry", seconds)
    board.restart("10ms", *later)
    wait_for("the end of the round", Path(net.folder, "dormant/raft/retry-round.json").exists)
    board.restart("2m", *later)
    board.watch("the same for the rest of the day", seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pins", type=int, default=20_000)
    parser.add_argument("--limit", type=int, default=300, help="seconds for each import, or 0 to skip them")
    parser.add_argument("--idle", type=int, default=120, help="seconds, or 0 to skip")
    parser.add_argument("--peers", default=f"{ROOT}/target/peers", help="the folder with ipfs and ipfs-cluster-service")
    args = parser.parse_args()
    mixed = list(range(args.pins))
    live = [number for number in mixed if number % 5]
    print("| what | result |\n|---|---|")
    with ExitStack() as stack:
        net = Internet(stack, args.peers)
        if args.limit:
            for place, provider in enumerate(PROVIDERS):
                net.call(provider, "dag/import?pin-roots=false", archive(live[place :: len(PROVIDERS)]))
            alone = on_board(net, "pinfold, without the dead pins", live, len(live), args.limit)
            ours = on_board(net, "pinfold, with the dead pins", mixed, len(live), args.limit)
            theirs = on_reference(net, mixed, len(live), args.limit)
            ratios = f"{ours / alone:.2f}x that without them, at most {ours / theirs:.2f}x ipfs-cluster's"
            print(f"| time with the dead pins | {ratios} |", flush=True)
        if args.idle:
            dormant(net, mixed[::5], args.idle)


if __name__ == "__main__":
    main()
