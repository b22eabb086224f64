"""The task that merges small blocks and removes old logs."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import Corrupt, DecubeError, NotFound
from decube.parts.jobs.logs.blocks import merged
from decube.parts.jobs.logs.storage import folder_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from decube.kit.clock import Clock
    from decube.parts.jobs.logs.storage import Block, SavedLogs

INTERVAL_S: Final = 5.0
REMOVAL_INTERVAL_S: Final = 600.0
BLOCKS_MAX: Final = 16
SMALL_BYTES: Final = 1 << 20
MERGED_BYTES_MAX: Final = 8 << 20
QUIET_S: Final = 60.0
_log = structlog.get_logger("decube.jobs.logs")


class Upkeep:
    """Every server does this: removing twice does no harm, and no log waits for a leader."""

    def __init__(self, saved: SavedLogs, merging: Merging, history_s: float, clock: Clock) -> None:
        self._saved = saved
        self._merging = merging
        self._history_s = history_s
        self._clock = clock

    async def run(self) -> None:
        """Work until cancelled. Errors of the location are logged, and the work is repeated."""
        remove_at_s = self._clock.monotonic_s()
        while True:
            try:
                await self._merging.merge()
                if self._clock.monotonic_s() >= remove_at_s:
                    remove_at_s = self._clock.monotonic_s() + REMOVAL_INTERVAL_S
                    await self.remove_old()
            except DecubeError as error:
                _log.warning("cannot merge or remove logs of runs", error=error.message)
            await self._clock.sleep(INTERVAL_S)

    async def remove_old(self) -> None:
        """Remove the logs that are older than the history."""
        await self._saved.remove_old(self._history_s)


# MERGED Merges small blocks, so that the number of files depends on the bytes and not on the time.
# MERGED
# MERGED Blocks of similar size are merged when there are `BLOCKS_MAX` of them. So each byte is written again
# MERGED only a few times. When a folder gets no more logs, the rest of its small blocks is merged.


class Merging:
    """Remembers the small blocks that this server wrote since its start."""

    def __init__(self, saved: SavedLogs, clock: Clock) -> None:
        self._saved = saved
        self._clock = clock
        self._small: dict[str, list[Block]] = {}
        self._written_s: dict[str, float] = {}

    def add(self, blocks: Iterable[Block]) -> None:
        """Remember new blocks."""
        for block in blocks:
            folder = folder_of(block.first)
            self._written_s[folder] = self._clock.monotonic_s()
            self._small.setdefault(folder, []).append(block)

    async def merge(self) -> None:
        """Merge what is due. Raises the errors of a location; then all blocks stay."""
        now_s = self._clock.monotonic_s()
        for folder, blocks in list(self._small.items()):
            is_quiet = now_s - self._written_s[folder] > QUIET_S
            try:
                for group in _groups(blocks, is_quiet=is_quiet):
                    result = await self._merge(group)
                    blocks[:] = [result, *(block for block in blocks if block not in group)]
            except (Corrupt, NotFound) as error:
                _log.warning("blocks of logs stay as they are", error=error.message)
                is_quiet = True
            if is_quiet:
                del self._small[folder], self._written_s[folder]

    async def _merge(self, group: Sequence[Block]) -> Block:
        pieces = [piece for block in group for piece in await self._saved.pieces_of(block)]
        joined = await asyncio.to_thread(merged, pieces)
        del pieces
        return await self._saved.replace(group, joined)


def _groups(blocks: Sequence[Block], *, is_quiet: bool) -> list[list[Block]]:
    """Return which blocks become one. A quiet folder has one group for each 8 MiB."""
    tiers: dict[int, list[Block]] = {}
    for block in blocks:
        if block.size_bytes < SMALL_BYTES:
            tier = 0 if is_quiet else block.size_bytes.bit_length() // 4
            tiers.setdefault(tier, []).append(block)
    groups: list[list[Block]] = []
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
