"""Reconciles the runs of a store that went back in time with what its executors know.

A restore or a promotion ends all sessions (`parts.jobs.recovery`). Each executor then registers
with the attempts that it has and with its latest results:

* A run in doubt gets the result, or continues with the attempt that still runs.
* A running job whose run the store lost gets a new record, so that it continues and counts for the
  limits of its job.

What no executor knows ends as LOST, or waits for a decision if it was queued.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import Corrupt, Invalid, NotFound
from decube.model.metadata import ObjectMeta
from decube.model.recovery import TIMELINE_KEY, Timeline, read_timeline
from decube.model.timestamps import rfc3339
from decube.parts.jobs.runs.dispatch.queue import Pick
from decube.parts.jobs.runs.ids import check_run_id, created_at
from decube.parts.jobs.runs.states import adopted, can_be_adopted, in_doubt, recalled
from decube.parts.jobs.runs.storage import Change, SlotTaken
from decube.parts.jobs.runs.types import Run, RunSpec
from decube.parts.jobs.types import Task
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kit.clock import Clock
    from decube.parts.jobs.protocol import AttemptId, Registration
    from decube.parts.jobs.runs.dispatch.queue import Queue
    from decube.parts.jobs.runs.dispatch.sessions import Executor
    from decube.parts.jobs.runs.storage import RunRows

    LimitsOf = Callable[[str], Awaitable[dict[str, int]]]

_CLOCK_SKEW: Final = timedelta(minutes=1)
_log = structlog.get_logger("decube.jobs")


async def no_limits(_job: str) -> dict[str, int]:
    """Return the limits of a job that has none."""
    return {}


class Reconciler:
    """Applies what registering executors know. `limits_of` returns the limits of a job."""

    def __init__(self, rows: RunRows, queue: Queue, clock: Clock, server: str) -> None:
        self.limits_of: LimitsOf = no_limits
        self._rows = rows
        self._queue = queue
        self._clock = clock
        self._server = server

    async def reconcile(self, executor: Executor, registration: Registration) -> None:
        """Settle the runs in doubt that an executor knows. Raises what the store raises."""
        if not registration.resumed and not registration.results:
            return
        found = (await self._rows.store.range(RangeRequest(range=KeyRange(TIMELINE_KEY)))).kvs
        timeline = read_timeline(found[0].value) if found else Timeline()
        if not timeline.rolled_back_at:
            return
        recall = partial(
            recalled,
            executor=executor.metadata.name,
            now=self._clock.now(),
            # Async replication can lose the notification too, and those are sent at least once.
            is_notified=timeline.cause == "restore",
        )
        latest = {report.run: report for report in registration.results}
        await self._rows.change_all(
            [(Change(run, partial(recall, report=report)), None) for run, report in latest.items()]
        )
        for attempt in sorted(registration.resumed, key=lambda attempt: -attempt.attempt):
            run = await self._find(attempt, registration, timeline)
            if run is not None and can_be_adopted(run, attempt.attempt):
                await self._adopt(run, attempt, executor)

    async def _find(
        self, attempt: AttemptId, registration: Registration, timeline: Timeline
    ) -> Run | None:
        """Return the run of an attempt, with a new record if the rollback removed a running one."""
        try:
            return await self._rows.get(attempt.run)
        except (Invalid, Corrupt):
            return None
        except NotFound:
            job, created = registration.jobs.get(attempt.run), created_at(attempt.run)
        if job is None or created > datetime.fromisoformat(timeline.rolled_back_at) + _CLOCK_SKEW:
            return None
        # Its parameters are lost, so it can never start again.
        task = Task(on_lost="fail", timeout_seconds=0)
        spec = RunSpec(job=job, task=task, limits=await self.limits_of(job), is_recreated=True)
        metadata = ObjectMeta(name=check_run_id(attempt.run), creation_timestamp=rfc3339(created))
        run = in_doubt(Run(metadata, spec), timeline.cause)
        await self._rows.create(run)
        return run

    async def _adopt(self, run: Run, attempt: AttemptId, executor: Executor) -> None:
        """Let an attempt continue. It takes the free slots of its limits, and runs in any case."""
        slots = run.status.slots or self._queue.reserve(attempt.run, run.spec.limits)
        adopt = partial(
            adopted,
            attempt=attempt.attempt,
            executor=executor.metadata.name,
            session=executor.status.session,
            server=self._server,
            now=self._clock.now(),
        )
        try:
            await self._rows.change(Change(attempt.run, partial(adopt, slots=slots)))
        except SlotTaken:
            self._queue.give_back(Pick(attempt.run, slots))
            await self._rows.change(Change(attempt.run, partial(adopt, slots=())))
        except BaseException:
            self._queue.give_back(Pick(attempt.run, slots))
            raise
        _log.info("a run in doubt continues", run=attempt.run, executor=executor.metadata.name)
