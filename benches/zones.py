#!/usr/bin/env python3
"""Two boards at home and one behind a line of 5 Mbit/s and 80 ms, with default settings and a copy on each.

usage: benches/zones.py [--cut 600]
It runs in network namespaces of its own, and needs `ip`, `tc` and /dev/net/tun.
"""
import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import fleet
from slow_line import SlowLine

UPLOAD = 25_000_000
RUNS = 5


def wait_for(condition: Callable[[], bool]) -> float:
    began = time.monotonic()
    # A board reuses its last survey for a moment.
    time.sleep(2)
    while not condition():
        if time.monotonic() - began > 600:
            raise TimeoutError("the cluster did not settle in ten minutes")
        time.sleep(2)
    return time.monotonic() - began


class Board:
    def __init__(self, folder: Path, prefix: list[str], stack: ExitStack) -> None:
        self.folder, self.stack = folder, stack
        self.command = [*prefix, fleet.PINFOLD, "-c", str(folder)]

    def start(self, *args: str) -> None:
        name, log = self.folder.name, self.folder.with_suffix(".log")
        env = os.environ | {"CLUSTER_PEERNAME": name, "CLUSTER_TAGS_TAGS": f"group:default,machine:{name}"}
        env["CLUSTER_MDNSINTERVAL"] = "0s"
        with log.open("w") as out:
            self.process = subprocess.Popen([*self.command, *args], stdout=out, stderr=out, env=env)
        self.stack.callback(self.kill)
        wait_for(lambda: " is ready: " in log.read_text() or self.process.poll() is not None)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def run(self, *args: str) -> bytes:
        return subprocess.run([*self.command, *args], check=True, stdout=subprocess.PIPE).stdout


class Home:
    """The first board's API, and what was written to the cluster."""

    URL = "http://127.0.0.1:9094"

    def __init__(self) -> None:
        self.files: dict[str, bytes] = {}
        self.client = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def write(self, size: int) -> float:
        name = f"file{len(self.files)}"
        self.files[name] = os.urandom(size)
        began = time.monotonic()
        self.client.open(urllib.request.Request(f"{self.URL}/dav/{name}", self.files[name], method="PUT")).close()
        return time.monotonic() - began

    def write_each(self, size: int, count: int, pause: float) -> list[float]:
        times = []
        for _ in range(count):
            time.sleep(pause)
            times.append(self.write(size))
        return sorted(times)

    def mkdirs_during_upload(self, size: int) -> list[float]:
        times: list[float] = []
        with ThreadPoolExecutor() as pool:
            upload = pool.submit(self.write, size)
            while not upload.done():
                began = time.monotonic()
                self.client.open(urllib.request.Request(f"{self.URL}/dav/folder{len(times)}", method="MKCOL")).close()
                times.append(time.monotonic() - began)
            upload.result()
        return sorted(times)

    def voters(self) -> int:
        members = json.load(self.client.open(f"{self.URL}/health/consensus"))["members"]
        return sum(member["votes"] for member in members)

    def is_spread(self) -> bool:
        self.client.open(f"{self.URL}/files/?consistency=strong").read()
        content = json.load(self.client.open(f"{self.URL}/health/content"))
        return "zone_backlog" not in content and not any(content[group]["count"] for group in ("copying", "awaited"))


def row(what: str, result: str) -> None:
    print(f"| {what} | {result} |", flush=True)


def start_home(work: Path, stack: ExitStack, line: SlowLine) -> tuple[Board, Board, Board]:
    """Two running boards, and a far one that has yet to join."""
    first, second, far = Board(work / "first", [], stack), Board(work / "second", [], stack), Board(work / "far", line.far, stack)
    first.start("up")
    second.start("join", first.run("invite").decode().strip())
    return first, second, far


def without_zones(work: Path, stack: ExitStack, line: SlowLine) -> None:
    first, second, far = start_home(work, stack, line)
    far.start("join", first.run("invite").decode().strip())
    home = Home()
    wait_for(lambda: home.voters() == 3)
    # Both the blocks and every commit now have to cross the line.
    second.process.terminate()
    second.process.wait()
    times = home.mkdirs_during_upload(UPLOAD // 2)
    result = f"median {statistics.median(times) * 1000:.0f} ms, slowest {times[-1] * 1000:.0f} ms"
    row("without zones and the second board: a new folder during an upload", result)


def with_zones(work: Path, stack: ExitStack, line: SlowLine, cut: int) -> None:
    first, second, far = start_home(work, stack, line)
    home = Home()

    def discarded_uploads() -> float:
        seconds = statistics.median(home.write_each(UPLOAD, RUNS, 1))
        for _ in range(RUNS):
            first.run("rm", home.files.popitem()[0])
        first.run("removed", "--empty")
        return seconds

    alone = discarded_uploads()
    far.start("join", first.run("invite", "--zone", "cottage").decode().strip())
    before = line.bytes()
    home.write(UPLOAD)
    seconds = wait_for(home.is_spread)
    row("bytes over the line for 25 MB, with headers and ACKs", f"{(line.bytes() - before) / UPLOAD:.2f}x, in {seconds:.0f} s")

    before, home.files["from-far"] = line.bytes(), os.urandom(UPLOAD)
    (work / "from-far").write_bytes(home.files["from-far"])
    far.run("add", str(work / "from-far"))
    seconds = wait_for(home.is_spread)
    row("the same from the far board to both at home", f"{(line.bytes() - before) / UPLOAD:.2f}x, in {seconds:.0f} s")

    home.write(UPLOAD)
    times = home.write_each(4096, 300, 0.05)
    row("a write of 4 KiB at home while the line is full", f"median {times[150] * 1000:.0f} ms, p99 {times[296] * 1000:.0f} ms")
    seconds = discarded_uploads()
    row("an upload of 25 MB with the far board; without", f"{seconds:.2f} s; {alone:.2f} s ({seconds / alone:.1f}x)")
    wait_for(home.is_spread)

    line.is_cut.set()
    times = home.write_each(4096, cut // 2, 2)
    line.is_cut.clear()
    seconds = wait_for(home.is_spread)
    row(f"the line is cut for {cut} s: slowest write; copies back after", f"{times[-1] * 1000:.0f} ms; {seconds:.0f} s")
    line.change_far_address()
    times = home.write_each(4096, 10, 0.1)
    row("the far address changes: the same", f"{times[-1] * 1000:.0f} ms; {wait_for(home.is_spread):.0f} s")

    for board in (first, second, far):
        board.kill()
    far.run("state", "recover", "--yes")
    far.start("up")
    intact = sum(far.run("cat", name) == content for name, content in home.files.items())
    row("the home is lost, and the far board killed and recovered", f"{intact} of {len(home.files)} files read back")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--cut", type=int, default=600, help="seconds")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if not args.isolated:
        os.execvp("unshare", ["unshare", "--map-root-user", "--net", sys.executable, *sys.argv, "--isolated"])
    line = SlowLine("5mbit", 0.08)
    print("| what | result |\n|---|---|")
    for stage in (without_zones, partial(with_zones, cut=args.cut)):
        with tempfile.TemporaryDirectory(prefix="pinfold-zones-") as work, ExitStack() as stack:
            stage(Path(work), stack, line)


if __name__ == "__main__":
    main()
