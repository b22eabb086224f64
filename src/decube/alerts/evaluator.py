"""The rounds in which a server turns problems into messages, while there is a receiver.

The leader keeps the ledger of the cluster. A server that knows no leader cannot count on anybody,
so it has a second ledger with only that alert, and the receivers that it has last read.
"""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.alerts.grouping import FULL_STORE
from decube.alerts.ledgers import STORE_TIMEOUT_S, LocalLedger, SharedLedger
from decube.alerts.observation import Observer, Reporter
from decube.alerts.routing import RECEIVER_KIND, queue_messages
from decube.alerts.sender import AlertSender
from decube.alerts.storage import Rows
from decube.alerts.tracking import AlertTracker, Observation
from decube.alerts.types import Sighting
from decube.config.local_files import has_other_servers
from decube.kit.errors import DecubeError
from decube.model.problems import ALARM_STEP, NO_LEADER, Problem

if TYPE_CHECKING:
    from collections.abc import Awaitable, Sequence

    from decube.alerts.needs import AlertsNeeds
    from decube.alerts.storage import AlertStorage
    from decube.kit.clock import Clock
    from decube.serving.problem_source import AnyProblemSource

_ROUNDS_PER_LEASE: Final = 4
_LEASE_S_MIN: Final = 5


class AlertEvaluator:
    """Runs the rounds of one server."""

    def __init__(
        self,
        needs: AlertsNeeds,
        storage: AlertStorage,
        sources: Sequence[AnyProblemSource],
        clock: Clock,
    ) -> None:
        settings, directory = needs.settings, needs.data_directory
        self._needs = needs
        self._storage = storage
        self._clock = clock
        self._name = settings.node.id
        self._delay_s = settings.alerts.delay.seconds
        self._has_peers = has_other_servers(settings)
        self._rows = Rows()
        self._observer = Observer(self._name, sources, self._delay_s, clock)
        ttl_s = max(_LEASE_S_MIN, math.ceil(_ROUNDS_PER_LEASE * needs.round_s))
        self._reporter = Reporter(self._name, storage, ttl_s)
        self._local: list[Problem] = []
        self._is_etcd_full = False
        self._shared = SharedLedger(directory / "alerts.ledger", storage)
        self._own = LocalLedger(directory / "alerts-alone.ledger")
        self._tracker = AlertTracker(self._delay_s, clock)
        self._own_tracker = AlertTracker(self._delay_s, clock)
        self._sender, self._own_sender = (
            AlertSender(kept, storage, settings.notifications, needs.round_s, clock)
            for kept in (self._shared, self._own)
        )

    def receiver_problems(self) -> list[Problem]:
        """Return the receivers that fail. Their errors can name hosts, and are left out."""
        outboxes = self._shared.ledger.outboxes
        failing = [  # A team sees the failures of its own in its list of receivers.
            name
            for name, receiver in self._rows.receivers.items()
            if name in outboxes and outboxes[name].error and not receiver.owner
        ]
        return [
            Problem(
                kind=RECEIVER_KIND,
                resource="alertreceivers",
                name=name,
                severity="error",
                reason="ReceiverFailed",
                message="messages to it cannot be delivered",
                next_step=f"`decube alerts test {name}` shows why",
            )
            for name in (*failing, *self._rows.unreadable)
        ]

    async def run(self) -> None:
        """Run rounds until the last receiver is removed."""
        await self._shared.open()
        if self._has_peers:
            await self._own.open()
        await self._try(self._read(serializable=True))
        try:
            async with asyncio.TaskGroup() as tasks:
                reporting = tasks.create_task(self._report(), name="alerts-report")
                while self._rows.receivers or self._rows.orphans or self._rows.unreadable:
                    await self._run_round()
                    await self._clock.sleep(self._needs.round_s)
                reporting.cancel()
        finally:
            await self._observer.close()

    async def _report(self) -> None:
        """Publish apart from the rounds, which a slow receiver can delay beyond the lease."""
        while self._has_peers:
            await self._clock.sleep(self._needs.round_s)
            if self._rows.receivers:
                await self._try(self._reporter.publish(self._local, self._rows))

    async def _run_round(self) -> None:
        is_current = await self._try(self._read(serializable=False))
        if not is_current:  # A standby still gets the receivers of its own copy.
            await self._try(self._read(serializable=True))
        # Read first, so that the sources have seen what has stopped the store.
        is_urgent = self._needs.is_stopping()
        self._local = [*await self._observer.local_problems(), *await self._find_full_etcd()]
        node = self._needs.node_info()
        if node.is_leader:
            await self._lead(is_current=is_current, is_urgent=is_urgent)
        else:
            self._tracker = AlertTracker(self._delay_s, self._clock)
        if self._has_peers:
            has_leader = node.is_leader or (
                is_current and bool(node.leader_addr or node.role != "none")
            )
            await self._watch_alone(has_leader=has_leader)

    async def _lead(self, *, is_current: bool, is_urgent: bool) -> None:
        rows, ledger = self._rows, self._shared.ledger
        if not self._has_peers:
            rows.reports.clear()  # of the servers whose snapshot was restored here
        observation = await self._observer.observe(self._local, rows, ledger, is_current=is_current)
        self._tracker.update(ledger, observation._replace(is_urgent=is_urgent))
        queue_messages(ledger, rows, self._clock.now())
        if not rows.receivers:
            ledger.alerts.clear()  # Nobody will see them end.
        if not await self._shared.save():
            return
        errors = [
            ledger.outboxes[name].error
            for name, receiver in rows.receivers.items()
            if receiver.type != "heartbeat" and not receiver.owner
        ]
        # If no receiver works, only the missing heartbeat can say so.
        beats = is_current and not ((errors or rows.unreadable) and all(errors))
        await self._sender.send(
            rows.receivers.values(), lambda: self._needs.node_info().is_leader, beats=beats
        )
        await self._try(self._storage.reencrypt(rows))

    async def _watch_alone(self, *, has_leader: bool) -> None:
        ledger, shared = self._own.ledger, self._shared.ledger
        is_full = any(problem.reason == "Alarm" for problem in self._local)
        told = shared.alerts.get(FULL_STORE)
        # A full etcd elects no leader, which is no news.
        is_known = is_full and told is not None and told.alert.resolved_at is None
        problems = {} if has_leader or is_known else {NO_LEADER: self._no_leader()}
        if problems and not any(not seen.alert.resolved_at for seen in ledger.alerts.values()):
            # Servers that lose their leader together send the same ids.
            ledger.id = f"{shared.id}.{shared.version}"
        self._own_tracker.update(ledger, Observation(problems))
        queue_messages(ledger, self._rows, self._clock.now())
        await self._own.save()
        await self._own_sender.send(self._rows.receivers.values(), lambda: True, beats=False)

    def _no_leader(self) -> Sighting:
        errors = [problem for problem in self._local if problem.severity == "error"]
        details = "".join(f"; {problem.message}" for problem in errors)
        problem = Problem(
            kind="Server",
            resource="nodeinfo",
            name=self._name,
            severity="error",
            reason=NO_LEADER,
            message=f"reaches no leader, so other alerts may be missing{details}",
            next_step=errors[0].next_step if errors else "run `decube doctor` on each server",
            source="alerts",
        )
        return Sighting(problem, self._name)

    async def _find_full_etcd(self) -> list[Problem]:
        """Ask an external etcd for its alarm, which a server does not follow otherwise."""
        if self._needs.settings.store.backend != "etcd":
            return []
        with suppress(DecubeError, TimeoutError):  # The last state stays.
            async with asyncio.timeout(STORE_TIMEOUT_S):
                self._is_etcd_full = (await self._storage.store.status()).is_full
        problem = Problem(
            kind="Store",
            resource="keys",
            name="quota",
            severity="error",
            reason="Alarm",
            message="the store is full and rejects writes (alarm NOSPACE)",
            next_step=ALARM_STEP,
            source="store",
        )
        return [problem] if self._is_etcd_full else []

    async def _read(self, *, serializable: bool) -> None:
        self._rows = await self._storage.read(serializable=serializable)
        self._shared.follow(self._rows)

    async def _try(self, call: Awaitable[None]) -> bool:
        """Return whether a call to the store has succeeded. Sources report its failures."""
        try:
            async with asyncio.timeout(STORE_TIMEOUT_S):
                await call
        except DecubeError, TimeoutError:
            return False
        return True
