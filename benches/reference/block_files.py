"""Block files of tiny blocks, each with as many as a real one has, in the format of src/ipfs/embedded/blocks/segment.rs.

pinfold begins a new block file only after 256 MiB, but it indexes any that it finds after its newest.
"""
import hashlib
import os
import struct
import zlib
from pathlib import Path

from .content import BLOCK, TINY_BLOCK, TINY_LEAVES, File

FILES_PER_BLOCK_FILE = (256 << 20) // (TINY_LEAVES * BLOCK)
FILE_HEADER = 16


def varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + varint(number >> 7)


# The dag-pb around a leaf's bytes, around a link's hash, and after a root's links.
LEAF_HEAD = b"\x0a" + varint(TINY_BLOCK + 6) + b"\x08\x02\x12" + varint(TINY_BLOCK)
LEAF_TAIL = b"\x18" + varint(TINY_BLOCK)
LINK_HEAD = b"\x12\x28\x0a\x22"
LINK_TAIL = b"\x12\x00\x18" + varint(len(LEAF_HEAD) + TINY_BLOCK + len(LEAF_TAIL))
ROOT_DATA = b"\x08\x02\x18" + varint(TINY_LEAVES * TINY_BLOCK) + (b"\x20" + varint(TINY_BLOCK)) * TINY_LEAVES
ROOT_TAIL = b"\x0a" + varint(len(ROOT_DATA)) + ROOT_DATA


def multihash(block: bytes) -> bytes:
    return b"\x12\x20" + hashlib.sha256(block).digest()


def record(mark: bytes, digest: bytes, block: bytes) -> bytes:
    unpadded = mark + struct.pack("<IBI", len(block), len(digest), zlib.crc32(block))[:8] + digest + block
    return unpadded + bytes(-len(unpadded) % 8)


def records(mark: bytes, data: bytes) -> list[bytes]:
    """The leaves of a file, then its root."""
    leaves = [LEAF_HEAD + data[start : start + TINY_BLOCK] + LEAF_TAIL for start in range(0, len(data), TINY_BLOCK)]
    digests = [multihash(leaf) for leaf in leaves]
    root = b"".join(LINK_HEAD + digest + LINK_TAIL for digest in digests) + ROOT_TAIL
    return [record(mark, digest, block) for digest, block in zip([*digests, multihash(root)], [*leaves, root], strict=True)]


def write(store: Path, files: list[File]) -> list[str]:
    """Puts the blocks of these files into a closed store, and returns the names of their block files."""
    groups = [files[start : start + FILES_PER_BLOCK_FILE] for start in range(0, len(files), FILES_PER_BLOCK_FILE)]
    names = []
    # The last one is empty, and takes whatever pinfold writes next.
    for number, group in enumerate([*groups, []], int(max(store.glob("*.blocks")).stem) + 1):
        mark = b"\x01" + os.urandom(7)
        names.append(f"{number:08}.blocks")
        with (store / names[-1]).open("wb") as out:
            os.fchmod(out.fileno(), 0o600)
            out.write(b"pinfold1" + mark)
            for file in group:
                out.writelines(records(mark, b"".join(file.pieces())))
    return names[:-1]


RECORD_LENGTHS = [len(sample) for sample in records(bytes(8), bytes(TINY_LEAVES * TINY_BLOCK))]
LEAF_RECORD, FILE_RECORDS = RECORD_LENGTHS[0], sum(RECORD_LENGTHS)
# The bytes that a leaf lacks count as lying this far before its record's end, so reading only its head stays cheap.
MISSING_BEFORE_END = 16


def real_offset(offset: int) -> int:
    """Where a byte of such a block file would be if the leaves had the default size."""
    files, rest = divmod(max(0, offset - FILE_HEADER), FILE_RECORDS)
    leaves = files * TINY_LEAVES + min(TINY_LEAVES, (rest + MISSING_BEFORE_END) // LEAF_RECORD)
    return offset + leaves * (BLOCK - TINY_BLOCK)
