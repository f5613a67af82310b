#!/usr/bin/env python3
"""What it costs a board to delete one file for good from an added folder.

usage: benches/prune.py [--files 10000,100000]
One peer with an embedded node adds a folder of small files, flat or with 100 files per subfolder. slow_flush.c counts its
flushes and the bytes that it writes, for adding the folder, and from `removed --empty` until the folder's first pin is gone.
It needs an executable for this machine's C library.
"""
import argparse
import os
import subprocess
import tempfile
import time

import fleet
import flushes

PER_FOLDER = 100
# Longer than any lazy commit waits.
QUIET_SECONDS = 3.0


def pinfold(peers: fleet.Fleet, *args: str) -> str:
    command = [fleet.PINFOLD, "-c", os.path.join(peers.folder, "0"), *args]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


def make_folder(root: str, files: int, is_flat: bool) -> str:
    """Writes the files; the path of one of them, from the root."""
    path = ""
    for number in range(files):
        path = str(number) if is_flat else f"{number // PER_FOLDER}/{number}"
        os.makedirs(os.path.dirname(os.path.join(root, path)), exist_ok=True)
        with open(os.path.join(root, path), "w") as file:
            file.write(f"file {number}")
    return path


def settled_counts(path: str) -> tuple[int, int]:
    """Flushes and bytes, once they have stopped growing."""
    while True:
        before = flushes.read_counts(path)
        time.sleep(QUIET_SECONDS)
        if flushes.read_counts(path) == before:
            return before[0], before[2]


def measure(work: str, shim: str, files: int, is_flat: bool) -> None:
    counts = os.path.join(work, "counts")
    root = os.path.join(work, "folder")
    victim = make_folder(root, files, is_flat)
    with fleet.Fleet(1, embedded=True, env={"LD_PRELOAD": shim, "SLOW_FLUSH_COUNTS": counts}) as peers:
        peers.settle()
        empty = settled_counts(counts)
        cid = pinfold(peers, "add", "-Q", "--wait", root)
        added = settled_counts(counts)
        pinfold(peers, "rm", f"folder/{victim}")
        removed = settled_counts(counts)
        pinfold(peers, "removed", "--empty")
        seconds = fleet.wait("the new pin", lambda: cid not in pinfold(peers, "pin", "ls"), limit=600, pause=0.2)
        deleted = settled_counts(counts)
    print(
        f"| {files:,} files, {'flat' if is_flat else 'nested'} "
        f"| {added[0] - empty[0]}; {(added[1] - empty[1]) / 1e6:.0f} MB "
        f"| {deleted[0] - removed[0]}; {(deleted[1] - removed[1]) / 1e6:.1f} MB | {seconds:.0f} s |",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--files", default="10000,100000")
    args = parser.parse_args()
    print("| folder | adding it: flushes; bytes | deleting one file | until the old pin is gone |\n|---|---|---|---|")
    for files in map(int, args.files.split(",")):
        for is_flat in (False, True):
            with tempfile.TemporaryDirectory() as work:
                measure(work, flushes.shim(work), files, is_flat)


if __name__ == "__main__":
    main()
