#!/usr/bin/env python3
"""Time, peak memory and growth of backups, beside restic on the same files.

usage: benches/backup.py [--files 100000] [--gibibytes 10] [--blocks 16000000] [files] [photos] [blocks]
files   Many small files, once as an added folder and once with a pin each. They are backed up twice, and restored twice.
photos  An added folder of photos, of which one is changed between two backups.
blocks  One pin of 64-byte blocks, for the memory that a large index takes. restic has no such small blocks.
Each runs on one peer with an embedded node. Memory is the peak of anonymous memory.
"""
import argparse
import base64
import concurrent.futures
import hashlib
import json
import os
import random
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple

import fleet
import prune
from reference.block_files import varint

CLIENTS = 16
PHOTO = 4_000_000
PHOTOS_PER_ALBUM = 100
TINY_BLOCK = 64
LEAVES = 31
FILES_PER_FOLDER = 500
# What precedes the SHA-256 in a CID, and a CID in dag-cbor.
RAW, DAG_CBOR = b"\x01\x55\x12\x20", b"\x01\x71\x12\x20"
CBOR_LINK = b"\xd8\x2a\x58\x25\x00"
CAR_HEADER = b"\xa2eroots\x80gversion\x01"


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
    beside = f"{rival.seconds / cost.seconds:.2f}x | {rival.own_megabytes} MB" if rival else "|"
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


def write_dag(out: BinaryIO, widths: Sequence[int]) -> bytes:
    """Writes CAR sections of a tree with so many links at each level, and returns its binary CID."""
    if widths:
        links = (CBOR_LINK + write_dag(out, widths[1:]) for _ in range(widths[0]))
        codec, data = DAG_CBOR, b"\x99" + widths[0].to_bytes(2, "big") + b"".join(links)
    else:
        codec, data = RAW, random.randbytes(TINY_BLOCK)
    cid = codec + hashlib.sha256(data).digest()
    out.write(varint(len(cid) + len(data)) + cid + data)
    return cid


def write_old_backup(backup: Path, count: int) -> None:
    """One pin of about so many blocks, as releases before 0.21 saved it. That is much quicker than uploading it."""
    archive = backup / "content/archive"
    archive.parent.mkdir(parents=True)
    with archive.open("wb") as out:
        out.write(varint(len(CAR_HEADER)) + CAR_HEADER)
        root = write_dag(out, [max(1, count // FILES_PER_FOLDER // (LEAVES + 1)), FILES_PER_FOLDER, LEAVES])
    cid = "b" + base64.b32encode(root).decode().lower().rstrip("=")
    archive.rename(archive.with_name(f"{cid}.car"))
    (backup / "pinset-000001.ndjson").write_text(json.dumps({"cid": cid, "max_depth": -1}) + "\n")


def blocks(work: Path, args: argparse.Namespace) -> None:
    backup = work / "backup"
    write_old_backup(backup, args.blocks)
    with fleet.Fleet(1, embedded=True) as peers:
        peers.settle()
        run(peers, f"{args.blocks:,} blocks: building the index", None, "backup", "--content", backup)
        run(peers, f"again, with an index of {size(backup / 'index') // 10**6} MB", None, "backup", "--content", backup)
        run(peers, "restore", None, "restore", backup)
        peers.restart(0)
        run(peers, "backup into a new folder", None, "backup", "--content", work / "new")


def main() -> None:
    parts = {"files": small_files, "photos": photos, "blocks": blocks}
    parser = argparse.ArgumentParser()
    parser.add_argument("--files", type=int, default=100_000)
    parser.add_argument("--gibibytes", type=int, default=10)
    parser.add_argument("--blocks", type=int, default=16_000_000)
    parser.add_argument("parts", nargs="*", default=list(parts))
    args = parser.parse_args()
    print("| | time | the command | the peer | ratio to restic | restic's memory |\n|---|---|---|---|---|---|")
    for measure in [parts[name] for name in args.parts]:
        with tempfile.TemporaryDirectory() as work:
            measure(Path(work), args)


if __name__ == "__main__":
    main()
