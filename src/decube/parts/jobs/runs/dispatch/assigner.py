"""Writes assignments, and says again what an executor may have missed."""

from __future__ import annotations

from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.kit.errors import DecubeError, NotFound
from decube.parts.jobs.protocol import Assignment, Stop
from decube.parts.jobs.runs.dispatch.queue import id_of, key_of, row_of
from decube.parts.jobs.runs.dispatch.sessions import Sessions, session_over
from decube.parts.jobs.runs.states import assigned, delayed, impossible
from decube.parts.jobs.runs.storage import Change, ConditionFailed, SlotTaken
from decube.parts.jobs.runs.types import Run

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Sequence

    from decube.kit.clock import Clock
    from decube.objects.cache import Cache
    from decube.objects.cache_entries import Entry
    from decube.parts.jobs.runs.dispatch.queue import Pick, Queue, RunSummary
    from decube.parts.jobs.runs.dispatch.sessions import Executor
    from decube.parts.jobs.runs.storage import RunRows
    from decube.store.types import KeyValue

    Environment = Callable[[Run], Awaitable[dict[str, str]]]

_REPEAT_S: Final = 5.0
"""The time after which work and stops without a reaction are sent again."""
_BLOCKED: Final = timedelta(seconds=30)
"""The time after which a run tries again that misses something, such as a key for secrets."""


def _unchanged(run: Run) -> Run:
    return run


class Assigner:
    """Gives the runs of a queue to executors.

    `environment` returns what a run's job gets, and `server` is the name of this server.
    """

    def __init__(
        self, rows: RunRows, queue: Queue, environment: Environment, clock: Clock, server: str
    ) -> None:
        self._rows = rows
        self._queue = queue
        self._runs: Cache[RunSummary] = queue.runs
        self._environment = environment
        self._clock = clock
        self._server = server
        self._sent_at: dict[str, float] = {}

    async def assign(self, executor: Executor, picks: Sequence[Pick]) -> list[Assignment]:
        """Assign runs that this server took from its queue. Raises if the session is over."""
        environments: dict[str, dict[str, str]] = {}
        results: Sequence[Run | DecubeError | None] = [None] * len(picks)
        try:
            changes = await self._assignments(executor, picks, environments)
            results = await self._rows.change_all(changes, Sessions.is_open(executor))
        except ConditionFailed as error:
            raise session_over(executor.metadata.name) from error
        finally:
            for pick, result in zip(picks, results, strict=True):
                if not isinstance(result, Run) or result.status.state != "ASSIGNED":
                    self._queue.give_back(pick, is_blocked=isinstance(result, SlotTaken))
        return [
            self._assignment(run, environments[run.metadata.name])
            for run in results
            if isinstance(run, Run) and run.metadata.name in environments
        ]

    async def _assignments(
        self, executor: Executor, picks: Sequence[Pick], environments: dict[str, dict[str, str]]
    ) -> list[tuple[Change, KeyValue | None]]:
        """Return the changes that assign runs, and add the environment of each."""
        now, status = self._clock.now(), executor.status
        changes = []
        for pick in picks:
            row = row_of(self._runs, pick.run_id)
            change = partial(
                assigned,
                executor=executor.metadata.name,
                session=status.session,
                now=now,
                slots=pick.slots,
                server=self._server,
            )
            if row is not None:
                try:
                    run = self._rows.codec.decode(row)
                    environments[pick.run_id] = await self._environment(run)
                except NotFound as error:
                    change = partial(impossible, reason=error.message, now=now)
                except DecubeError as error:
                    change = partial(delayed, reason=error.message, until=now + _BLOCKED)
            changes.append((Change(pick.run_id, change), row))
        return changes

    def _assignment(self, run: Run, environment: dict[str, str]) -> Assignment:
        self._sent_at[run.metadata.name] = self._clock.monotonic_s()
        return Assignment(
            run=run.metadata.name,
            attempt=run.status.attempt,
            job=run.spec.job,
            task=run.spec.task,
            environment=environment,
            secret_names=run.spec.secret_names,
        )

    async def repeated(self, session: str) -> list[Assignment]:
        """Return assignments again whose answer was probably lost."""
        due = [
            Change(id_of(entry), _unchanged)
            for entry in self._runs.select("session", session)
            if entry.view.status.state == "ASSIGNED" and self._is_due(entry)
        ]
        # The executor can have reported the end to another server since this copy.
        current = await self._rows.change_all([(change, None) for change in due]) if due else []
        return [
            self._assignment(run, await self._environment(run))
            for run in current
            if isinstance(run, Run)
            and (run.status.state, run.status.session) == ("ASSIGNED", session)
        ]

    def stops(self, session: str) -> Iterator[Stop]:
        """Return the cancelled runs of an executor."""
        for entry in self._runs.select("session", session):
            status = entry.view.status
            if status.cancelled_by and self._is_due(entry, "stop"):
                run_id = id_of(entry)
                self._sent_at[f"{run_id} stop"] = self._clock.monotonic_s()
                yield Stop(run_id, status.attempt, "cancelled")

    def _is_due(self, entry: Entry[RunSummary], what: str = "") -> bool:
        """Return whether something about a run was not sent lately."""
        sent_at = self._sent_at.get(f"{id_of(entry)} {what}".strip(), -_REPEAT_S)
        return self._clock.monotonic_s() - sent_at >= _REPEAT_S

    def forget(self) -> None:
        """Forget what was sent about runs that have ended."""
        ended = [one for one in self._sent_at if self._runs.get(key_of(one.split()[0])) is None]
        for one in ended:
            del self._sent_at[one]
