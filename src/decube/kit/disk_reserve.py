"""The one reserve of disk space that backups, restores, moves, images and snapshots keep.

A node evicts pods when its disk has less than `eviction_threshold` free. The reserve is that
threshold and a margin, so that DeCube's own data never costs an application its pod:

    async with claim_space(directory, "the restore of data", size_bytes) as claim:
        await claim.guard(restore())  # or `claim.add_written(len(chunk))` before each write

A claim counts against later ones of this process until it is written. Other processes and pods are
seen only in the free space, which is why a writer checks again while it writes.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kit.errors import Exhausted
from decube.kit.tasks import cancel_and_wait, run_in_network_thread
from decube.kit.text import format_size

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
    from pathlib import Path

    Reclaimer = Callable[[Path, int], Awaitable[bool]]

NO_SPACE: Final = "no_space"
"""The `reason` of `NoSpace`, by which it is recognized after it has crossed the network."""
_EVICTION_FRACTION, _EVICTION_BYTES_MAX = 0.10, 10 << 30
_EVICTION_INODES_FRACTION: Final = 0.05
_MARGIN_FRACTION, _MARGIN_BYTES_MAX = 0.02, 512 << 20
_MARGIN_INODES_MAX: Final = 10_000
_GUARD_INTERVAL_S: Final = 0.1
"""The margin must last this long under the fastest writer."""
_REMEDY: Final = "free space on that disk, or enlarge it"
_claims: set[SpaceClaim] = set()
_reclaimers: list[Reclaimer] = []


class NoSpace(Exhausted):
    """A write would use a disk's reserve. The message says what is needed, free, and to do."""

    def __init__(self, message: str, missing_bytes: int = 0) -> None:
        super().__init__(message, reason=NO_SPACE)
        self.missing_bytes = missing_bytes


class Space(NamedTuple):
    """An amount of a file system."""

    size_bytes: int
    inodes: int = 0


class Disk(NamedTuple):
    """A file system at one moment. One without a limit for inodes has 0 of them in `total`."""

    device: int
    total: Space
    free: Space

    @property
    def eviction_threshold(self) -> Space:
        """The free space below which a node evicts pods."""
        return Space(
            min(round(_EVICTION_FRACTION * self.total.size_bytes), _EVICTION_BYTES_MAX),
            round(_EVICTION_INODES_FRACTION * self.total.inodes),
        )

    @property
    def reserve(self) -> Space:
        """The free space that DeCube's own writers leave."""
        size_bytes, inodes = self.eviction_threshold
        return Space(
            size_bytes + min(round(_MARGIN_FRACTION * self.total.size_bytes), _MARGIN_BYTES_MAX),
            inodes + min(round(_MARGIN_FRACTION * self.total.inodes), _MARGIN_INODES_MAX),
        )


def read_disk(directory: Path) -> Disk:
    """Measure the file system on which a directory is, or would be created."""
    try:
        disk, device = os.statvfs(directory), directory.stat().st_dev
    except OSError:
        if directory == directory.parent:
            raise
        return read_disk(directory.parent)
    total = Space(disk.f_blocks * disk.f_frsize, disk.f_files)
    return Disk(device, total, Space(disk.f_bavail * disk.f_frsize, disk.f_favail))


def spare_bytes(directory: Path) -> int:
    """Return the free space beyond the reserve and all claims, which can be negative."""
    disk = read_disk(directory)
    return disk.free.size_bytes - disk.reserve.size_bytes - _claimed(disk).size_bytes


