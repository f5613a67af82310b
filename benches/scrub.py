#!/usr/bin/env python3
"""How fast a scrub is, and how much it delays a read.

usage: benches/scrub.py [--mib 1024] [--reads 500]
One peer with an embedded node stores random data. A 256 KiB range of it is read again and again, each time from another
place and with the block files dropped from the page cache: without a scrub, during the background pass, and during
`pinfold scrub`. The background pass is made due by setting the running time in scrub.json.
"""
import argparse
import glob
import json
import os
import random
import statistics
import subprocess
import time
from collections.abc import Callable

import fleet

MIB = 1 << 20
RANGE = 256 << 10
PERIOD_SECONDS = 28 * 24 * 3600


def pinfold(peers: fleet.Fleet, *args: str) -> None:
    subprocess.run([fleet.PINFOLD, "-c", os.path.join(peers.folder, "0"), *args], check=True, capture_output=True)


def add_data(peers: fleet.Fleet, mib: int) -> None:
    path = os.path.join(peers.folder, "data")
    with open(path, "wb") as out:
        for _ in range(mib):
            out.write(os.urandom(MIB))
    pinfold(peers, "add", "--wait", path)
    os.remove(path)


def drop_cache(peers: fleet.Fleet) -> None:
    for path in glob.glob(os.path.join(peers.folder, "0", "ipfs", "**", "*.blocks"), recursive=True):
        with open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def status(peers: fleet.Fleet) -> dict:
    return peers.get(0, "/scrub")[0]


def report_reads(what: str, peers: fleet.Fleet, mib: int, most: int, goes_on: Callable[[], bool]) -> None:
    connection = peers.connection()
    millis: list[float] = []
    while len(millis) < most and goes_on():
        drop_cache(peers)
        start = random.randrange(mib * MIB // RANGE) * RANGE
        began = time.monotonic()
        connection.request("GET", "/files/data", headers={"Range": f"bytes={start}-{start + RANGE - 1}"})
        body = connection.getresponse().read()
        millis.append(1000 * (time.monotonic() - began))
        assert len(body) == RANGE, body[:200]
    if len(millis) < 2:
        raise SystemExit(f"{what}: the scrub ended too soon; raise --mib")
    slowest = statistics.quantiles(millis, n=100, method="inclusive")[98]
    print(f"| read {what} | {len(millis)} reads | median {statistics.median(millis):.1f} ms | p99 {slowest:.1f} ms |")


def start_background_pass(peers: fleet.Fleet) -> None:
    peers.kill(0)
    path = os.path.join(peers.folder, "0", "scrub.json")
    with open(path) as file:
        ledger = json.load(file)
    ledger["pass"]["seconds"] = PERIOD_SECONDS - 1
    with open(path, "w") as file:
        json.dump(ledger, file)
    peers.start(0)
    fleet.wait("the background pass", lambda: status(peers)["done"] > 0)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--reads", type=int, default=500)
    args = parser.parse_args()
    with fleet.Fleet(1, embedded=True) as peers:
        peers.settle()
        add_data(peers, args.mib)

        began = time.monotonic()
        peers.get(0, "/scrub", "POST")
        fleet.wait("the scrub", lambda: not status(peers)["running"], limit=3600, pause=0.02)
        print(f"| scrub | {args.mib} MiB | {args.mib / (time.monotonic() - began):.0f} MiB/s |")

        report_reads("without a scrub", peers, args.mib, args.reads, lambda: True)

        start_background_pass(peers)
        report_reads("during the background pass", peers, args.mib, args.reads, lambda: status(peers)["done"] > 0)

        peers.get(0, "/scrub", "POST")
        report_reads("during pinfold scrub", peers, args.mib, args.reads, lambda: status(peers)["running"])


if __name__ == "__main__":
    main()
