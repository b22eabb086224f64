"""Runs the rounds of one group, and passes its changes from one agent to the other."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError, Exhausted, Unavailable
from decube.kit.ids import RandomIds
from decube.kit.tasks import cancel_and_wait, run_all, wait_at_most
from decube.replicas.plan import Progress
from decube.replicas.protocol import (
    SEALED,
    Chunk,
    Describe,
    Done,
    Held,
    Hold,
    Mark,
    Pass,
    PassEnd,
    Send,
    Sending,
)

if TYPE_CHECKING:
    from datetime import datetime

    from decube.kit.clock import Clock
    from decube.replicas.agents import Agents
    from decube.replicas.groups import Pairing
    from decube.replicas.protocol import PassKind, ReplicaChannel

_INTERVAL_S: Final = 4.0
_RUN_PER_PAUSE: Final = 9
"""The pods run at least this many times as long as they were frozen."""
_ATTEMPTS_MAX: Final = 4
_RETRY_S_MIN, _RETRY_S_MAX = 1.0, 15.0
_TOO_BUSY: Final = (
    "it changes too much for a short pause: with `decube volumes convert`, large files need none"
)
_log = structlog.get_logger("decube.replicas")


class Session:
    """The rounds of one pairing. It starts at once, and reconnects until `stop` or `finish`."""

    def __init__(self, pairing: Pairing, agents: Agents, clock: Clock) -> None:
        self._pairing, self._agents, self._clock = pairing, agents, clock
        self._began_s = clock.monotonic_s()
        self._copied: tuple[float, datetime] | None = None
        self._error, self._retry_s = "", _RETRY_S_MIN
        self._may_pause_at_s = 0.0
        self._finishing, self._may_retry = asyncio.Event(), asyncio.Event()
        self.is_sealed = False
        """Whether the copies reject rounds, because a failover has got that far."""
        self._task = asyncio.create_task(self._run(), name="replica-session")

    @property
    def has_ended(self) -> bool:
        """Whether it runs no further round."""
        return self._task.done()

    def progress(self) -> Progress:
        """Return the age of its last round, and why the next one has failed."""
        now_s = self._clock.monotonic_s()
        if self._copied is None:
            return Progress(now_s - self._began_s, error=self._error)
        copied_s, copied_at = self._copied
        return Progress(now_s - self._began_s, now_s - copied_s, copied_at, self._error)

    def retry_now(self) -> None:
        """End the pause after a failure, since its cause may be gone."""
        self._retry_s = _RETRY_S_MIN
        self._may_retry.set()

    async def finish(self) -> None:
        """End with a round that begins after this call. Raises `DecubeError`."""
        self._finishing.set()
        self.retry_now()
        await self._task
        if self._error:
            raise Unavailable(f"cannot copy the last changes: {self._error}")

    async def stop(self) -> None:
        """End at once. The copies keep their last complete round."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        while True:
            is_last = self._finishing.is_set()
            try:
                return await self._connect()
            except DecubeError as error:
                self._error, self.is_sealed = error.message, error.details.get("reason") == SEALED
            except Exception as error:  # noqa: BLE001 - the root of a task
                _log.exception("the rounds of a volume have failed")
                self._error = f"an internal error: {error!r}"
            if is_last:
                return None
            await wait_at_most(self._may_retry.wait(), self._retry_s)
            self._may_retry.clear()
            self._retry_s = min(2 * self._retry_s, _RETRY_S_MAX)

    async def _connect(self) -> None:
        pairing, connect = self._pairing, self._agents.connect
        async with connect(pairing.source) as source, connect(pairing.target) as target:
            await source.run(target.run(self._run_rounds(source, target)))

    async def _run_rounds(self, source: ReplicaChannel, target: ReplicaChannel) -> None:
        namespace, volumes = self._pairing.namespace, self._pairing.volumes
        held = await target.ask(Hold(volumes), Held)
        sending = await source.ask(Send(namespace, volumes, held.round), Sending)
        if sending.key:
            await target.send(Describe(sending.key))
            await _relay(target, source, Done)
        first: PassKind = "thorough"
        while True:
            is_last, began_s = self._finishing.is_set(), self._clock.monotonic_s()
            await self._run_round(source, target, first)
            self._error, self._retry_s, first = "", _RETRY_S_MIN, "live"
            if is_last:
                return
            await self._wait_until(max(began_s + _INTERVAL_S, self._may_pause_at_s))

    async def _run_round(
        self, source: ReplicaChannel, target: ReplicaChannel, kind: PassKind
    ) -> None:
        round_id = RandomIds().uid()
        for _ in range(_ATTEMPTS_MAX):
            await self._wait_until(self._may_pause_at_s)
            for request in (Pass(kind, round_id), Pass("paused", round_id)):
                if await self._run_pass(source, target, request):
                    return
            kind = "thorough"  # It leaves less for the next pause.
        raise Exhausted(_TOO_BUSY)

    async def _run_pass(
        self, source: ReplicaChannel, target: ReplicaChannel, request: Pass
    ) -> bool:
        """Return whether it has completed the round."""
        instant = self._clock.monotonic_s(), self._clock.now().replace(microsecond=0)
        await target.ask(Mark(request.round), Done)
        await source.send(request)

        async def relay() -> None:
            ends.append(await _relay(source, target, PassEnd))

        ends: list[PassEnd] = []
        await run_all(relay(), _confirm(target))  # The target can fail at any time.
        if ends[0].pause_s:
            self._may_pause_at_s = self._clock.monotonic_s() + _RUN_PER_PAUSE * ends[0].pause_s
        if ends[0].is_consistent:
            self._copied = instant
        return ends[0].is_consistent

    async def _wait_until(self, time_s: float) -> None:
        await wait_at_most(self._finishing.wait(), max(time_s - self._clock.monotonic_s(), 0))


async def _confirm(target: ReplicaChannel) -> None:
    await target.expect(Done)


async def _relay[T: (Done, PassEnd)](
    sender: ReplicaChannel, receiver: ReplicaChannel, last: type[T]
) -> T:
    """Pass on the chunks, and the message that ends them."""
    while isinstance(message := await sender.receive(), Chunk):
        await receiver.send(message)
    await receiver.send(end := sender.require(message, last))
    return end


class Sessions:
    """The sessions of one term."""

    def __init__(self, agents: Agents, clock: Clock) -> None:
        self._agents, self._clock = agents, clock
        self.running: dict[Pairing, Session] = {}

    def ensure(self, pairing: Pairing) -> Session:
        """Return the session of a pairing, and start one if it has none."""
        if pairing not in self.running or self.running[pairing].has_ended:
            self.running[pairing] = Session(pairing, self._agents, self._clock)
        return self.running[pairing]

    async def stop(self, pairing: Pairing) -> None:
        """End the session of a pairing, if it has one."""
        with suppress(KeyError):
            await self.running.pop(pairing).stop()
