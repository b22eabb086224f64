"""Merges small log blocks, and deletes logs after the retention period.

Merging makes the number of files depend on the volume of logs, not on time. It is size-tiered:
blocks of similar size are merged once there are `BLOCKS_MAX` of them, so each byte is rewritten
only a few times. When a folder gets no more writes, its remaining small blocks are merged.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.jobs.logs.blocks import coalesce
from decube.jobs.logs.storage import LogBlock, LogStorage, folder_of
from decube.kit.errors import Corrupt, DecubeError, NotFound

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from decube.kit.clock import Clock

INTERVAL_S: Final = 5.0
REMOVAL_INTERVAL_S: Final = 600.0
BLOCKS_MAX: Final = 16
SMALL_BYTES: Final = 1 << 20
MERGED_BYTES_MAX: Final = 8 << 20
QUIET_S: Final = 60.0
_log = structlog.get_logger("decube.jobs.logs")


class LogMaintenance:
    """The background task that merges and expires logs. Idempotent, so every server runs it."""

    def __init__(
        self, storage: LogStorage, compactor: BlockCompactor, history_s: float, clock: Clock
    ) -> None:
        self._storage = storage
        self._compactor = compactor
        self._history_s = history_s
        self._clock = clock

    async def run(self) -> None:
        """Merge and expire logs periodically, until cancelled. Storage errors are only logged."""
        remove_at_s = self._clock.monotonic_s()
        while True:
            try:
                await self._compactor.merge()
                if self._clock.monotonic_s() >= remove_at_s:
                    remove_at_s = self._clock.monotonic_s() + REMOVAL_INTERVAL_S
                    await self.remove_old()
            except DecubeError as error:
                _log.warning("cannot merge or remove logs of runs", error=error.message)
            await self._clock.sleep(INTERVAL_S)

    async def remove_old(self) -> None:
        """Delete the logs that are older than `jobs.history`."""
        await self._storage.remove_old(self._history_s)


class BlockCompactor:
    """Merges the small log blocks that this server has written since it started."""

    def __init__(self, storage: LogStorage, clock: Clock) -> None:
        self._storage = storage
        self._clock = clock
        self._small: dict[str, list[LogBlock]] = {}
        self._written_s: dict[str, float] = {}

    def add(self, blocks: Iterable[LogBlock]) -> None:
        """Register newly written blocks as candidates for merging."""
        for block in blocks:
            folder = folder_of(block.first)
            self._written_s[folder] = self._clock.monotonic_s()
            self._small.setdefault(folder, []).append(block)

    async def merge(self) -> None:
        """Merge small log files into larger ones. A storage error is raised but loses no data."""
        now_s = self._clock.monotonic_s()
        for folder, blocks in list(self._small.items()):
            is_quiet = now_s - self._written_s[folder] > QUIET_S
            try:
                for group in _plan_merges(blocks, is_quiet=is_quiet):
                    result = await self._merge_blocks(group)
                    blocks[:] = [result, *(block for block in blocks if block not in group)]
            except (Corrupt, NotFound) as error:
                _log.warning("blocks of logs stay as they are", error=error.message)
                is_quiet = True
            if is_quiet:
                del self._small[folder], self._written_s[folder]

    async def _merge_blocks(self, group: Sequence[LogBlock]) -> LogBlock:
        chunks = [chunk for block in group for chunk in await self._storage.read_block(block)]
        joined = await asyncio.to_thread(coalesce, chunks)
        del chunks
        return await self._storage.replace(group, joined)


def _plan_merges(blocks: Sequence[LogBlock], *, is_quiet: bool) -> list[list[LogBlock]]:
    """Return the groups of small log files to merge; 8 MiB each in a folder without writes."""
    tiers: dict[int, list[LogBlock]] = {}
    for block in blocks:
        if block.size_bytes < SMALL_BYTES:
            tier = 0 if is_quiet else block.size_bytes.bit_length() // 4
            tiers.setdefault(tier, []).append(block)
    groups: list[list[LogBlock]] = []
    for similar in tiers.values():
        if len(similar) < (2 if is_quiet else BLOCKS_MAX):
            continue
        size = MERGED_BYTES_MAX
        for block in similar:
            if size + block.size_bytes > MERGED_BYTES_MAX:
                groups.append([])
                size = 0
            groups[-1].append(block)
            size += block.size_bytes
    return [group for group in groups if len(group) > 1]
