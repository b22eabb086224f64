"""Assigns claimed runs to an executor, and resends assignments and stops that it missed."""

from __future__ import annotations

from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.jobs.protocol import TOKEN_VARIABLE, Assignment, RunCluster, Stop
from decube.jobs.runs.dispatch.matching import NO_IMAGES_REASON
from decube.jobs.runs.dispatch.queue import cached_row, run_id_of, run_key
from decube.jobs.runs.dispatch.sessions import Executor, ExecutorSessions, session_over
from decube.jobs.runs.states import assign, block, explain_assignment, fail_pending
from decube.jobs.runs.storage import ConditionFailed, RunStorage, RunUpdate, SlotTaken
from decube.jobs.runs.types import Run
from decube.jobs.scripts import scripts_of
from decube.kit.errors import DecubeError, NotFound, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from decube.jobs.runs.dispatch.environment import Environment
    from decube.jobs.runs.dispatch.queue import RunClaim, RunQueue
    from decube.jobs.runs.dispatch.summary import RunSummary
    from decube.kit.clock import Clock
    from decube.objects.cache import Cache
    from decube.objects.cache_storage import Entry
    from decube.store.types import KeyValue

_RESEND_INTERVAL_S: Final = 5.0
"""An assignment or stop that the executor has not acknowledged is resent after this time."""
_BLOCKED_RETRY_DELAY: Final = timedelta(seconds=30)
"""The delay before retrying a run that lacks a prerequisite, such as an encryption key."""


