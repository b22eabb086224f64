"""Collects the problems of a cluster: from this server's sources, and from the others' reports.

Every server publishes what only it can see, and holds a lease. A report without a lease is a lost
server. A problem that is missing has ended only if the source that saw it could be evaluated.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.access.users import OWNER
from decube.alerts.grouping import FULL_STORE, SERVER_LOST, index_problems, is_hidden
from decube.alerts.storage import ALIVE, SERVERS
from decube.alerts.tracking import Observation, shorten
from decube.alerts.types import ServerReport, Sighting
from decube.kit.errors import DecubeError, NotFound
from decube.model.problems import LEADER_LACKS_PART, Problem, lost_machine_step
from decube.serving.problem_evaluation import CHECK_FAILED, TIMEOUT_S, SharedEvaluation
from decube.serving.problem_source import ProblemSource
from decube.store.types import NO_LEASE

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.alerts.storage import AlertStorage, Rows
    from decube.alerts.types import Alert, Ledger
    from decube.kit.clock import Clock
    from decube.serving.problem_source import AnyProblemSource

_REPORTED_MAX: Final = 50
_CHEAP_INTERVAL_S: Final = 1.0
_SAMPLES_PER_DELAY: Final = 3


class Observer:
    """Evaluates the sources of one server, most of them only three times in the delay."""

    def __init__(
        self, server: str, sources: Sequence[AnyProblemSource], delay_s: float, clock: Clock
    ) -> None:
        self._server = server
        self._clock = clock
        self._sample_s = delay_s / _SAMPLES_PER_DELAY
        self._local: list[tuple[str, SharedEvaluation]] = []
        self._shared: list[tuple[str, SharedEvaluation]] = []
        self._confirmed_at_s: dict[str, tuple[float, bool]] = {}
        self._confirmations = {
            source.name: source.is_over
            for source in sources
            if isinstance(source, ProblemSource) and source.is_over
        }
        for source in sources:
            is_local = isinstance(source, ProblemSource) and source.is_local
            is_cheap = is_local and source.interval_s <= _CHEAP_INTERVAL_S
            find = (
                source.find
                if isinstance(source, ProblemSource)
                else partial(source.find, OWNER, "")
            )
            interval_s = 0.0 if is_cheap else self._sample_s
            evaluation = SharedEvaluation(source.name, find, interval_s, clock)
            (self._local if is_local else self._shared).append((source.name, evaluation))

    async def local_problems(self) -> list[Problem]:
        """Return what only this server can see."""
        return await _evaluate(self._local)

    async def observe(
        self, local: Sequence[Problem], rows: Rows, ledger: Ledger, *, is_current: bool = True
    ) -> Observation:
        """Return the problems of the whole cluster, as its leader.

        Unless the store `is_current`, reports and caches can be old, so nothing has ended.
        """
        sightings = [Sighting(problem, self._server) for problem in local]
        sightings += map(Sighting, await _evaluate(self._shared))
        others = {name: report for name, report in rows.reports.items() if name != self._server}
        silent = others.keys() - rows.alive.keys()
        for name, report in others.items():
            if report and name not in silent:
                sightings += (Sighting(problem, name) for problem in report.problems)
        full = index_problems(sightings).get(FULL_STORE)
        # A full etcd accepts no reports, and no new leases.
        is_full = full is not None and full.problem.severity == "error"
        sightings += () if is_full else map(_lost_server, sorted(silent))
        problems = index_problems(sightings)
        failed = set(self._failed_sources(sightings, ledger))
        uncertain = [
            key
            for key, tracked in ledger.alerts.items()
            if key not in problems
            and not (alert := tracked.alert).resolved_at
            and (
                not is_current
                or is_hidden(alert.problem, problems)
                or not await self._is_over(alert, failed, silent)
            )
        ]
        return Observation(problems, uncertain)

    async def close(self) -> None:
        """Cancel the running evaluations."""
        await asyncio.gather(*(running.close() for _, running in (*self._local, *self._shared)))

    def _failed_sources(
        self, sightings: Sequence[Sighting], ledger: Ledger
    ) -> Iterator[tuple[str, str]]:
        """Yield the server and the name of each source whose problems are unknown."""
        names = {name for name, _ in self._shared}
        for seen in sightings:
            if seen.problem.reason == CHECK_FAILED:
                yield seen.server, seen.problem.source
            elif seen.problem.reason == LEADER_LACKS_PART:
                sources = {tracked.alert.problem.source for tracked in ledger.alerts.values()}
                yield from (("", source) for source in sources - names)

    async def _is_over(self, alert: Alert, failed: set[tuple[str, str]], silent: set[str]) -> bool:
        problem = alert.problem
        if problem.reason == SERVER_LOST:
            return problem.name not in silent
        if (alert.server, problem.source) in failed:
            return False
        if (confirm := self._confirmations.get(problem.source)) is None:
            return alert.server not in silent
        now_s = self._clock.monotonic_s()
        self._confirmed_at_s = {
            alert_id: result
            for alert_id, result in self._confirmed_at_s.items()
            if now_s - result[0] < self._sample_s
        }
        if alert.id not in self._confirmed_at_s:
            self._confirmed_at_s[alert.id] = (now_s, False)
            with suppress(DecubeError, TimeoutError):
                async with asyncio.timeout(TIMEOUT_S / 4):
                    self._confirmed_at_s[alert.id] = (now_s, await confirm(problem))
        return self._confirmed_at_s[alert.id][1]


class Reporter:
    """Publishes the problems of this server, and that it lives."""

    def __init__(self, server: str, storage: AlertStorage, ttl_s: int) -> None:
        self._server = server
        self._storage = storage
        self._ttl_s = ttl_s
        self._lease = NO_LEASE

    async def publish(self, problems: Sequence[Problem], rows: Rows) -> None:
        """Renew the lease, and write the report if more than its figures have changed."""
        store = self._storage.store
        try:
            if self._lease != NO_LEASE:
                await store.lease_keep_alive(self._lease)
        except NotFound:
            self._lease = NO_LEASE
        self._lease = self._lease or (await store.lease_grant(self._ttl_s)).id
        report = ServerReport(tuple(map(shorten, problems[:_REPORTED_MAX])))
        stored = rows.reports.get(self._server)
        holder = rows.alive.get(self._server)
        if holder and holder.lease != self._lease:
            return  # An earlier process, or a server with the same name, must not be fought.
        if holder is None or stored is None or _outline(stored) != _outline(report):
            await self._storage.write(
                SERVERS.row(self._server).overwriting(report),
                # The rows can be from before this server's retirement.
                ALIVE.row(self._server).replacing(holder, b"", lease=self._lease),
            )


async def _evaluate(evaluations: Sequence[tuple[str, SharedEvaluation]]) -> list[Problem]:
    results = await asyncio.gather(*(evaluation.problems() for _, evaluation in evaluations))
    return [
        replace(problem, source=name)
        for (name, _), problems in zip(evaluations, results, strict=True)
        for problem in problems
    ]


def _outline(report: ServerReport) -> list[tuple[str, str, str]]:
    return [(problem.subject, problem.reason, problem.severity) for problem in report.problems]


def _lost_server(name: str) -> Sighting:
    problem = Problem(
        kind="Server",
        resource="nodeinfo",
        name=name,
        severity="error",
        reason=SERVER_LOST,
        message="has stopped reporting",
        next_step="check that the machine runs, and run `decube doctor` there; "
        f"{lost_machine_step(name)}; for a server that was not added with `decube join`, "
        f"`decube alerts forget {name}` ends this alert",
        source="alerts",
    )
    return Sighting(problem)