class SpaceClaim:
    """The space that one operation is still going to write.

    The plain methods block while they measure the disk, and also work in threads.
    """

    def __init__(self, directory: Path, what: str, size: Space, remedy: str) -> None:
        self.device: int | None = None
        self.remaining = size
        self._directory, self._what, self._remedy = directory, what, remedy

    def add_written(self, size_bytes: int, inodes: int = 0) -> None:
        """Account for a write, and raise `NoSpace` if the disk has reached its reserve."""
        self.release(size_bytes, inodes)
        self.check()

    def release(self, size_bytes: int, inodes: int = 0) -> None:
        """Account for a write without a check, for work that `guard` watches."""
        left = self.remaining
        self.remaining = Space(max(left.size_bytes - size_bytes, 0), max(left.inodes - inodes, 0))

    def check(self) -> None:
        """Raise `NoSpace` if the disk has reached its reserve, whoever has filled it."""
        self._require_reserve(read_disk(self._directory))

    async def guard[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Do work that cannot check by itself, such as a program. `NoSpace` cancels it."""
        working = asyncio.ensure_future(work)
        try:
            while not (await asyncio.wait([working], timeout=_GUARD_INTERVAL_S))[0]:
                await self._reclaim_until_passing(self._require_reserve)
            return working.result()
        finally:
            await cancel_and_wait(working)

    def require_all(self) -> None:
        """Raise `NoSpace` unless all that remains fits beside the other claims."""
        self._require_all(read_disk(self._directory))

    async def ensure_all(self, later_bytes: int = 0) -> None:
        """Like `require_all`, but first let the reclaimers make room."""
        await self._reclaim_until_passing(self._require_all, later_bytes)

    def _require_reserve(self, disk: Disk) -> None:
        if error := self._find_shortage(disk, Space(0), Space(0)):
            raise error

    def _require_all(self, disk: Disk) -> None:
        self.device = disk.device
        if error := self._find_shortage(disk, self.remaining, _claimed(disk, without=self)):
            raise error

    async def _reclaim_until_passing(
        self, check: Callable[[Disk], None], later_bytes: int = 0
    ) -> None:
        while True:
            try:
                # The directory can be on a file server that does not respond.
                return check(await run_in_network_thread(partial(read_disk, self._directory)))
            except NoSpace as error:
                if not await reclaim_space(self._directory, error.missing_bytes + later_bytes):
                    raise

    def _find_shortage(self, disk: Disk, needed: Space, claimed: Space) -> NoSpace | None:
        amounts = zip((format_size, _format_inodes), disk.total, disk.free, strict=True)
        for index, (show, total, free) in enumerate(amounts):
            reserve = disk.reserve[index]
            if not total or (missing := needed[index] + reserve + claimed[index] - free) <= 0:
                continue
            remaining = self.remaining[index]
            needs = f"needs {show(remaining)}" if remaining else "needs more space"
            others = f" and {show(claimed[index])} for other operations" if claimed[index] else ""
            return NoSpace(
                f"{self._what} {needs}, but the disk of {self._directory} has {show(free)} free, "
                f"and keeps {show(reserve)} for pods and the store{others}: {self._remedy}",
                missing if show is format_size else 0,
            )
        return None


@asynccontextmanager
async def claim_space(  # noqa: PLR0913 - two are rare
    directory: Path,
    what: str,
    size_bytes: int,
    inodes: int = 0,
    *,
    remedy: str = _REMEDY,
    later_bytes: int = 0,
) -> AsyncIterator[SpaceClaim]:
    """Hold space for a write below `directory`, or raise `NoSpace` before its first byte.

    `what` begins the error's message, such as "the backup of shop". An unknown size is 0.
    `later_bytes` is what the operation will probably need after this write. No deleted volume is
    purged for an operation that would fail anyway.
    """
    claim = SpaceClaim(directory, what, Space(size_bytes, inodes), remedy)
    await claim.ensure_all(later_bytes)
    _claims.add(claim)
    try:
        yield claim
    finally:
        _claims.discard(claim)


def require_space(
    directory: Path, what: str, size_bytes: int, inodes: int = 0, *, remedy: str = _REMEDY
) -> None:
    """Raise `NoSpace` unless this much fits now. For threads; it holds and reclaims nothing."""
    SpaceClaim(directory, what, Space(size_bytes, inodes), remedy).require_all()


@contextmanager
def registered_reclaimer(reclaimer: Reclaimer) -> Iterator[None]:
    """Offer data that may go before an operation fails or a pod is evicted for lack of space.

    It is called with a directory and the bytes that are missing on its disk. It deletes its most
    dispensable item there, and returns True when that space is free. If all its items together
    are smaller than what is missing, it keeps them and returns False. It must not raise.
    """
    _reclaimers.append(reclaimer)
    try:
        yield
    finally:
        _reclaimers.remove(reclaimer)


async def reclaim_space(directory: Path, missing_bytes: int = 0) -> bool:
    """Delete one dispensable item on the disk of a directory. Return whether there was one."""
    for reclaimer in tuple(_reclaimers):
        if await reclaimer(directory, missing_bytes):
            return True
    return False


def _format_inodes(count: int) -> str:
    return f"{count:,} inodes"


def _claimed(disk: Disk, without: SpaceClaim | None = None) -> Space:
    others = [
        claim.remaining
        for claim in tuple(_claims)
        if claim.device == disk.device and claim is not without
    ]
    return Space(sum(item.size_bytes for item in others), sum(item.inodes for item in others))
