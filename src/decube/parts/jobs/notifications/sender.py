"""Sends the notifications of the outbox, on the leader.

After a failure, a receiver gets nothing until its pause is over, and then one notification as a
test. So it does not keep the workers from others. A notification is given up after a day, and after
its first failure if very many wait: so the outbox has a limit.
"""

from __future__ import annotations

import asyncio
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, Protocol
from urllib.parse import urlsplit

import structlog

from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import SystemClock
from decube.kit.errors import Corrupt, DecubeError, Denied, Invalid, NotFound
from decube.objects.cache import Cache
from decube.parts.jobs.notifications.errors import ReceiverRefuses
from decube.parts.jobs.runs.outbox import OUTBOX_KEYS, read_key, receivers_of
from decube.reconcile.leader import LeaderController
from decube.store.types import Delete, KeyRange, Txn

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.config.sections.notifications import NotificationSettings
    from decube.kit.clock import Clock
    from decube.objects.cache_entries import Entry
    from decube.parts.jobs.notifications.delivery import Delivery, SecretOf
    from decube.parts.jobs.runs.types import Run
    from decube.parts.jobs.types import Notification
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

GIVEN_UP_AFTER: Final = timedelta(days=1)
WAITING_MAX: Final = 10_000
PAUSES: Final = BackoffPolicy(initial_s=5.0, max_s=600.0)
_WORKERS: Final = 16
_PAUSES_MAX: Final = 1_000
_TRY_S: Final = 60.0
"""Longer than one try takes, also by mail."""

_SYSTEM_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.notifications")


class Sends(Protocol):
    """Sends one notification; see `Delivery`."""

    async def send(self, run: Run, receiver: Notification, message_id: str, now: datetime) -> None:
        """Return when the receiver has accepted the notification."""
        ...


class LazyDelivery:
    """Imports the libraries for mail and names only when there is something to send."""

    def __init__(self, settings: NotificationSettings, secret_of: SecretOf) -> None:
        self._settings = settings
        self._secret_of = secret_of
        self._delivery: Delivery | None = None

    async def send(self, run: Run, receiver: Notification, message_id: str, now: datetime) -> None:
        """Send one notification; see `Delivery.send`."""
        if self._delivery is None:
            self._delivery = await asyncio.to_thread(self._open)
        await self._delivery.send(run, receiver, message_id, now)

    def _open(self) -> Delivery:
        from decube.parts.jobs.notifications.delivery import delivery_of  # noqa: PLC0415 - see above

        return delivery_of(self._settings, self._secret_of)


class _Pause:
    """A receiver that failed lately. Nothing is sent to it before `until_s`."""

    def __init__(self, clock: Clock) -> None:
        self._backoff = Backoff(PAUSES, clock=clock)
        self._clock = clock
        self.until_s = 0.0

    def extend(self) -> float:
        """Count a failure and return the seconds until the next try."""
        delay_s = self._backoff.next_delay_s()
        self.until_s = self._clock.monotonic_s() + delay_s
        return delay_s


class NotificationSender:
    """Sends what is in the outbox. `read_run` returns a finished run."""

    def __init__(
        self,
        store: Store,
        read_run: Callable[[str], Awaitable[Run]],
        delivery: Sends,
        *,
        is_leader: Callable[[], bool],
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._store = store
        self._read_run = read_run
        self._delivery = delivery
        self._clock = clock
        self._pauses: dict[str, _Pause] = {}
        self._waiting = Cache(store, OUTBOX_KEYS, view=_view)
        self._controller = LeaderController(
            name="notifications",
            open_cache=self._open_cache,
            reconcile=self._reconcile,
            is_leader=is_leader,
            workers=_WORKERS,
            clock=clock,
        )

    async def run(self) -> None:
        """Run until cancelled."""
        await self._controller.run()

    def _open_cache(self) -> Cache[tuple[str, int]]:
        self._waiting = Cache(self._store, OUTBOX_KEYS, view=_view, clock=self._clock)
        return self._waiting

    async def _reconcile(self, entry: Entry[tuple[str, int]]) -> float | None:
        """Send one notification; return the seconds until the next try."""
        run_id, number = entry.view
        try:
            run = await self._read_run(run_id)
            receiver = receivers_of(run)[number]
        except (NotFound, IndexError):
            await self._remove(entry.row)  # the history is shorter than the outage
            return None
        facts = {"job": run.spec.job, "run": run_id, "type": receiver.type}
        place = _place(run, receiver)
        wait_s, reason = self._begin_try(place), "its receiver fails"
        if not wait_s:
            try:
                await self._delivery.send(run, receiver, f"{run_id}.{number}", self._clock.now())
            except (Invalid, Denied) as error:
                reason = error.message
            except ReceiverRefuses as error:
                self._pauses.pop(place, None)  # the host itself works
                wait_s, reason = error.retry_after_s, error.message
            except DecubeError as error:
                reason = error.message
                if place not in self._pauses:
                    _log.info("notifications wait for a receiver", reason=reason, **facts)
                wait_s = self._pause_of(place).extend()
            else:
                self._pauses.pop(place, None)
                reason = ""
        if wait_s and not self._is_given_up(run):
            return wait_s
        if reason:
            _log.warning("a notification is given up", reason=reason, **facts)
        await self._remove(entry.row)
        return None

    def _begin_try(self, place: str) -> float:
        """Return the seconds until something may be sent to a place, 0 if it may be now."""
        pause = self._pauses.get(place)
        if pause is None:
            return 0.0
        now_s = self._clock.monotonic_s()
        if pause.until_s > now_s:
            return pause.until_s - now_s
        pause.until_s = now_s + _TRY_S  # the others wait for the result of this one
        return 0.0

    def _pause_of(self, place: str) -> _Pause:
        if len(self._pauses) >= _PAUSES_MAX:
            now_s = self._clock.monotonic_s()
            self._pauses = {
                name: pause for name, pause in self._pauses.items() if pause.until_s > now_s
            }
        return self._pauses.setdefault(place, _Pause(self._clock))

    def _is_given_up(self, run: Run) -> bool:
        ended = datetime.fromisoformat(run.status.finished_at)
        return self._clock.now() - ended > GIVEN_UP_AFTER or len(self._waiting) > WAITING_MAX

    async def _remove(self, row: KeyValue) -> None:
        await self._store.txn(Txn(success=(Delete(KeyRange(row.key)),)))


def _place(run: Run, receiver: Notification) -> str:
    """Return what fails together: a host, or the mail server."""
    if receiver.secret:
        return f"{run.spec.job}/{receiver.secret}"
    return "mail" if receiver.type == "mail" else urlsplit(receiver.to).netloc


def _view(row: KeyValue) -> tuple[str, int]:
    try:
        return read_key(row.key)
    except ValueError as error:
        raise Corrupt(f"{row.key!r} is not the key of a notification") from error
