#!/usr/bin/env python3
"""The nightly `add --merge --replace NAME --quick` of an unchanged folder, against `rsync -a` to a local disk.

usage: benches/merge.py [--files 100000]
Each figure is the median of five runs, taken in turns. Above 1, pinfold is faster.
"""
import argparse
import statistics
import subprocess
from functools import partial
from pathlib import Path

import fleet
from many_files import make_folder, seconds

RUNS = 5


def compare(label: str, commands: list[list[str]]) -> None:
    actions = [partial(subprocess.run, command, check=True, capture_output=True) for command in commands]
    for action in actions:
        action()
    runs = [[seconds(action) for action in actions] for _ in range(RUNS)]
    ours, theirs = map(statistics.median, zip(*runs, strict=True))
    print(f"| {label} | {ours:.2f} s | {theirs:.2f} s | {theirs / ours:.2f}x |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--files", type=int, default=100_000)
    files = parser.parse_args().files
    with fleet.Fleet(1, embedded=True) as peers:
        work = Path(peers.folder)
        source = make_folder(work / "source", files)
        commands = [
            [fleet.PINFOLD, "-c", str(work / "0"), "add", "--merge", "--replace", "nightly", "--quick", str(source)],
            ["rsync", "-a", str(source), str(work / "copy")],
        ]
        print("| unchanged folder | pinfold | rsync | ratio |\n|---|---|---|---|")
        compare(f"{files:,} files", commands)
        (source / "new.txt").write_text("new")
        compare("the same, after an earlier run has added a file", commands)


if __name__ == "__main__":
    main()
