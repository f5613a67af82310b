#!/usr/bin/env python3
"""Peak anonymous memory of a peer and of the command during one `add` of many files, or of one file of many blocks.

usage: benches/add_memory.py [--files 500000] [--blocks 3000000] [--only WORD] [PROGRAM...]
Each upload goes to a new peer. Run it at two sizes to see what grows.
"""
import argparse
import contextlib
import os
import subprocess
import tempfile
import time
from pathlib import Path

import fleet
from request_memory import without_gateway


def make_files(top: Path, files: int, per_folder: int) -> list[str]:
    for number in range(files):
        folder = top / f"Album {number // per_folder:06}"
        folder.mkdir(parents=True, exist_ok=True)
        (folder / f"IMG_20240101_{number:06}.jpg").write_text(f"photo {number}")
    return [str(top)]


def make_blocks(path: Path, blocks: int) -> list[str]:
    path.write_bytes(os.urandom(64 * blocks))
    return ["--chunker", "size-64", str(path)]


def measure(arguments: list[str]) -> str:
    with fleet.Fleet(1, embedded=True, change=without_gateway) as peers:
        peers.settle()
        idle, peer, command = fleet.memory(peers.pid(0))[1], 0.0, 0.0
        words = [fleet.PINFOLD, "-c", f"{peers.folder}/0", "add", "-Q", *arguments]
        with subprocess.Popen(words, stdout=subprocess.DEVNULL) as add:
            while add.poll() is None:
                peer = max(peer, fleet.memory(peers.pid(0))[1])
                with contextlib.suppress(OSError, KeyError):
                    command = max(command, fleet.memory(add.pid)[1])
                time.sleep(0.02)
        if add.returncode:
            return f"failed with exit code {add.returncode}"
        seconds = fleet.processor(peers.pid(0))
        return f"peer {peer:.1f} MiB (idle {idle:.1f}), {seconds:.0f} CPU-seconds; command {command:.1f} MiB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--files", type=int, default=500_000)
    parser.add_argument("--blocks", type=int, default=3_000_000)
    parser.add_argument("--only", default="")
    parser.add_argument("programs", nargs="*", default=[fleet.PINFOLD])
    args = parser.parse_args()
    shapes = {f"{args.files} files, flat": args.files, f"{args.files} files in folders of 5": 5, f"{args.blocks} blocks": 0}
    for name, per_folder in shapes.items():
        if args.only not in name:
            continue
        with tempfile.TemporaryDirectory(prefix="pinfold-add-") as folder:
            path = Path(folder, "content")
            arguments = make_files(path, args.files, per_folder) if per_folder else make_blocks(path, args.blocks)
            for program in args.programs:
                fleet.PINFOLD = program
                print(f"{name}, {program}: {measure(arguments)}", flush=True)


if __name__ == "__main__":
    main()
