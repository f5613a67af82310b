#!/usr/bin/env python3
"""Time, memory and bytes of `mirror sync` at both sites, beside `rsync -a` between two local folders.

usage: benches/mirror.py [--files 100000] [--folders 100] [--rounds 3]
After the first trip, one file changes in each round. Memory is the peak of anonymous memory.
"""
import argparse
import os
import subprocess
import tempfile
from pathlib import Path

import fleet
from backup import timed


def command(site: fleet.Fleet, *words: str | Path) -> list[str | Path]:
    return [fleet.PINFOLD, "-c", os.path.join(site.folder, "0"), *words]


def run(site: fleet.Fleet, *words: str | Path) -> str:
    return subprocess.check_output(command(site, *words), text=True).strip()


def trip(label: str, work: Path, source: fleet.Fleet, mirror: fleet.Fleet) -> None:
    os.sync()
    rival = timed(["rsync", "-a", work / "Files", work / "copy"]).seconds
    os.sync()
    costs = [timed(command(source, "mirror", "sync", "--assign=Files", work / "stick"), source.pid(0)),
             timed(command(mirror, "mirror", "sync", work / "stick"), mirror.pid(0))]
    carried = sum(file.stat().st_size for file in (work / "stick").rglob("*") if file.is_file())
    cells = [f"{cost.seconds:.2f} s, {cost.seconds / rival:.1f}x, {cost.own_megabytes + cost.peer_megabytes} MB"
             for cost in costs]
    print(f"| {label} | {carried / 1e3:,.0f} kB | {rival:.2f} s | {' | '.join(cells)} |", flush=True)
    fleet.wait("the mirror's pins", lambda: not run(mirror, "status", "--filter=queued,pinning"))


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--files", type=int, default=100_000)
    parser.add_argument("--folders", type=int, default=100)
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    with (tempfile.TemporaryDirectory() as folder, fleet.Fleet(1, embedded=True) as source,
          fleet.Fleet(1, embedded=True, base=fleet.BASE + 10) as mirror):
        work = Path(folder)
        for path in ["stick", *(f"Files/{number}" for number in range(args.folders))]:
            (work / path).mkdir(parents=True)
        for number in range(args.files):
            (work / f"Files/{number % args.folders}/IMG_{number:06}.txt").write_bytes(os.urandom(100))
        run(source, "add", "-rQ", work / "Files")
        run(mirror, "mirror", "add", "Files", "--limit=10GB", "--name", run(source, "mirror", "offer", "Files"))
        print("| trip | carried | rsync | at the source | at the mirror |\n|---|---|---|---|---|")
        trip("first", work, source, mirror)
        for number in range(args.rounds):
            changed = "Files/0/IMG_000000.txt"
            (work / changed).write_text(f"round {number}")
            run(source, "add", "--replace=IMG_000000.txt", "--into=Files/0", work / changed)
            trip("one change", work, source, mirror)
            assert run(mirror, "cat", changed) == f"round {number}"


if __name__ == "__main__":
    main()
