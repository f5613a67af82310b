#!/usr/bin/env python3
"""Time and peak memory of backing up and restoring many small files.

usage: benches/backup.py [--files 100000]
One peer with an embedded node gets the files, once as an added folder and once one by one, so that each has its own pin.
They are backed up twice, and restored twice into a fresh peer. `tar` of the same files is the yardstick.
"""
import argparse
import concurrent.futures
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import fleet
import prune

CLIENTS = 16


def kilobytes(pid: int, field: str) -> int:
    found = re.search(rf"^{field}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text(), re.MULTILINE)
    return int(found[1]) if found else 0


def run(peers: fleet.Fleet, label: str, yardstick: float, *args: str) -> None:
    command = [fleet.PINFOLD, "-c", os.path.join(peers.folder, "0"), *args]
    began, own, peer = time.monotonic(), 0, 0
    with tempfile.TemporaryFile() as log, subprocess.Popen(command, stdout=log, stderr=log) as child:
        while child.poll() is None:
            own = max(own, kilobytes(child.pid, "VmHWM"))
            peer = max(peer, kilobytes(peers.pid(0), "RssAnon"))
            time.sleep(0.01)
        if child.returncode != 0:
            log.seek(0)
            sys.exit(log.read().decode())
    seconds = time.monotonic() - began
    print(f"| {label} | {seconds:.1f} s | {seconds / yardstick:.1f}x | {own >> 10} MB | {peer >> 10} MB |", flush=True)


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


def measure(work: str, files: int, is_added: bool, yardstick: float) -> None:
    kind = "one added folder" if is_added else "a pin for each file"
    backup = os.path.join(work, kind)
    with fleet.Fleet(1, embedded=True) as peers:
        peers.settle()
        if is_added:
            prune.pinfold(peers, "add", "-Q", "--wait", os.path.join(work, "folder"))
        else:
            upload_singly(peers, files)
        peers.restart(0)
        run(peers, f"{kind}: backup", yardstick, "backup", "--content", backup)
        run(peers, "again, unchanged", yardstick, "backup", "--content", backup)
    with fleet.Fleet(1, embedded=True) as peers:
        peers.settle()
        run(peers, "restore", yardstick, "restore", backup)
        run(peers, "again, unchanged", yardstick, "restore", backup)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--files", type=int, default=100_000)
    files = parser.parse_args().files
    with tempfile.TemporaryDirectory() as work:
        prune.make_folder(os.path.join(work, "folder"), files, is_flat=False)
        began = time.monotonic()
        subprocess.run(["tar", "-C", work, "-cf", os.path.join(work, "folder.tar"), "folder"], check=True)
        subprocess.run(["sync", os.path.join(work, "folder.tar")], check=True)
        yardstick = time.monotonic() - began
        print("| | time | against `tar` | the command | the peer |\n|---|---|---|---|---|")
        for is_added in (True, False):
            measure(work, files, is_added, yardstick)


if __name__ == "__main__":
    main()
