#!/usr/bin/env python3
"""What each operation costs a board with little memory and a hard disk. See benches/README.md and docs/design/reference-board.md.

With two executables, OLD and NEW, it also prints their ratios. The first one prepares the stores that are missing. Needs root.
"""
import argparse
import ctypes
import fnmatch
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Collection, Iterator
from pathlib import Path

import fleet
from reference import operations, report, rivals, stores
from reference.board import Failed
from reference.trial import Limits, Row, Trial
from wear import run

CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000


def add_list(parser: argparse.ArgumentParser, flag: str, choices: Collection[str], default: str = "") -> None:
    def parse(text: str) -> list[str]:
        chosen = []
        for pattern in text.split(","):
            if not (matches := fnmatch.filter(choices, pattern)):
                raise argparse.ArgumentTypeError(f"{pattern!r} is not one of {', '.join(choices)}")
            chosen += matches
        return chosen

    explanation = f"{', '.join(choices)} (default: {default or 'all'})"
    parser.add_argument(flag, type=parse, default=default or list(choices), metavar="A,B", help=explanation)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stores", type=Path, default=Path(fleet.ROOT, "target", "stores"), help="keeps the prepared stores")
    add_list(parser, "--shapes", stores.SHAPES)
    add_list(parser, "--layouts", stores.LAYOUTS)
    add_list(parser, "--sizes", stores.SIZES, "tenth")
    add_list(parser, "--operations", operations.ON_FILLED_STORE | operations.ON_EMPTY_STORE)
    parser.add_argument("--limit", type=float, default=300, help="seconds for an operation (default: %(default)s)")
    parser.add_argument("--window", type=float, default=30, help="seconds of idle and nearly-full (default: %(default)s)")
    parser.add_argument("--memory", type=int, default=192, help="MiB, with the page cache (default: %(default)s)")
    parser.add_argument("--prepare", action="store_true", help="only prepare the stores")
    parser.add_argument("--migrated", action="store_true", help="give the last executable the stores that `migrate` has kept")
    for rival in (rivals.Kubo, rivals.Restic):
        flag, explanation = f"--{rival.name.lower()}", f"compare collect and scrub of the photos with {rival.name}"
        parser.add_argument(flag, type=rival, dest="rivals", action="append", default=[], metavar="EXECUTABLE", help=explanation)
    parser.add_argument("programs", nargs="*", type=Path, default=[Path(fleet.PINFOLD)], metavar="EXECUTABLE")
    args = parser.parse_args()
    args.programs = [program.absolute() for program in args.programs]
    if len(args.programs) > 2 or not all(os.access(program, os.X_OK) for program in args.programs):
        parser.error("name one or two executables that exist")
    for other in args.rivals:
        if not shutil.which(other.program):
            parser.error(f"{other.program} is not an executable")
    return args


def isolate() -> None:
    """Gives this process mounts and a network of its own, so runs cannot disturb each other or reach anything."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS | CLONE_NEWNET):
        sys.exit(f"cannot create namespaces ({os.strerror(ctypes.get_errno())}): run this as root")
    run("mount", "--make-rslave", "/")
    run("ip", "link", "set", "lo", "up")


def chosen_stores(args: argparse.Namespace) -> Iterator[stores.Store]:
    for size in args.sizes:
        # The others are compared with the empty one.
        for shape in sorted(args.shapes, key=lambda shape: shape != "empty"):
            for layout in [""] if shape == "empty" else args.layouts:
                yield stores.Store(shape, layout, size)


class Benchmark:
    def __init__(self, args: argparse.Namespace) -> None:
        self.args = args
        self.limits = Limits(args.limit, args.memory << 20, args.window)
        labels = ["old", "new"] if len(args.programs) == 2 else [args.programs[0].name]
        self.programs: dict[str, Path] = dict(zip(labels, args.programs, strict=True))
        self.newest = labels[-1]
        self.results: dict[tuple[stores.Store, str, str], list[Row]] = {}

    def measure(self, store: stores.Store) -> None:
        offered = operations.ON_EMPTY_STORE if store.shape == "empty" else operations.ON_FILLED_STORE
        names = [name for name in self.args.operations if name in offered]
        if not names:
            return
        with stores.prepared(store, self.args.programs[0], self.args.stores) as original:
            if self.args.prepare:
                return
            migrated = original.with_name("migrated")
            if "migrate" in names or (self.args.migrated and not migrated.exists()):
                self.migrate(store, original, migrated)
            sources = dict.fromkeys(self.programs, original)
            if self.args.migrated and migrated.exists():
                sources[self.newest] = migrated
            for name in (name for name in names if name != "migrate"):
                for label, program in self.programs.items():
                    with stores.copy_of(sources[label]) as folder:
                        self.record(store, name, label, Trial(store, folder, program, self.limits).measure(offered[name]))
                self.compare(store, name, "old")
            for rival in self.args.rivals if store.shape == "photos" else []:
                if shared := [name for name in names if name in rival.commands]:
                    self.measure_rival(rival, store, original, shared)

    def migrate(self, store: stores.Store, original: Path, kept: Path) -> None:
        shutil.rmtree(kept, ignore_errors=True)
        with stores.copy_of(original) as folder:
            rows = Trial(store, folder, self.programs[self.newest], self.limits).measure(operations.migrate)
            report.print_rows(str(store), "migrate", self.newest, rows)
            if rows[-1].stage == operations.LAST_MIGRATION_STAGE:
                stores.keep(folder, kept)
            elif rows[-1].problem and self.args.migrated:
                raise Failed("there is no migrated store for the other operations")

    def measure_rival(self, rival: rivals.Rival, store: stores.Store, original: Path, names: list[str]) -> None:
        with stores.scratch_beside(original) as folder:
            rival.prepare(store, folder)
            for name in names:
                self.record(store, name, rival.name, rival.measure(name, store, folder, self.limits))
                self.compare(store, name, rival.name)

    def record(self, store: stores.Store, name: str, label: str, rows: list[Row]) -> None:
        report.print_rows(str(store), name, label, rows)
        if on_empty := self.results.get((stores.Store("empty", "", store.size), name, label)):
            report.print_ratios(str(store), name, f"{label}, empty / filled", on_empty, rows)
        self.results[store, name, label] = rows

    def compare(self, store: stores.Store, name: str, other: str) -> None:
        if other != self.newest and (rows := self.results.get((store, name, other))):
            report.print_ratios(str(store), name, f"{other} / {self.newest}", rows, self.results[store, name, self.newest])


def main() -> None:
    args = parse_arguments()
    # Unwinding removes the control groups and trace instances.
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, lambda number, _: sys.exit(128 + number))
    isolate()
    args.stores.mkdir(parents=True, exist_ok=True)
    if not args.prepare:
        report.print_head()
    benchmark, has_failed = Benchmark(args), False
    for store in chosen_stores(args):
        try:
            benchmark.measure(store)
        except (Failed, OSError, subprocess.CalledProcessError) as error:
            print(f"{store}: {error} {getattr(error, 'stderr', '')}", file=sys.stderr)
            has_failed = True
    sys.exit(has_failed)


if __name__ == "__main__":
    main()
