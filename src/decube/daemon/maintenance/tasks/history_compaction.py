"""Compacts history that is older than `etcd.auto_compaction_retention`.

It works like etcd's periodic compactor. Every retention period, or every hour if that is shorter,
the store is compacted to the newest revision that is at least one retention period old. To know
that revision, the task samples the store's revision ten times in each interval. Samples are not
kept over a restart, so nothing is compacted before the process has run for one retention period.

The task only reads the revision and requests compactions, so several may run on one store. A failed
compaction is tried again at the next sample.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, NoReturn, override

import structlog
from prometheus_client import CollectorRegistry, Counter

from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Compacted, DecubeError, NotLeader, require
from decube.store.types import Revision, StoreStatus

if TYPE_CHECKING:
    from decube.store.protocol import Store

COMPACTION_INTERVAL_S_MAX = 3600.0
SAMPLES_PER_INTERVAL = 10
# Prevents a busy loop with a retention of milliseconds.
SAMPLE_INTERVAL_S_MIN = 0.1
EARLY_RETENTION_S = 300.0
"""As long as kube-apiserver keeps history, so Kubernetes' clients expect no more."""
_NEARLY_FULL = 0.9
_SIZE_CHECK_INTERVAL_S = 5.0
_INITIAL_REVISION = Revision(1)

_log = structlog.get_logger("decube.compaction")
_SYSTEM_CLOCK = SystemClock()


class RevisionWindow:
    """Samples of the store's revision: (time, revision), the oldest first.

    With samples (0, 5) (6, 8) (12, 8), `take_until(7)` is 8 and leaves (6, 8) (12, 8): each sample
    is valid until the next one.
    """

    def __init__(self) -> None:
        self._samples: deque[tuple[float, Revision]] = deque()

    def __len__(self) -> int:
        return len(self._samples)

    @property
    def oldest(self) -> Revision:
        """The revision of the first sample, which must exist."""
        return self._samples[0][1]

    def add(self, time_s: float, revision: Revision) -> None:
        """Add a sample that is later than all others."""
        self._samples.append((time_s, revision))

    def take_until(self, time_s: float) -> Revision | None:
        """Return the revision at a time and drop older samples; None if there is no sample."""
        samples = self._samples
        while len(samples) > 1 and samples[1][0] <= time_s:
            samples.popleft()
        return samples[0][1] if samples and samples[0][0] <= time_s else None


class HistoryCompaction:
    """Compaction of one store by time. `run` it as a task on the store's event loop."""

    _METRIC = "decube_compactions"
    _METRIC_HELP = "Compactions of the store's history by etcd.auto_compaction_retention"

    def __init__(
        self,
        store: Store,
        retention_s: float,
        *,
        clock: Clock = _SYSTEM_CLOCK,
        metrics: CollectorRegistry | None = None,
    ) -> None:
        require(retention_s > 0, "a retention of 0 disables compaction")
        self._store = store
        self._clock = clock
        self._retention_s = retention_s
        self._interval_s = min(retention_s, COMPACTION_INTERVAL_S_MAX)
        self._sample_interval_s = max(
            self._interval_s / SAMPLES_PER_INTERVAL, SAMPLE_INTERVAL_S_MIN
        )
        self._window = RevisionWindow()
        self._compacted = _INITIAL_REVISION
        self._compacted_s = clock.monotonic_s()
        self._failing = False
        runs = Counter(
            self._METRIC,
            self._METRIC_HELP,
            ("result",),
            registry=metrics or CollectorRegistry(),
        )
        self._done, self._failed = runs.labels("done"), runs.labels("failed")

    async def run(self) -> NoReturn:
        """Sample and compact until cancelled."""
        while True:
            try:
                await self._sample_and_compact()
            except NotLeader:
                # A standby gets the compactions of its primary.
                self._failing = False
            except DecubeError as error:
                self._failed.inc()
                if not self._failing:
                    _log.warning("cannot compact the history yet", error=error.message)
                self._failing = True
            else:
                self._failing = False
            await self._clock.sleep(self._sample_interval_s)

    async def _sample_and_compact(self) -> None:
        """Sample the revision; compact when it is time and a newer revision is old enough."""
        now_s = self._clock.monotonic_s()
        status = await self._store.status()
        self._window.add(now_s, status.revision)
        due = self._due_revision(status, now_s)
        if due is None or due <= self._compacted:
            return
        try:
            await self._store.compact(due)
        except Compacted:
            # Another client has compacted further.
            pass
        else:
            self._done.inc()
            _log.info("history compacted", revision=due, retention_s=self._retention_s)
        self._compacted, self._compacted_s = due, now_s

    def _due_revision(self, _status: StoreStatus, now_s: float, /) -> Revision | None:
        expired = self._window.take_until(now_s - self._retention_s)
        return expired if now_s - self._compacted_s >= self._interval_s else None


class EarlyCompaction(HistoryCompaction):
    """Shortens the history of a nearly full store, which would soon reject all writes.

    A busy orchestrator can write more than the quota within the configured retention.
    """

    _METRIC = "decube_early_compactions"
    _METRIC_HELP = "Compactions before the end of the retention, because the store was nearly full"

    def __init__(
        self,
        store: Store,
        quota_bytes: int,
        *,
        clock: Clock = _SYSTEM_CLOCK,
        metrics: CollectorRegistry | None = None,
    ) -> None:
        super().__init__(store, EARLY_RETENTION_S, clock=clock, metrics=metrics)
        self._quota_bytes = quota_bytes
        self._sample_interval_s = _SIZE_CHECK_INTERVAL_S

    @override
    def _due_revision(self, status: StoreStatus, now_s: float, /) -> Revision | None:
        # Soon after a start no sample is old enough, but the store cannot wait for one.
        expired = self._window.take_until(now_s - self._retention_s) or self._window.oldest
        return expired if status.db_size_bytes >= _NEARLY_FULL * self._quota_bytes else None
