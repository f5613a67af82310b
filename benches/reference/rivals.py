"""Kubo and restic with the files of the photos shape, on the same kind of disk. Neither runs as a daemon."""
import abc
import functools
import itertools
import os
import shutil
import subprocess
from pathlib import Path

from . import operations, stores, system
from .board import Board, Failed
from .trial import Limits, Row, Trial


class Rival(abc.ABC):
    name: str
    # Its arguments for pinfold's operations.
    commands: dict[str, list[str]]
    # Its other files count as its index.
    content_files: str
    flags: list[str]

    def __init__(self, program: str) -> None:
        self.program = Path(shutil.which(program) or program).absolute()

    @abc.abstractmethod
    def environment(self, repository: Path) -> dict[str, str]: ...

    @abc.abstractmethod
    def fill(self, board: Board, store: stores.Store, source: Path) -> None: ...

    def run(self, board: Board, *args: str | Path) -> None:
        # The user's variables could name a real repository.
        env = {"PATH": os.environ["PATH"], "HOME": str(board.card), **self.environment(board.blocks)}
        with board.log.open("wb") as log:
            command: list[str | Path] = [self.program, *self.flags, *args]
            board.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=env)
        if board.process.wait():
            raise Failed(f"{self.name} {args[0]}: {board.log.read_text()[-300:]}")

    def prepare(self, store: stores.Store, folder: Path) -> None:
        stores.make_disk(folder)
        with system.mounted("tmpfs", options="size=100%") as source, stores.mounted_disk(folder) as disk:
            for file in store.ordinary:
                (source / file.path).parent.mkdir(parents=True, exist_ok=True)
                # restic would compress the generated content, which it cannot do with photos.
                (source / file.path).write_bytes(os.urandom(file.size))
            board = Board(self.program, folder / "card", disk)
            board.card.mkdir()
            try:
                self.fill(board, store, source)
            finally:
                board.close()

    def operate(self, operation: str, trial: Trial) -> None:
        trial.begin()
        self.run(trial.board, *self.commands[operation])
        trial.flush()
        trial.note("", operations.share_and_rate(trial) if operation == "scrub" else operations.share_read(trial))

    def measure(self, operation: str, store: stores.Store, folder: Path, limits: Limits) -> list[Row]:
        return Trial(store, folder, self.program, limits).measure(functools.partial(self.operate, operation), self.content_files)


class Kubo(Rival):
    name = "Kubo"
    commands = {"collect": ["repo", "gc"], "scrub": ["repo", "verify"]}
    content_files = "*.data"
    flags = ["--offline"]

    def environment(self, repository: Path) -> dict[str, str]:
        return {"IPFS_PATH": str(repository), "IPFS_TELEMETRY": "off"}

    def fill(self, board: Board, store: stores.Store, source: Path) -> None:
        self.run(board, "init", "--profile=test,autoconf-off")
        pinned = source.iterdir() if store.layout == "folder" else [source / file.path for file in store.ordinary]
        # One call cannot take two files of the same name.
        for _, siblings in itertools.groupby(pinned, lambda path: path.parent):
            self.run(board, "add", "--recursive", "--quieter", *siblings)
        # An import leaves a little garbage.
        self.run(board, *self.commands["collect"])


class Restic(Rival):
    name = "restic"
    commands = {"collect": ["prune"], "scrub": ["check", "--read-data"]}
    content_files = "data/*/*"
    # A cache would move the reads of its index and trees off the disk that is measured.
    flags = ["--no-cache"]

    def environment(self, repository: Path) -> dict[str, str]:
        return {"RESTIC_REPOSITORY": str(repository), "RESTIC_PASSWORD": "benchmark"}

    def fill(self, board: Board, store: stores.Store, source: Path) -> None:
        self.run(board, "init")
        self.run(board, "backup", source)
