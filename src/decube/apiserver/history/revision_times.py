"""Samples the store's revision periodically, to estimate the time of writes without a timestamp.

The samples are in memory, so nothing is known about the time before the server started.
"""

from __future__ import annotations

from bisect import bisect_left
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple, NoReturn

from decube.kit.errors import DecubeError
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from datetime import datetime

    from decube.kit.clock import Clock

_INTERVAL_S: Final = 10.0
_SAMPLES_MAX: Final = 4096
"""Beyond this, the older half is thinned out: old revisions get wider bounds."""


class _TimestampedStoreRevision(NamedTuple):
    """A store revision, with the first and the last time at which it was seen as current."""

    revision: int
    first_seen: datetime
    last_seen: datetime


class RevisionTimeEstimator:
    """Estimates when each store revision was written, from periodic samples."""

    def __init__(self, read_revision: Callable[[], Awaitable[int]], clock: Clock) -> None:
        self._read_revision = read_revision
        self._clock = clock
        self._samples: list[_TimestampedStoreRevision] = []

    async def run(self) -> NoReturn:
        """Sample the store's current revision periodically, until cancelled."""
        while True:
            with suppress(DecubeError):  # A missing sample only widens the bounds.
                await self.sample_current_revision()
            await self._clock.sleep(_INTERVAL_S)

    async def sample_current_revision(self) -> int:
        """Read, record and return the store's current revision."""
        asked = self._clock.now()
        revision = await self._read_revision()
        samples = self._samples
        while samples and samples[-1].revision > revision:  # an older etcd was restored
            samples.pop()
        if samples and samples[-1].revision == revision:
            samples[-1] = samples[-1]._replace(last_seen=asked)
        else:
            samples.append(_TimestampedStoreRevision(revision, self._clock.now(), asked))
        if len(samples) > _SAMPLES_MAX:
            del samples[1 : _SAMPLES_MAX // 2 : 2]
        return revision

    def estimate_time_range_of_revision(self, revision: int) -> tuple[str, str]:
        """Return the earliest and the latest possible time of a revision, "" where unknown."""
        samples = self._samples
        index = bisect_left(samples, revision, key=lambda sample: sample.revision)
        return (
            rfc3339(samples[index - 1].last_seen) if index else "",
            rfc3339(samples[index].first_seen) if index < len(samples) else "",
        )