class RunAssigner:
    """Assigns pending runs to executors in the store, and builds their start and stop messages.

    `environments` is called once for each batch of runs. `server` is this server's `node.id`.
    Executors are told `result_bytes_max`, and `log_bytes_max` unless a job has its own limit.
    """

    def __init__(
        self,
        storage: RunStorage,
        queue: RunQueue,
        environments: Callable[[], Environment],
        clock: Clock,
        server: str,
    ) -> None:
        self._storage = storage
        self._queue = queue
        self._runs: Cache[RunSummary] = queue.runs
        self._environments = environments
        self._clock = clock
        self._server = server
        self.result_bytes_max = self.log_bytes_max = 0
        self.cluster_of: Callable[[Run], RunCluster | None] = lambda _: None
        self._sent_at: dict[str, float] = {}

    async def assign(self, executor: Executor, claims: Sequence[RunClaim]) -> list[Assignment]:
        """Assign dequeued runs to an executor. Raises `Conflict` if its session has expired."""
        environments: dict[str, dict[str, str]] = {}
        results: Sequence[Run | DecubeError | None] = [None] * len(claims)
        try:
            updates = await self._plan_run_updates(executor, claims, environments)
            results = await self._storage.update_all(updates, ExecutorSessions.is_open(executor))
        except ConditionFailed as error:
            raise session_over(executor.metadata.name) from error
        finally:
            for claim, result in zip(reversed(claims), reversed(results), strict=True):
                if result is None or isinstance(result, SlotTaken | Unavailable):
                    self._queue.release(claim, is_blocked=isinstance(result, SlotTaken))
                elif not _is_assigned(result):
                    self._queue.unreserve(claim)  # the cache may still show it as pending
        if not all(_is_assigned(result) or isinstance(result, SlotTaken) for result in results):
            # A run that has ended meanwhile is not requeued, and leaves its room to another one.
            self._queue.wake_for_queued_runs()
        return [
            self._build_assignment(run, environments[run.metadata.name])
            for run in results
            if isinstance(run, Run) and run.metadata.name in environments
        ]

    async def _plan_run_updates(
        self,
        executor: Executor,
        claims: Sequence[RunClaim],
        environments: dict[str, dict[str, str]],
    ) -> list[tuple[RunUpdate, KeyValue | None]]:
        """Return the store update that assigns each run, and collect each run's environment."""
        now, status = self._clock.now(), executor.status
        updates, environment_of = [], self._environments()
        for claim in claims:
            row, run = cached_row(self._runs, claim.run_id), None
            transition = partial(
                assign,
                executor=executor.metadata.name,
                session=status.session,
                now=now,
                slots=claim.slots,
                server=self._server,
            )
            if row is not None:
                try:
                    run = await self._storage.decode(row)
                    _require_runtime(executor, run)
                    environments[claim.run_id] = await environment_of(run)
                except NotFound as error:
                    transition = partial(fail_pending, reason=error.message, now=now)
                except DecubeError as error:
                    transition = partial(
                        block, reason=error.message, until=now + _BLOCKED_RETRY_DELAY
                    )
            updates.append((RunUpdate(claim.run_id, transition, decoded=run), row))
        return updates

    def _build_assignment(self, run: Run, environment: dict[str, str]) -> Assignment:
        self._sent_at[run.metadata.name] = self._clock.monotonic_s()
        task, secret_names, cluster = run.spec.task, run.spec.secret_names, None
        if task.service_account:
            secret_names, cluster = (*secret_names, TOKEN_VARIABLE), self.cluster_of(run)
        log_bytes_max = task.log_bytes_max or self.log_bytes_max
        if namespace := run.metadata.namespace:
            log_bytes_max = self._queue.limits.quotas.log_bytes_max(namespace, log_bytes_max)
        return Assignment(
            run=run.metadata.name,
            attempt=run.status.attempt,
            job=run.spec.job,
            task=replace(task, log_bytes_max=log_bytes_max),
            environment=environment,
            secret_names=secret_names,
            secret_files=tuple(secret.name for secret in run.spec.secret_options if secret.as_file),
            inputs=run.spec.inputs,
            result_bytes_max=self.result_bytes_max if task.results else 0,
            is_urgent=bool(run.spec.parent),
            cluster=cluster,
            namespace_uid=run.spec.namespace_uid,
            scripts=scripts_of(run.spec.origin),
        )

    async def unacknowledged(self, session: str) -> list[Assignment]:
        """Return the run assignments that an executor has not confirmed and that need resending."""
        due = [
            run_id_of(entry)
            for entry in self._runs.select("session", session)
            if entry.view.status.state == "ASSIGNED" and self._is_resend_due(entry)
        ]
        if not due:
            return []
        assignments, updates, environment_of = [], [], self._environments()
        # The cache may be stale: the executor may have reported to another server.
        for run in await self._storage.get_all(due):
            if not (isinstance(run, Run) and _is_assigned(run) and run.status.session == session):
                continue
            name, reason = run.metadata.name, ""
            try:
                assignments.append(self._rebuild_assignment(run, await environment_of(run)))
            except DecubeError as error:
                # It may have started after all, so it can neither be requeued nor fail.
                self._sent_at[name], reason = self._clock.monotonic_s(), error.message
            if reason != run.status.reason:
                explain = partial(explain_assignment, attempt=run.status.attempt, reason=reason)
                updates.append((RunUpdate(name, explain), None))
        if updates:
            await self._storage.update_all(updates)
        return assignments

    def _rebuild_assignment(self, run: Run, environment: dict[str, str]) -> Assignment:
        """Build an assignment again. Raises `NotFound` if a secret was removed."""
        job = run.spec.job
        sources = {secret.name: secret.source for secret in run.spec.secret_options}
        for name in run.spec.secret_names:
            if name not in environment and sources.get(name):
                raise NotFound(f"secret {name} is gone from {sources[name]}: cancel the run")
            if name not in environment:
                raise NotFound(
                    f"secret {name} of job {job} was removed: set it with "
                    f"`decube jobs secrets set {job} {name}`, or cancel the run"
                )
        return self._build_assignment(run, environment)

    def stops(self, session: str) -> Iterator[Stop]:
        """Yield a stop request for each cancelled run of an executor, unless sent recently."""
        for entry in self._runs.select("session", session):
            status = entry.view.status
            if status.cancelled_by and self._is_resend_due(entry, "stop"):
                run_id = run_id_of(entry)
                self._sent_at[f"{run_id} stop"] = self._clock.monotonic_s()
                yield Stop(run_id, status.attempt, "cancelled")

    def _is_resend_due(self, entry: Entry[RunSummary], message: str = "") -> bool:
        """Return whether the assignment or the stop of a run was not sent recently."""
        sent_at = self._sent_at.get(f"{run_id_of(entry)} {message}".strip(), -_RESEND_INTERVAL_S)
        return self._clock.monotonic_s() - sent_at >= _RESEND_INTERVAL_S

    def forget(self) -> None:
        """Drop the resend timestamps of finished runs."""
        finished = [key for key in self._sent_at if self._runs.get(run_key(key.split()[0])) is None]
        for key in finished:
            del self._sent_at[key]


def _require_runtime(executor: Executor, run: Run) -> None:
    """Raise `NotFound` for an image that the queue could not see, in an older job revision."""
    if run.spec.task.image_name and executor.spec.runtime == "process":
        raise NotFound(NO_IMAGES_REASON)


def _is_assigned(result: Run | DecubeError | None) -> bool:
    return isinstance(result, Run) and result.status.state == "ASSIGNED"
