"""Empties the outboxes of a ledger in order, and sends heartbeats.

A message is saved before it is sent and deleted afterwards, so a crash in between repeats it with
the same id. A receiver that fails is tried again with a growing pause, and never given up.

A message that is rejected twice is replaced by one without details. So its content cannot hold back
later messages, and the order stays. A receiver that rejects that one too would accept none.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import structlog

from decube.alerts.delivery import deliver
from decube.alerts.types import Message
from decube.kit.errors import DecubeError
from decube.kit.tasks import delay_cancellation
from decube.notifications.errors import may_be_about_content

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.alerts.ledgers import LocalLedger
    from decube.alerts.storage import AlertStorage
    from decube.alerts.types import Outbox, StoredReceiver
    from decube.config.sections.notifications import NotificationSettings
    from decube.kit.clock import Clock

_PAUSE_ROUNDS_MAX: Final = 30
_HEARTBEAT_ROUNDS: Final = 5.5
"""Every sixth round, also if one is early."""
_SHUTDOWN_S_MAX: Final = 3.0
_ERROR_LENGTH_MAX: Final = 300
_log = structlog.get_logger("decube.alerts")


@dataclass(slots=True)
class _Schedule:
    uid: str
    due_s: float = 0.0
    failures: int = 0
    rejected_id: str = ""


class AlertSender:
    """Sends the messages of one ledger. `round_s` is the time between two calls of `send`."""

    def __init__(
        self,
        kept: LocalLedger,
        storage: AlertStorage,
        settings: NotificationSettings,
        round_s: float,
        clock: Clock,
    ) -> None:
        self._kept = kept
        self._storage = storage
        self._settings = settings
        self._round_s = round_s
        self._clock = clock
        self._schedules: dict[str, _Schedule] = {}

    async def send(
        self, receivers: Iterable[StoredReceiver], may_send: Callable[[], bool], *, beats: bool
    ) -> None:
        """Serve all receivers at once. Heartbeats are only sent with `beats`."""
        receivers = [receiver for receiver in receivers if beats or receiver.type != "heartbeat"]
        known = {schedule.uid: schedule for schedule in self._schedules.values()}
        self._schedules = {
            receiver.name: known.get(receiver.uid) or _Schedule(receiver.uid)
            for receiver in receivers
        }
        serving = asyncio.gather(*(self._serve(receiver, may_send) for receiver in receivers))
        # A message that was sent but not deleted would be sent again after the restart.
        await delay_cancellation(serving, _SHUTDOWN_S_MAX)

    async def _serve(self, receiver: StoredReceiver, may_send: Callable[[], bool]) -> None:
        schedule, outbox = self._schedules[receiver.name], self._kept.ledger.outboxes[receiver.name]
        if self._clock.monotonic_s() < schedule.due_s:
            return
        if receiver.type == "heartbeat":
            schedule.due_s = self._clock.monotonic_s() + _HEARTBEAT_ROUNDS * self._round_s
            beat = Message(id="", created_at=self._clock.now(), alerts=())
            await self._try_delivery(receiver, outbox, beat)
            await self._kept.save()
        while outbox.messages and may_send():
            if not await self._try_delivery(receiver, outbox, outbox.messages[0]):
                rounds = min(2**schedule.failures, _PAUSE_ROUNDS_MAX)
                schedule.failures += rounds < _PAUSE_ROUNDS_MAX
                schedule.due_s = self._clock.monotonic_s() + rounds * self._round_s
                await self._kept.save()
                return
            _log.info("an alert was sent", receiver=receiver.name, id=outbox.messages.pop(0).id)
            schedule.failures = 0
            if not await self._kept.save():
                return

    async def _try_delivery(
        self, receiver: StoredReceiver, outbox: Outbox, message: Message
    ) -> bool:
        try:
            await self._deliver(receiver, message)
        except DecubeError as error:
            if not outbox.error:
                _log.warning("a receiver fails", receiver=receiver.name, error=error.message)
            outbox.error = error.message[:_ERROR_LENGTH_MAX]
        except Exception:  # noqa: BLE001 - the root of a task, which must not stop the other receivers
            _log.exception("cannot send an alert", receiver=receiver.name)
            outbox.error = "an internal error occurred; the leader's log has the details"
        else:
            outbox.error = ""
        return not outbox.error

    async def _deliver(self, receiver: StoredReceiver, message: Message) -> None:
        destination, now = await self._storage.decrypt(receiver), self._clock.now()
        schedule = self._schedules[receiver.name]
        try:
            await deliver(self._settings, destination, message, now)
        except DecubeError as error:
            if not message.alerts or not may_be_about_content(error):
                raise
            if schedule.rejected_id != message.id:
                schedule.rejected_id = message.id
                raise
            await deliver(self._settings, destination, message, now, has_details=False)
            _log.warning("an alert was sent without details", id=message.id, error=error.message)
