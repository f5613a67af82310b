"""Finds miscompiled atomics. They fail only when two threads collide, so tests rarely notice them."""

import re
from collections.abc import Iterator

import elf

# A conditional branch, then an exclusive store of any width whose status goes to the zero register. The match begins with
# the branch's last byte, because a search for a fixed byte is fast.
UNCHECKED_STORE = re.compile(rb"\x54.[\x7c-\x7f\xfc-\xff]\x1f[\x08\x48\x88\xc8]", re.DOTALL)


def refusals(file: elf.Elf, _target: str) -> Iterator[str]:
    """On AArch64, every compare-and-swap must check whether its store succeeded."""
    if file.machine != elf.AARCH64:
        return
    code = (file.content(segment) for segment in file.of_kind(elf.PT_LOAD) if segment["flags"] & elf.PF_X)
    count = sum(match.start() % 4 == 3 for part in code for match in UNCHECKED_STORE.finditer(part))
    if count:
        yield f"it is miscompiled: {count} of its atomic operations ignore a failed store; build it without LLVM's -fast-isel"
