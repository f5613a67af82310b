#!/usr/bin/env python3
"""What each operation costs a board with little memory and a hard disk. See docs/design/reference-board.md.

With two executables, OLD and NEW, it also prints their ratios. The first one prepares the stores that are missing. Needs root.
"""
import argparse
import ctypes
import os
import signal
import subprocess
import sys
from collections.abc import Collection, Iterator
from pathlib import Path

import fleet
from reference import operations, report, stores
from reference.board import Failed
from reference.trial import Limits, Trial
from wear import run

CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000


def add_list(parser: argparse.ArgumentParser, flag: str, choices: Collection[str], default: str = "") -> None:
    def parse(text: str) -> list[str]:
        if unknown := set(text.split(",")) - set(choices):
            raise argparse.ArgumentTypeError(f"{unknown.pop()!r} is not one of {', '.join(choices)}")
        return text.split(",")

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
    parser.add_argument("programs", nargs="*", type=Path, default=[Path(fleet.PINFOLD)], metavar="EXECUTABLE")
    args = parser.parse_args()
    args.programs = [program.absolute() for program in args.programs]
    if len(args.programs) > 2 or not all(os.access(program, os.X_OK) for program in args.programs):
        parser.error("name one or two executables that exist")
    return args


def isolate() -> None:
    """Gives this process mounts and a network of its own, so runs cannot disturb each other or reach anything."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS | CLONE_NEWNET):
        sys.exit(f"cannot create namespaces ({os.strerror(ctypes.get_errno())}): run this as root")
    run("mount", "--make-rslave", "/")
    run("ip", "link", "set", "lo", "up")


def chosen_stores(args: argparse.Namespace) -> Iterator[stores.Store]:
    for size in args.sizes:
        for shape in args.shapes:
            for layout in [""] if shape == "empty" else args.layouts:
                yield stores.Store(shape, layout, size)


def measure(store: stores.Store, args: argparse.Namespace) -> None:
    offered = operations.ON_EMPTY_STORE if store.shape == "empty" else operations.ON_FILLED_STORE
    names = [name for name in args.operations if name in offered]
    if not names:
        return
    limits = Limits(args.limit, args.memory << 20, args.window)
    labels = ["old", "new"] if len(args.programs) == 2 else [args.programs[0].name]
    with stores.prepared(store, args.programs[0], args.stores) as original:
        for name in [] if args.prepare else names:
            results = []
            for label, program in zip(labels, args.programs, strict=True):
                with stores.copy_of(original) as folder:
                    results.append(Trial(store, folder, program, limits).measure(offered[name]))
                for row in results[-1]:
                    report.print_row(str(store), name, label, row)
            if len(results) == 2:
                report.print_ratios(str(store), name, *results)


def main() -> None:
    args = parse_arguments()
    # Unwinding removes the control groups and trace instances.
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, lambda number, _: sys.exit(128 + number))
    isolate()
    args.stores.mkdir(parents=True, exist_ok=True)
    if not args.prepare:
        report.print_head()
    has_failed = False
    for store in chosen_stores(args):
        try:
            measure(store, args)
        except (Failed, OSError, subprocess.CalledProcessError) as error:
            print(f"{store}: {error} {getattr(error, 'stderr', '')}", file=sys.stderr)
            has_failed = True
    sys.exit(has_failed)


if __name__ == "__main__":
    main()
