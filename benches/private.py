#!/usr/bin/env python3
"""What it costs to keep private files closed to their CIDs, in a large tree.

usage: benches/private.py [--files 50000] [--identical 2000]
The tree has that many common files, and as many in Removed. Requests are an admin's, and each time is the median of five.
Above 1, pinfold is faster.
"""
import argparse
import base64
import statistics
import subprocess
from pathlib import Path

import fleet
from many_files import make_folder, seconds

RUNS = 5
PASSWORD = "sun and sea"
LOGIN = {"Authorization": "Basic " + base64.b64encode(f"ann:{PASSWORD}".encode()).decode()}


def run(peers: fleet.Fleet, *words: str | Path) -> str:
    command = [fleet.PINFOLD, "-c", f"{peers.folder}/0", *map(str, words)]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, input=PASSWORD).stdout.strip()


def seconds_to_answer(peers: fleet.Fleet, path: str, status: int) -> float:
    def ask() -> None:
        connection = peers.connection()
        connection.request("GET", path, headers=LOGIN)
        answered = connection.getresponse().status
        connection.close()
        if answered != status:
            raise SystemExit(f"private.py: GET {path} was answered with {answered}, not {status}")

    return statistics.median(seconds(ask) for _ in range(RUNS))


def seconds_to_walk(*folders: Path) -> float:
    command = ["du", "-s", *map(str, folders)]
    return statistics.median(seconds(lambda: subprocess.check_output(command)) for _ in range(RUNS))


def show(what: str, ours: float, yardstick: str, theirs: float) -> None:
    print(f"| {what} | {ours:.2f} s | {yardstick} | {theirs / ours:.2f}x |", flush=True)


def measure_reads(peers: fleet.Fleet, count: int) -> None:
    common, removed, small = (
        make_folder(Path(peers.folder, name), files) for name, files in (("common", count), ("old", count), ("small", 9))
    )
    cids = {folder: run(peers, "add", "-Q", "--wait", folder) for folder in (common, removed, small)}
    run(peers, "rm", "old")
    run(peers, "mv", "small/0/0.txt", "bob")
    refusal = seconds_to_answer(peers, f"/ipfs/{cids[small]}/0/0.txt", 403)
    show(f"refusing a path to a private file, among {2 * count:,}", refusal, "`du`", seconds_to_walk(common, removed))

    run(peers, "mkdir", "common/new")
    archive = seconds_to_answer(peers, f"/ipfs/{cids[common]}?format=tar", 200)
    show(f"beginning an archive of a changed folder of {count:,}", archive, "`du`", seconds_to_walk(common))


def measure_split(peers: fleet.Fleet, count: int) -> None:
    folder = Path(peers.folder, "same")
    folder.mkdir()
    for number in range(count):
        (folder / str(number)).write_text("the same")
    (folder / "other").write_text("another")
    began = fleet.processor(peers.pid(0))
    cid = run(peers, "add", "-Q", "--wait", folder)
    adding = fleet.processor(peers.pid(0)) - began
    run(peers, "private", "same")
    run(peers, "access", "same", "--read", "bob")
    began = fleet.processor(peers.pid(0))
    run(peers, "copies", "same/other", "1")
    fleet.wait("the end of the folder's pin", lambda: cid not in run(peers, "pin", "ls"), limit=600, pause=0.5)
    split = fleet.processor(peers.pid(0)) - began
    show(f"splitting the pin of {count:,} identical private files, CPU time", split, "adding them", adding)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--files", type=int, default=50_000)
    parser.add_argument("--identical", type=int, default=2_000)
    arguments = parser.parse_args()
    with fleet.Fleet(1, embedded=True, change=lambda config, _: config["api"]["restapi"].update(open_to_users=True)) as peers:
        for user in ("ann", "bob"):
            run(peers, "user", "add", user, "--password-stdin")
        print("| what | time | against | ratio |\n|---|---|---|---|")
        # The split goes first, while the peer has no other work in the background.
        measure_split(peers, arguments.identical)
        measure_reads(peers, arguments.files)


if __name__ == "__main__":
    main()
