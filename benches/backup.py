#!/usr/bin/env python3
"""Time, peak memory and growth of backups, beside restic on the same files.

usage: benches/backup.py [--files 100000] [--gibibytes 10] [--blocks 16000000] [files] [photos] [blocks]
files   Many small files, once as an added folder and once with a pin each. They are backed up twice, and restored twice.
photos  An added folder of photos, of which one is changed between two backups.
blocks  Files of 64-byte blocks, for the memory that a large index takes. restic has no such small blocks.
Each runs on one peer with an embedded node, and restores into a fresh one. Memory is the peak of anonymous memory.
"""
import argparse
import concurrent.futures
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import fleet
import prune

CLIENTS = 16
PHOTO = 4_000_000
PHOTOS_PER_ALBUM = 100
TINY_BLOCK = 64
BLOCKS_PER_FILE = 1_000


class Cost(NamedTuple):
    seconds: float
    own_megabytes: int
    peer_megabytes: int


def megabytes(pid: int) -> int:
    found = re.search(r"^RssAnon:\s+(\d+)", Path(f"/proc/{pid}/status").read_text(), re.MULTILINE)
    return int(found[1]) >> 10 if found else 0


def timed(command: Sequence[str | Path], peer_pid: int | None = None) -> Cost:
    began, own, peer = time.monotonic(), 0, 0
    with tempfile.TemporaryFile() as log, subprocess.Popen(command, stdout=log, stderr=log) as child:
        while child.poll() is None:
            own = max(own, megabytes(child.pid))
            peer = max(peer, megabytes(peer_pid) if peer_pid else 0)
            time.sleep(0.02)
        if child.returncode != 0:
            log.seek(0)
            sys.exit(log.read().decode())
    return Cost(time.monotonic() - began, own, peer)


def restic(work: Path, *args: str | Path) -> Cost:
    return timed(["restic", "--password-command=echo bench", "--cache-dir", work / "cache", "--repo", work / "restic", *args])


def run(peers: fleet.Fleet, label: str, rival: Cost | None, *args: str | Path) -> None:
    cost = timed([fleet.PINFOLD, "-c", os.path.join(peers.folder, "0"), *args], peers.pid(0))
    beside = f"{cost.seconds / rival.seconds:.2f}x | {rival.own_megabytes} MB" if rival else "|"
    print(f"| {label} | {cost.seconds:.1f} s | {cost.own_megabytes} MB | {cost.peer_megabytes} MB | {beside} |", flush=True)


def size(folder: Path, pattern: str = "**/*") -> int:
    return sum(path.stat().st_size for path in folder.glob(pattern) if path.is_file())


def write_random(folder: Path, count: int, length: int) -> Path:
    """Returns one of the files."""
    paths = [folder / f"{number // PHOTOS_PER_ALBUM}/IMG_{number}.jpg" for number in range(count)]
    for path in paths:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(os.urandom(length))
    return paths[count // 2]


def upload_singly(peers: fleet.Fleet, files: int) -> None:
    def upload(client: int) -> None:
        connection = peers.connection()
        connection.request("MKCOL", f"/dav/{client}")
        connection.getresponse().read()
        for number in range(client, files, CLIENTS):
            connection.request("PUT", f"/dav/{client}/{number}", f"file {number}")
            answer = connection.getresponse()
            answer.read()
            if answer.status != 201:
                sys.exit(f"an upload got {answer.status}")

    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(upload, range(CLIENTS)))


def small_files(work: Path, args: argparse.Namespace) -> None:
    folder = work / "folder"
    prune.make_folder(str(folder), args.files, is_flat=False)
    restic(work, "init")
    first, again = restic(work, "backup", folder), restic(work, "backup", folder)
    restored = restic(work, "restore", "latest", "--target", work / "restored")
    for kind, is_added in (("one added folder", True), ("a pin for each file", False)):
        with fleet.Fleet(1, embedded=True) as peers:
            peers.settle()
            if is_added:
                prune.pinfold(peers, "add", "-Q", "--wait", str(folder))
            else:
                upload_singly(peers, args.files)
            peers.restart(0)
            run(peers, f"{kind}: backup", first, "backup", "--content", work / kind)
            run(peers, "again, unchanged", again, "backup", "--content", work / kind)
        with fleet.Fleet(1, embedded=True) as peers:
            peers.settle()
            run(peers, "restore", restored, "restore", work / kind)
            run(peers, "again, unchanged", None, "restore", work / kind)


def photos(work: Path, args: argparse.Namespace) -> None:
    folder, backup = work / "photos", work / "backup"
    photo = write_random(folder, (args.gibibytes << 30) // PHOTO, PHOTO)
    restic(work, "init")
    with fleet.Fleet(1, embedded=True) as peers:
        peers.settle()
        prune.pinfold(peers, "add", "-Q", "--wait", str(folder))
        peers.restart(0)
        run(peers, "photos: backup", restic(work, "backup", folder), "backup", "--content", backup)
        ours, theirs = size(backup), size(work / "restic")
        photo.write_bytes(os.urandom(PHOTO))
        prune.pinfold(peers, "add", "-Q", "--wait", "--merge", "--quick", "--replace", "photos", str(folder))
        run(peers, "after one has changed", restic(work, "backup", folder), "backup", "--content", backup)
    listed = size(backup, "pinset-000002.ndjson")
    print(
        f"\nGrowth beyond the photo: a list of {listed:,} bytes and {size(backup) - ours - PHOTO - listed:,} more; "
        f"restic {size(work / 'restic') - theirs - PHOTO:,}.\n"
    )


def blocks(work: Path, args: argparse.Namespace) -> None:
    folder, backup = work / "tiny", work / "backup"
    file = write_random(folder, args.blocks // BLOCKS_PER_FILE, BLOCKS_PER_FILE * TINY_BLOCK)
    with fleet.Fleet(1, embedded=True) as peers:
        peers.settle()
        prune.pinfold(peers, "add", "-Q", "--wait", f"--chunker=size-{TINY_BLOCK}", str(folder))
        peers.restart(0)
        run(peers, f"{args.blocks:,} blocks: backup", None, "backup", "--content", backup)
        pins = prune.pinfold(peers, "pin", "ls")
        prune.pinfold(peers, "rm", str(file.relative_to(work)))
        prune.pinfold(peers, "removed", "--empty")
        fleet.wait("the smaller pin", lambda: pins.split()[0] not in prune.pinfold(peers, "pin", "ls"), 600, 1)
        run(peers, "after a deletion, dropping the first", None, "backup", "--content", "--keep", "1", backup)
    with fleet.Fleet(1, embedded=True) as peers:
        peers.settle()
        run(peers, "restore", None, "restore", backup)
    print(f"\nThe index has {size(backup / 'index'):,} bytes.\n")


def main() -> None:
    parts = {"files": small_files, "photos": photos, "blocks": blocks}
    parser = argparse.ArgumentParser()
    parser.add_argument("--files", type=int, default=100_000)
    parser.add_argument("--gibibytes", type=int, default=10)
    parser.add_argument("--blocks", type=int, default=16_000_000)
    parser.add_argument("parts", nargs="*", default=list(parts))
    args = parser.parse_args()
    print("| | time | the command | the peer | time against restic | restic |\n|---|---|---|---|---|---|")
    for measure in [parts[name] for name in args.parts]:
        with tempfile.TemporaryDirectory() as work:
            measure(Path(work), args)


if __name__ == "__main__":
    main()
