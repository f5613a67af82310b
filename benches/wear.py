#!/usr/bin/env python3
"""What files and pins cost a card: flushes, and bytes that reach the device.

usage: benches/wear.py [--files 100000] [--delay MS] [pins] [single] [many] [garbage]
Each board has an ext4 of its own on a loop device, whose counters give the bytes, journal included. slow_flush.c counts the
flushes, so $PINFOLD must be linked dynamically. A row ends when the lazy commits have been made, and shows the board that
did most. Needs root.
"""
import argparse
import concurrent.futures
import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

import fleet
import flushes

# Longer than any lazy commit waits on an idle board, seconds.
QUIET = 8
SECTOR = 512
TINY_BLOCK = 64


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, text=True, capture_output=True).stdout.strip()


class Boards:
    def __init__(self, stack: contextlib.ExitStack, embedded: bool, delay: float) -> None:
        self.work = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="pinfold-wear-")))
        self.disks = stack.enter_context(contextlib.ExitStack())
        self.devices: list[str] = []
        env = {"LD_PRELOAD": flushes.shim(self.work), "SLOW_FLUSH_US": str(int(delay * 1000)), "SLOW_FLUSH_SERIAL": "1"}
        self.peers = stack.enter_context(fleet.Fleet(0, self.work, embedded, flushes.quick, env))

    def add(self) -> None:
        number = len(self.devices)
        image, disk = self.work / f"{number}.img", self.work / f"disk{number}"
        run("mkfs.ext4", "-b", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0", image, "8G")
        disk.mkdir()
        run("mount", "-o", "loop,noatime", image, disk)
        self.disks.callback(run, "umount", disk)
        self.devices.append(Path(run("findmnt", "-no", "SOURCE", disk)).name)
        (disk / "peer").mkdir()
        (self.work / str(number)).symlink_to(disk / "peer")
        self.peers.env["SLOW_FLUSH_COUNTS"] = str(self.work / f"{number}.counts")
        self.formatted = self.written(number)
        self.peers.add()
        self.peers.settle()

    def flushes(self) -> list[int]:
        return [flushes.read_counts(self.work / f"{number}.counts")[0] for number in range(len(self.devices))]

    def written(self, number: int) -> int:
        run("sync", "-f", self.work / f"disk{number}")
        return int(Path(f"/sys/block/{self.devices[number]}/stat").read_text().split()[6]) * SECTOR

    def settled(self) -> list[tuple[int, int]]:
        """Flushes and bytes of each board, once they have stopped."""
        last, since = self.flushes(), time.monotonic()
        while time.monotonic() - since < QUIET:
            time.sleep(0.2)
            if self.flushes() != last:
                last, since = self.flushes(), time.monotonic()
        return [(count, self.written(number)) for number, count in enumerate(last)]

    def cost(self, work: Callable[[], object]) -> tuple[int, int]:
        before = self.settled()
        work()
        pairs = list(zip(before, self.settled(), strict=True))
        return max(new[0] - old[0] for old, new in pairs), max(new[1] - old[1] for old, new in pairs)

    def each(self, label: str, count: int, work: Callable[[int], object]) -> None:
        flushed, written = self.cost(lambda: work(count))
        row(label, f"{flushed / count:.2f} flushes and {written / count / 1024:.0f} KiB each")

    def command(self, *args: str) -> str:
        return run(fleet.PINFOLD, "-c", self.work / "0", *args)

    def upload(self, folder: str, files: int, clients: int, size: int = 4096, pause: float = 0) -> None:
        def client(first: int) -> None:
            connection = self.peers.connection()
            for number in range(first, files, clients):
                connection.request("PUT", f"/dav/{folder}/{number:07}", os.urandom(size))
                answer = connection.getresponse()
                text = answer.read()
                if answer.status != 201:
                    sys.exit(f"an upload got {answer.status}: {text!r}")
                time.sleep(pause)

        self.command("mkdir", "-p", folder)
        with concurrent.futures.ThreadPoolExecutor(clients) as pool:
            list(pool.map(client, range(clients)))

    def wait_for_none(self, number: int, statuses: str) -> None:
        def is_done() -> bool:
            with urllib.request.urlopen(f"{self.peers.url(number)}/pins?local=true&filter={statuses}") as answer:
                return not answer.read(1)

        fleet.wait(f"no pins that are {statuses}", is_done, 3600, 1)

    def raft_size(self) -> str:
        sizes = [sum(file.stat().st_size for file in (self.work / "0/raft" / part).rglob("*.mdb")) for part in ("log", "state")]
        return f"log {sizes[0] / 1e6:.0f} MB, state {sizes[1] / 1e6:.0f} MB"


def row(label: str, result: str) -> None:
    print(f"| {label} | {result} |", flush=True)


def seconds(work: Callable[[], object]) -> str:
    began = time.monotonic()
    work()
    return f"{time.monotonic() - began:.2f} s"


def pins(boards: Boards) -> None:
    url = boards.peers.url(boards.peers.leader(0))
    boards.each("pins with an external daemon, 1 client", 1000, lambda count: fleet.load(url, 1, pins=count))
    boards.each("the same, 64 clients", 10_000, lambda count: fleet.load(url, 64, pins=count))


def single(boards: Boards) -> None:
    boards.each("a file of 4 KiB every 3 s", 19, lambda count: boards.upload("slow", count, 1, pause=3))
    boards.each("files of 4 KiB, 1 client", 500, lambda count: boards.upload("one", count, 1))
    boards.each("the same, 16 clients", 3000, lambda count: boards.upload("sixteen", count, 16))
    boards.each("a photo of 4 MiB by itself", 1, lambda count: boards.upload("one/photo", count, 1, 4 << 20))


def many(boards: Boards, files: int) -> None:
    def release() -> None:
        boards.command("rm", "many")
        boards.command("removed", "--empty")
        boards.wait_for_none(0, "pinned,unpin_queued,unpinning")

    peers = boards.peers
    boards.command("mkdir", "many")
    boards.command("copies", "many", "all")
    boards.upload("many", files, 16, 1024)
    boards.settled()
    row(f"`raft/` with {files:,} files of 1 KiB, a pin each", boards.raft_size())
    stops = []
    for _ in range(2):
        stops.append(seconds(lambda: peers.kill(0, signal.SIGTERM)))
        peers.start(0)
    row("a clean stop; again, with nothing changed", "; ".join(stops))
    row("`ls` after a start; again", "; ".join(seconds(lambda: boards.command("ls")) for _ in range(2)))
    boards.add()
    took = seconds(lambda: boards.wait_for_none(1, "pin_queued,pinning"))
    flushed, written = boards.settled()[1]
    row("a new board receives them", f"{flushed:,} flushes, {(written - boards.formatted) / 1e6:,.0f} MB, {took}")
    flushed, written = boards.cost(release)
    row("`removed --empty` releases them", f"{flushed:,} flushes, {written / 1e6:,.0f} MB")
    row("`raft/` afterwards", boards.raft_size())
    collect(boards, "two boards")


def garbage(boards: Boards, blocks: int) -> None:
    """Half of the blocks are pinned, so that the collection has to remember them."""
    file = boards.work / "blocks"
    for flags in (["--wait"], ["--no-pin"]):
        file.write_bytes(os.urandom(blocks // 2 * TINY_BLOCK))
        boards.command("add", f"--chunker=size-{TINY_BLOCK}", *flags, str(file))
    boards.peers.restart(0)
    collect(boards, f"a board with {blocks:,}")


def collect(boards: Boards, where: str) -> None:
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        collection, peak = pool.submit(boards.command, "ipfs", "gc"), 0.0
        while not collection.done():
            peak = max(peak, fleet.memory(boards.peers.pid(0))[1])
            time.sleep(0.01)
    row(f"anonymous memory during `ipfs gc` of {collection.result().count(' - '):,} blocks on {where}", f"{peak:.0f} MB")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--files", type=int, default=100_000)
    parser.add_argument("--delay", type=float, default=0, help="milliseconds added to each flush")
    parser.add_argument("parts", nargs="*", default=["pins", "single", "many", "garbage"])
    options = parser.parse_args()
    parts: dict[str, Callable[[Boards], None]] = {
        "pins": pins,
        "single": single,
        "many": lambda on: many(on, options.files),
        "garbage": lambda on: garbage(on, 10 * options.files),
    }
    print("| per board | result |\n|---|---|")
    for part in options.parts:
        with contextlib.ExitStack() as stack:
            boards = Boards(stack, part != "pins", options.delay)
            for _ in range(1 if part in ("many", "garbage") else 3):
                boards.add()
            parts[part](boards)


if __name__ == "__main__":
    main()
