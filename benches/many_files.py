"""What the benchmarks of large trees share."""
import time
from collections.abc import Callable
from pathlib import Path

FILES_PER_FOLDER = 100


def make_folder(folder: Path, count: int) -> Path:
    """Fills a folder with small files, each with its own content."""
    for number in range(count):
        subfolder = folder / str(number // FILES_PER_FOLDER)
        subfolder.mkdir(parents=True, exist_ok=True)
        (subfolder / f"{number}.txt").write_text(f"{folder.name} {number}")
    return folder


def seconds(action: Callable[[], object]) -> float:
    began = time.monotonic()
    action()
    return time.monotonic() - began
