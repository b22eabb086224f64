"""Makes a file equal to another: by a reflink, or else by writing the blocks that differ.

Linux does not say which blocks of a file have changed. So without reflinks the source is read,
by several threads, and a pause lasts as long as that takes. The copy is never read, since it would
displace the source from memory: its digests stand for it. All functions block.
"""

from __future__ import annotations

import errno
import fcntl
import math
import os
import tempfile
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from decube.agent.backups.tree_changes import find_data
from decube.agent.backups.tree_receiver import write_all

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

_FICLONE: Final = 0x40049409
_BLOCK_BYTES: Final = 64 << 10
_READ_BYTES: Final = 256 << 10
"""It fits into the cache of a CPU."""
_RANGE_BYTES: Final = 16 << 20
"""One step of one thread."""
_THREADS_MAX: Final = 8
_ZEROS: Final = bytes(_BLOCK_BYTES)
_NONCE: Final = bytes(12)
"""It may repeat, because nothing is encrypted and no digest leaves the process."""
_Digests = dict[int, bytes]
"""The digests of a copy's blocks, joined for each range. A block without one is a hole."""
_UNKNOWN: Final = bytes(16)
"""The digest of a block that must be written again."""


def has_reflinks(directory: Path) -> bool:
    """Return whether files in a directory can share their blocks. Raises `OSError`."""
    with (
        tempfile.TemporaryFile(dir=directory, buffering=0) as source,
        tempfile.TemporaryFile(dir=directory) as target,
    ):
        source.write(b".")
        return clone_file(source.fileno(), target.fileno())


def clone_file(source: int, target: int) -> bool:
    """Let `target` share all blocks of `source`. If that is not possible, leave it empty."""
    os.ftruncate(target, 0)
    try:
        fcntl.ioctl(target, _FICLONE, source)
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EIO):
            raise
        os.ftruncate(target, 0)
        return False
    return True


class FileUpdater:
    """Writes copies of files, which nothing else may write to except by emptying them.

    `account` gets the bytes that each step is going to add to the disk, and raises to stop.
    """

    def __init__(self, account: Callable[[int], None]) -> None:
        self._account = account
        # GMAC is ten times as fast as SHA-256, and has no collisions while its key is unknown.
        self._gmac = AESGCM(AESGCM.generate_key(128))
        self._digests_by_inode: dict[int, _Digests] = {}

    def update(self, source: int, target: int, size: int) -> None:
        """Give `target` the first `size` bytes of `source`, with its holes. Raises `OSError`."""
        digests = self._resize(target, size)

        def update(start: int) -> None:
            end = min(start + _RANGE_BYTES, size)
            self._account(0 if start in digests else end - start)
            old = digests.get(start, b"")
            digests[start] = self._update_range(source, target, range(start, end), old)

        starts = sorted({*digests, *_ranges_with_data(source, size)})
        if len(starts) == 1:
            update(starts[0])
        elif starts:
            threads = ThreadPoolExecutor(min(len(os.sched_getaffinity(0)), _THREADS_MAX))
            try:
                list(threads.map(update, starts))
            finally:
                threads.shutdown(cancel_futures=True)

    def _resize(self, target: int, size: int) -> _Digests:
        """Set the size of a copy, and return the digests of what it has then."""
        status = os.fstat(target)
        if (digests := self._digests_by_inode.pop(status.st_ino, None)) is None:
            digests = {0: _UNKNOWN * math.ceil(status.st_size / _BLOCK_BYTES)}
        kept_bytes = min(size, status.st_size)
        digests = {start: packed for start, packed in digests.items() if start < kept_bytes}
        if size < status.st_size and (last := size - size % _RANGE_BYTES) in digests:
            whole_blocks = (size - last) // _BLOCK_BYTES
            digests[last] = digests[last][: whole_blocks * len(_UNKNOWN)] + _UNKNOWN
        os.ftruncate(target, size)
        if size > _READ_BYTES:  # A million small files would need too much memory.
            self._digests_by_inode[status.st_ino] = digests
        return digests

    def _update_range(self, source: int, target: int, span: range, old: bytes) -> bytes:
        """Write the blocks that do not have their `old` digests, and return the new ones."""
        new = bytearray()
        for offset, block in _read_blocks(source, span):
            digest = self._gmac.encrypt(_NONCE, b"", block)
            old_digest = old[len(new) : len(new) + len(digest)]
            stays_a_hole = not old_digest and _ZEROS.startswith(block)
            if digest != old_digest and not stays_a_hole:
                write_all(target, offset, block)
            new += digest
        return bytes(new)


def _ranges_with_data(file: int, size: int) -> Iterator[int]:
    offset = 0
    while (offset := find_data(file, offset, size)) < size:
        offset -= offset % _RANGE_BYTES
        yield offset
        offset += _RANGE_BYTES


def _read_blocks(file: int, span: range) -> Iterator[tuple[int, memoryview]]:
    """Yield each block with its offset. It is valid until the next one."""
    buffer = memoryview(bytearray(min(_READ_BYTES, len(span))))
    for offset in span[::_READ_BYTES]:
        data = buffer[: span.stop - offset]
        if (count := os.preadv(file, [data], offset)) < len(data):  # It has shrunk meanwhile.
            data[count:] = bytes(len(data) - count)
        for start in range(0, len(data), _BLOCK_BYTES):
            yield offset + start, data[start : start + _BLOCK_BYTES]
