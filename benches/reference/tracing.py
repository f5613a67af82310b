"""The requests of one disk and the reads of one process, from tracefs instances that nobody else uses."""
import contextlib
import os
import re
import threading
import time
from collections.abc import Callable
from pathlib import Path

from . import system
from .board import Failed
from .model import TinyReads

BUFFER_KIB = 64 << 10
REQUEST = re.compile(rb"block_rq_issue: \S+ F?([RW])\S* \d+ \(\) (\d+) \+ ([1-9]\d*)")
# A thread's pread(2) gives the range, and its next lookup in the page cache gives the file.
READ = re.compile(rb"-(\d+) +\[[^:]*: (?:sys_pread64\(.*count: (\w+), pos: (\w+)|mm_filemap_get_pages: \S+ ino=(\w+))")
MARKER = b"tracing_mark_write"


class Instance:
    """Hands the lines of the enabled events to `consume`."""

    def __init__(self, stack: contextlib.ExitStack, folder: Path, consume: Callable[[bytes], None]) -> None:
        self.folder, self.consume = folder, consume
        self.has_gaps = False
        folder.mkdir()
        stack.callback(folder.rmdir)
        self.set("buffer_size_kb", str(BUFFER_KIB))
        # The default clock does not order the events of different processors.
        self.set("trace_clock", "mono")
        self.pipe = os.open(folder / "trace_pipe", os.O_RDONLY | os.O_NONBLOCK)
        stack.callback(os.close, self.pipe)
        self.is_over = threading.Event()
        self.is_drained = threading.Event()
        reader = threading.Thread(target=self.follow)
        reader.start()
        stack.callback(reader.join)
        stack.callback(self.is_over.set)

    def set(self, name: str, value: str) -> None:
        (self.folder / name).write_text(value)

    def enable(self, event: str, condition: str) -> None:
        if not (self.folder / "events" / event).exists():
            raise Failed(f"this kernel lacks the trace event {event}")
        self.set(f"events/{event}/filter", condition)
        self.set(f"events/{event}/enable", "1")

    def follow(self) -> None:
        while not self.is_over.is_set():
            try:
                # The kernel returns whole lines, and far less than this.
                lines = os.read(self.pipe, 1 << 20)
            except BlockingIOError:
                time.sleep(0.02)
                continue
            self.has_gaps |= b"[LOST " in lines
            self.consume(lines)
            if MARKER in lines:
                self.is_drained.set()

    def drain(self) -> None:
        """Waits until all events up to now have been consumed."""
        self.is_drained.clear()
        # A full buffer may lose a marker.
        while not self.is_drained.is_set():
            self.set("trace_marker", "drain")
            self.is_drained.wait(10)


class Trace:
    def __init__(self, stack: contextlib.ExitStack, disk: Path, tiny_inodes: list[int]) -> None:
        self.requests: list[tuple[bool, int, int]] = []
        self.tiny_reads = TinyReads()
        self.tiny_inodes = {b"%x" % inode: inode for inode in tiny_inodes}
        self.ranges: dict[bytes, tuple[bytes, bytes]] = {}
        major, minor = system.device_of(disk)
        self.device = major << 20 | minor
        instances = stack.enter_context(system.mounted("tracefs")) / "instances"
        self.disk = Instance(stack, instances / f"pinfold-reference-{os.getpid()}-disk", self.note_requests)
        self.process = Instance(stack, instances / f"pinfold-reference-{os.getpid()}-process", self.note_reads)
        self.process.set("options/event-fork", "1")
        # An empty list would mean all processes. The peer adds itself to this one, which has only the idle task.
        self.pids = self.process.folder / "set_event_pid"
        self.pids.write_text("0")

    def begin(self) -> None:
        self.disk.enable("block/block_rq_issue", f"dev == {self.device}")
        if self.tiny_inodes:
            self.process.enable("syscalls/sys_enter_pread64", "count > 0")
            self.process.enable("filemap/mm_filemap_get_pages", f"s_dev == {self.device}")

    def drain(self) -> bool:
        """Catches up; whether every event was seen."""
        self.disk.drain()
        self.process.drain()
        return not (self.disk.has_gaps or self.process.has_gaps)

    def note_requests(self, lines: bytes) -> None:
        self.requests += [(kind == b"W", int(sector), int(sectors)) for kind, sector, sectors in REQUEST.findall(lines)]

    def note_reads(self, lines: bytes) -> None:
        for thread, length, offset, inode in READ.findall(lines):
            if not inode:
                self.ranges[thread] = (offset, length)
            elif (asked := self.ranges.pop(thread, None)) and inode in self.tiny_inodes:
                self.tiny_reads.note(self.tiny_inodes[inode], int(asked[0], 16), int(asked[1], 16))
