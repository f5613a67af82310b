"""Prepared stores. Each is an XFS image with a board's card and disk in it, so an operation can have a copy at no cost."""
import concurrent.futures
import contextlib
import fcntl
import functools
import itertools
import json
import os
import shutil
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from wear import run

from . import block_files, content, system
from .board import Board, Failed
from .content import File

SHAPES = ("photos", "tiny", "empty")
LAYOUTS = ("folder", "pins")
# By what the full size is divided.
SIZES = {"toy": 100, "tenth": 10, "full": 1}
FILES = 500_000
ALBUMS = {"photos": 100, "tiny": 10}
# Uploads at the same time share their commits.
CLIENTS = 16
# With the options of mkfs.
FILE_SYSTEMS = {
    "ext4": ["-b", "4096", "-i", "262144", "-E", "lazy_itable_init=0,lazy_journal_init=0"],
    "xfs": ["-s", "size=4096"],
    "btrfs": [],
}


@dataclass(frozen=True)
class Store:
    shape: str
    layout: str
    size: str

    def __str__(self) -> str:
        return "-".join(filter(None, (self.shape, self.layout, self.size)))

    def scaled(self, count: int) -> int:
        return max(1, count // SIZES[self.size])

    @functools.cached_property
    def ordinary(self) -> list[File]:
        return content.albums("photos", self.scaled(ALBUMS[self.shape])) if self.shape in ALBUMS else []

    @functools.cached_property
    def tiny(self) -> list[File]:
        return content.tiny_files(self.scaled(FILES)) if self.shape == "tiny" else []

    @property
    def library(self) -> list[File]:
        """The files of the folder that stands for the photo library."""
        return self.tiny or self.ordinary

    @property
    def photo(self) -> File:
        return next(file for file in self.library[len(self.library) // 2 :] if file.path.endswith(".jpg"))

    def from_middle_album(self, name: str) -> File:
        """The last album's blocks may still be indexed in memory, which would flatter a read."""
        return next(file for file in self.ordinary[len(self.ordinary) // 2 :] if file.path.endswith(name))

    @property
    def real_bytes(self) -> int:
        """The size of the content if all blocks had the default size."""
        return sum(file.size * content.BLOCK // file.block for file in self.tiny + self.ordinary)


def make_disk(folder: Path, kind: str = "ext4") -> None:
    """Leaves nothing in the folder but an empty disk."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    run("truncate", "--size=32G", folder / "disk.img")
    run(f"mkfs.{kind}", *FILE_SYSTEMS[kind], folder / "disk.img")
    record_tiny_files(folder, [])


def record_tiny_files(folder: Path, files: list[Path]) -> None:
    places = {"inodes": [path.stat().st_ino for path in files], "extents": system.extents(files)}
    (folder / "tiny.json").write_text(json.dumps(places))


def mounted_disk(folder: Path, kind: str = "ext4") -> contextlib.AbstractContextManager[Path]:
    # Prefetching would add the kernel's background reads to those of a start.
    return system.mounted_image(kind, folder / "disk.img", "noatime,no_prefetch_block_bitmaps" if kind == "ext4" else "noatime")


def fill(board: Board, files: list[File], layout: str) -> None:
    board.start()
    board.wait_for_store()
    folders = {folder: list(group) for folder, group in itertools.groupby(files, lambda file: os.path.dirname(file.path))}
    if layout == "folder":
        board.wait_until_pinned(board.add(files))
    elif files:
        for folder in folders:
            board.ask(f"POST /files/{folder}?parents=true")
        if files[0].block == content.BLOCK:
            for file in files:
                board.write(file)
        else:
            with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
                list(pool.map(board.write_tiny, folders, folders.values()))
    board.wait_until_quiet()
    board.wait(lambda: not board.ask("GET /pins?local=true&filter=queued,pinning,error").strip(), 5)
    board.stop()


def fill_with_tiny_blocks(target: Board, store: Store) -> list[Path]:
    """Returns their block files. It works in memory, because a growing index is rewritten many times over."""
    with system.mounted("tmpfs") as memory, contextlib.closing(Board(target.program, memory / "card", memory)) as board:
        fill(board, [], "")
        names = block_files.write(board.blocks, store.tiny)
        fill(board, store.tiny, store.layout)
        stored = sum(path.stat().st_size for path in board.blocks.glob("*.blocks"))
        if stored > 1.1 * len(store.tiny) * block_files.FILE_RECORDS:
            raise Failed("pinfold has stored the tiny blocks again: block_files.py no longer matches its format")
        run("cp", "-a", board.card, target.card)
        target.blocks.mkdir(0o700)
        for path in sorted(board.blocks.iterdir()):
            (shutil.copytree if path.is_dir() else shutil.copy2)(path, target.blocks / path.name)
    return [target.blocks / name for name in names]


def prepare(store: Store, program: Path, folder: Path) -> None:
    make_disk(folder)
    with mounted_disk(folder) as disk, contextlib.closing(Board(program, folder / "card", disk)) as board:
        tiny = fill_with_tiny_blocks(board, store) if store.tiny else []
        fill(board, store.ordinary, store.layout)
        run("sync", "-f", disk)
        record_tiny_files(folder, tiny)


@contextlib.contextmanager
def prepared(store: Store, program: Path, stores: Path) -> Iterator[Path]:
    """The folder with a store's card and disk, which the program prepares unless that has been done."""
    image, partial = stores / f"{store}.img", stores / f"{store}.partial"
    with (stores / f"{store}.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Failed("another run is using or preparing this store") from None
        if not image.exists():
            print(f"preparing {store}", file=sys.stderr)
            began = time.monotonic()
            try:
                run("truncate", "--size=64G", partial)
                run("mkfs.xfs", "-f", "-m", "reflink=1", "-s", "size=4096", partial)
                with system.mounted_image("xfs", partial, "noatime,discard") as root:
                    prepare(store, program, root / "prepared")
                partial.rename(image)
            finally:
                partial.unlink(missing_ok=True)
            print(f"prepared {store} in {time.monotonic() - began:.0f} s", file=sys.stderr)
        with system.mounted_image("xfs", image, "noatime,discard") as root:
            yield root / "prepared"


@contextlib.contextmanager
def scratch_beside(folder: Path) -> Iterator[Path]:
    scratch = folder.with_name("copy")
    # A run that was killed leaves one.
    shutil.rmtree(scratch, ignore_errors=True)
    try:
        yield scratch
    finally:
        shutil.rmtree(scratch, ignore_errors=True)


@contextlib.contextmanager
def copy_of(folder: Path) -> Iterator[Path]:
    with scratch_beside(folder) as copy:
        run("cp", "-a", "--reflink=always", folder, copy)
        yield copy


def keep(copy: Path, target: Path) -> None:
    with mounted_disk(copy) as disk:
        # Deleted files would otherwise go on taking room in the image.
        run("fstrim", disk)
    copy.rename(target)
