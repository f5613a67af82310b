#!/usr/bin/env python3
"""CPU time of several executables for the same work, on a machine whose speed drifts.

usage: benches/pairs.py [--rounds 10] NAME=EXECUTABLE[,VARIABLE=VALUE...] ...

Each executable runs three peers, all at the same time. They take turns at short bursts of work, so that a slow minute hits
them alike. Prints the median CPU time of the first, and for the others the median of their ratios to it in each round.
"""

import argparse
import os
import statistics
import subprocess
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import counts
import fleet

# Long enough for the followers to finish a burst.
SETTLE = 0.1
IMPORTED = 2_000

# Does a burst of work in the given round, and returns how many items that was.
Burst = Callable[[Any, int], int]


def pins(clients: int, count: int) -> Burst:
    def burst(peers: Any, _: int) -> int:
        load = [f"{fleet.tools()}/load", "pinn", peers.url(), str(clients), str(count)]
        subprocess.run(load, check=True, capture_output=True)
        return count

    return burst


def import_pins(peers: Any, turn: int) -> int:
    cids = "".join(fleet.cid(n, seed=turn + 1) + "\n" for n in range(IMPORTED))
    peers.get(0, "/pins", "POST", cids.encode())
    time.sleep(SETTLE)
    return IMPORTED


def list_pins(peers: Any, _: int) -> int:
    with urllib.request.urlopen(f"{peers.url()}/allocations") as listing:
        return len(listing.read().splitlines())


def write_files(peers: Any, _: int) -> int:
    counts.write_files(peers.url(), 20)
    return 20


def cpu_time(peers: Any) -> float:
    return sum(fleet.processor(peers.pid(i)) for i in range(3))


def compare(what: str, burst: Burst, sides: list[Any], rounds: int) -> None:
    costs: list[list[float]] = [[] for _ in sides]
    for turn in range(rounds):
        for step in range(len(sides)):
            side = (turn + step) % len(sides)
            before = cpu_time(sides[side])
            items = burst(sides[side], turn)
            time.sleep(SETTLE)
            costs[side].append((cpu_time(sides[side]) - before) / items)
    first, *others = costs
    ratios = [statistics.median(cost / base for cost, base in zip(other, first, strict=True)) for other in others]
    cells = [what, f"{statistics.median(first) * 1e6:,.1f} µs", *(f"{ratio:.2f}x" for ratio in ratios)]
    print("| " + " | ".join(cells) + " |", flush=True)


def start(stack: ExitStack, executables: list[str], embedded: bool) -> list[Any]:
    sides = []
    for i, executable in enumerate(executables):
        path, *variables = executable.split(",")
        fleet.PINFOLD = os.path.abspath(path)
        env = dict(variable.split("=", 1) for variable in variables)
        peers = stack.enter_context(fleet.Fleet(3, embedded=embedded, env=env, base=fleet.BASE + 1_000 * i))
        peers.settle()
        sides.append(peers)
    time.sleep(counts.FORM)
    return sides


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("sides", nargs="+")
    options = parser.parse_args()
    executables = dict(side.split("=", 1) for side in options.sides)
    print("| CPU time of three peers | " + " | ".join(executables) + " |")
    print("|---" * (len(executables) + 1) + "|")
    with ExitStack() as stack:
        sides = start(stack, list(executables.values()), embedded=False)
        compare("per pin, 1 client", pins(1, 40), sides, options.rounds)
        compare("per pin, 64 clients", pins(64, 320), sides, options.rounds)
        compare("per imported pin", import_pins, sides, options.rounds)
        compare("per listed pin", list_pins, sides, options.rounds)
    with ExitStack() as stack:
        sides = start(stack, list(executables.values()), embedded=True)
        compare("per file of 4 KiB", write_files, sides, options.rounds)


if __name__ == "__main__":
    main()
