"""The files of the stores, generated as they are sent."""
import hashlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

BLOCK = 256 << 10
TINY_BLOCK = 64
# With its root, a file has 32 blocks.
TINY_LEAVES = 31
TINY_FILES_PER_FOLDER = 250
ALBUM = (1 << 30) // 10
PHOTO = 4_000_000
PHOTOS_PER_ALBUM = 16
MODIFIED = 1_700_000_000
FILLER = hashlib.shake_128().digest(BLOCK)


class File(NamedTuple):
    path: str
    size: int
    block: int = BLOCK

    def pieces(self) -> Iterator[bytes]:
        """Bytes that follow from the path, and in which no two blocks are equal."""
        for offset in range(0, self.size, BLOCK):
            length = min(BLOCK, self.size - offset)
            unique = min(length, 32) if self.block == BLOCK else length
            yield hashlib.shake_128(f"{self.path} {offset}".encode()).digest(unique) + FILLER[unique:length]

    def write_placeholder(self, root: Path) -> None:
        """Writes a sparse file, which `add --merge --quick` takes for this one."""
        path = root / self.path
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("wb") as file:
            file.truncate(self.size)
        os.utime(path, (MODIFIED, MODIFIED))


def album(folder: str) -> list[File]:
    """A tenth of a GiB: photos, then a note, then a video."""
    files = [File(f"{folder}/IMG_{number:02}.jpg", PHOTO) for number in range(PHOTOS_PER_ALBUM)]
    files.append(File(f"{folder}/note.txt", 4096))
    return [*files, File(f"{folder}/video.mp4", ALBUM - sum(file.size for file in files))]


def albums(folder: str, count: int) -> list[File]:
    return [file for number in range(count) for file in album(f"{folder}/{number:03}")]


def tiny_files(count: int, leaves: int = TINY_LEAVES) -> list[File]:
    return [File(f"tiny/{n // TINY_FILES_PER_FOLDER:04}/IMG_{n:06}.jpg", leaves * TINY_BLOCK, TINY_BLOCK) for n in range(count)]
