"""The leader's controller that sends the notifications in the outbox.

After a failure, a destination gets nothing until its backoff has passed, and then a single probe,
so it cannot occupy all workers. A notification is dropped after a day, or after its first failure
if the outbox is very large, which bounds the outbox. Failures are stored for the list of problems.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol
from urllib.parse import urlsplit

import structlog

from decube.jobs.notifications.events import awaited_approval, event_time
from decube.jobs.notifications.failures import DeliveryFailure, failure_row
from decube.jobs.runs.outbox import OUTBOX_KEYS, loss_id, parse_outbox_key, receivers_of
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Corrupt, DecubeError, Denied, Invalid, NotFound
from decube.notifications.errors import ReceiverUnavailable
from decube.objects.cache import Cache
from decube.reconcile.leader import LeaderController
from decube.store.row_format import RAW
from decube.store.table import Table, TableRow, TableWrite, commit

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.config.sections.notifications import NotificationSettings
    from decube.jobs.notifications.delivery import NotificationDelivery, SecretOf
    from decube.jobs.notifications.events import AwaitedApproval
    from decube.jobs.runs.outbox import OutboxItem
    from decube.jobs.runs.types import Run
    from decube.jobs.types import Notification
    from decube.objects.cache_storage import Entry
    from decube.store.protocol import Store
    from decube.store.types import KeyValue

GIVE_UP_AFTER: Final = timedelta(days=1)
LOSS_DELAY: Final = timedelta(minutes=5)
"""Each restart of an executor makes its kept runs LOST for a moment, which is no news."""
OUTBOX_SIZE_MAX: Final = 10_000
DESTINATION_BACKOFF: Final = BackoffPolicy(initial_s=5.0, max_s=600.0)
_OUTBOX: Final = Table(OUTBOX_KEYS.key, RAW, "notifications")
_WORKERS: Final = 16
_BACKOFFS_MAX: Final = 1_000
_REASON_LENGTH_MAX: Final = 500
_PROBE_S: Final = 60.0
"""Longer than any delivery attempt takes, including mail."""

_SYSTEM_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.notifications")


class Deliverer(Protocol):
    """Sends one notification; implemented by `NotificationDelivery`."""

    async def send(
        self,
        run: Run,
        receiver: Notification,
        message_id: str,
        now: datetime,
        awaited: AwaitedApproval | None = None,
    ) -> None:
        """Send a notification, and return once the receiver has accepted it."""
        ...


class LazyDelivery:
    """Creates the real delivery on first use, because its mail and DNS libraries import slowly."""

    def __init__(self, settings: NotificationSettings, secret_of: SecretOf) -> None:
        self._settings = settings
        self._secret_of = secret_of
        self._delivery: NotificationDelivery | None = None

    async def send(
        self,
        run: Run,
        receiver: Notification,
        message_id: str,
        now: datetime,
        awaited: AwaitedApproval | None = None,
    ) -> None:
        """Send one notification; see `NotificationDelivery.send`."""
        if self._delivery is None:
            self._delivery = await asyncio.to_thread(self._create_delivery)
        await self._delivery.send(run, receiver, message_id, now, awaited)

    def _create_delivery(self) -> NotificationDelivery:
        from decube.jobs.notifications.delivery import delivery_of  # noqa: PLC0415

        return delivery_of(self._settings, self._secret_of)


class _DestinationBackoff:
    """The backoff of a failing destination: nothing is sent to it before `until_s`."""

    def __init__(self, clock: Clock, error: DecubeError) -> None:
        self._backoff = Backoff(DESTINATION_BACKOFF, clock=clock)
        self._clock = clock
        self.until_s = 0.0
        self.error = error

    def extend(self, error: DecubeError) -> float:
        """Record a failure, and return the seconds until the next attempt."""
        self.error = error
        delay_s = self._backoff.next_delay_s()
        self.until_s = self._clock.monotonic_s() + delay_s
        return delay_s


class _ReportedFailure(NamedTuple):
    """A stored failure: its key, its destination, and the recoveries of its receiver until then."""

    key: bytes
    destination: str
    recoveries: int


class NotificationSender:
    """The controller that sends the queued notifications of runs, and deletes them."""

    def __init__(
        self,
        store: Store,
        read_run: Callable[[str], Awaitable[Run]],
        delivery: Deliverer,
        *,
        is_leader: Callable[[], bool],
        clock: Clock = _SYSTEM_CLOCK,
    ) -> None:
        self._store = store
        self._read_run = read_run
        self._delivery = delivery
        self._clock = clock
        self._backoffs: dict[str, _DestinationBackoff] = {}
        self._reported: dict[bytes, _ReportedFailure] = {}
        """The failures of the notifications that wait, by outbox key."""
        self._recoveries: dict[bytes, int] = {}
        """How often each failure key was deleted. Until it is again, retries write nothing."""
        self._logged: dict[str, str] = {}
        """For each destination, the logged reason why its notifications wait."""
        self._is_leader = is_leader
        self.dropped = 0
        """The number of notifications that this server has given up."""
        self._outbox = Cache(store, OUTBOX_KEYS, view=_decode_outbox_key)
        self._controller = LeaderController(
            name="notifications",
            open_cache=self._create_outbox_cache,
            reconcile=self._reconcile,
            is_leader=is_leader,
            workers=_WORKERS,
            clock=clock,
        )

    @property
    def pending(self) -> int:
        """The number of notifications in the outbox; 0 unless this server is the leader.

        That of a loss counts only after a failure, because it first waits on purpose.
        """
        entries = self._outbox.entries() if self._is_leader() else ()
        return sum(not entry.view.is_loss or entry.row.key in self._reported for entry in entries)

    async def run(self) -> None:
        """Send notifications while this server is the leader, until cancelled."""
        await self._controller.run()

    def _create_outbox_cache(self) -> Cache[OutboxItem]:
        self._reported.clear()
        self._recoveries.clear()
        self._logged.clear()
        self._outbox = Cache(self._store, OUTBOX_KEYS, view=_decode_outbox_key, clock=self._clock)
        return self._outbox

    async def _reconcile(self, entry: Entry[OutboxItem]) -> float | None:
        """Send one notification, and return the seconds until its retry, or None if it is done."""
        run_id, index, step = entry.view
        try:
            run = await self._read_run(run_id)
            receiver = receivers_of(run)[index]
        except NotFound, IndexError:
            await self._delete_notification(entry.row)  # the run has expired from the history
            return None
        awaited = awaited_approval(run, step) if step else None
        if step and step == loss_id(run):
            wait_s = (event_time(run, None) + LOSS_DELAY - self._clock.now()).total_seconds()
            if wait_s > 0:
                return wait_s
        elif step and awaited is None:
            await self._delete_notification(entry.row)  # the approval or the loss is over
            return None
        return await self._send(entry, run, receiver, awaited)

    async def _send(
        self,
        entry: Entry[OutboxItem],
        run: Run,
        receiver: Notification,
        awaited: AwaitedApproval | None,
    ) -> float | None:
        """Try to deliver a notification, and delete it unless it is to be retried."""
        failed = failure_row(run.spec.job, entry.view.receiver)
        key = failed.key
        destination = _destination_of(run, receiver)
        # Receivers drop a message whose id they know.
        renewal = f".{awaited.renewals}" if awaited and awaited.renewals else ""
        send = partial(self._delivery.send, run, receiver, entry.view.id + renewal, awaited=awaited)
        error, wait_s = await self._deliver_with_backoff(destination, send)
        if error is None:
            self._logged.pop(destination, None)
            await self._delete_notification(entry.row, failed.discarding())
            # The callback URLs of a job share a key, so those that still fail must store it again.
            if key in self._recoveries:
                self._recoveries[key] += 1
            return None
        failure = DeliveryFailure(
            job=run.spec.job,
            run=run.metadata.name,
            type=receiver.type,
            reason=_redacted_reason(error, receiver),
            is_retried=wait_s > 0 and not self._should_give_up(event_time(run, awaited)),
            failed_at=self._clock.now(),
        )
        log = _log.bind(job=failure.job, run=failure.run, type=failure.type, reason=error.message)
        if not failure.is_retried:
            self.dropped += 1
            log.warning("a notification is given up")
            await self._store_failure(failed, failure)
            await self._delete_notification(entry.row)
            return None
        reported = _ReportedFailure(key, destination, self._recoveries.setdefault(key, 0))
        if self._reported.get(entry.row.key) != reported:
            self._reported[entry.row.key] = reported
            if self._logged.get(destination) != error.message:
                self._logged[destination] = error.message
                log.info("a notification waits for its receiver")
            await self._store_failure(failed, failure)
        return wait_s

    async def _deliver_with_backoff(
        self, destination: str, send: Callable[[datetime], Awaitable[None]]
    ) -> tuple[DecubeError | None, float]:
        """Return why a delivery fails, if it does, and the seconds until its retry: 0 for never."""
        if wait_s := self._remaining_backoff_s(destination):
            return self._backoffs[destination].error, wait_s
        try:
            await send(self._clock.now())
        except (Invalid, Denied) as error:
            return error, 0.0
        except ReceiverUnavailable as error:
            self._backoffs.pop(destination, None)  # the host itself works
            return error, error.retry_after_s
        except DecubeError as error:
            return error, self._extend_backoff(destination, error)
        self._backoffs.pop(destination, None)
        return None, 0.0

    def _remaining_backoff_s(self, destination: str) -> float:
        """Return the remaining backoff of a destination, or 0 if the caller may send now."""
        backoff = self._backoffs.get(destination)
        if backoff is None:
            return 0.0
        now_s = self._clock.monotonic_s()
        if backoff.until_s > now_s:
            return backoff.until_s - now_s
        backoff.until_s = now_s + _PROBE_S  # the others wait for this probe
        return 0.0

    def _extend_backoff(self, destination: str, error: DecubeError) -> float:
        if len(self._backoffs) >= _BACKOFFS_MAX:
            now_s = self._clock.monotonic_s()
            self._backoffs = {
                name: backoff for name, backoff in self._backoffs.items() if backoff.until_s > now_s
            }
        backoff = self._backoffs.setdefault(destination, _DestinationBackoff(self._clock, error))
        return backoff.extend(error)

    def _should_give_up(self, queued_at: datetime) -> bool:
        return self._clock.now() - queued_at > GIVE_UP_AFTER or len(self._outbox) > OUTBOX_SIZE_MAX

    async def _store_failure(
        self, row: TableRow[DeliveryFailure], failure: DeliveryFailure
    ) -> None:
        with suppress(DecubeError):  # a full store rejects this, but its outbox must still drain
            await row.overwrite(self._store, failure)

    async def _delete_notification(self, row: KeyValue, *also: TableWrite) -> None:
        await commit(self._store, _OUTBOX.row_at(row.key).discarding(), *also)
        self._reported.pop(row.key, None)
        # Only when most are unused, so that a large outbox drains in linear time.
        if max(len(self._recoveries), len(self._logged)) > 2 * len(self._reported):
            self._forget_past_failures()

    def _forget_past_failures(self) -> None:
        """Keep only the state of receivers for which a notification waits."""
        waiting = self._reported.values()
        self._recoveries = {failure.key: self._recoveries[failure.key] for failure in waiting}
        destinations = self._logged.keys() & {failure.destination for failure in waiting}
        self._logged = {destination: self._logged[destination] for destination in destinations}


def _redacted_reason(error: DecubeError, receiver: Notification) -> str:
    """Return a failure's reason for all who may list runs. Errors can name a secret URL's host."""
    if not receiver.secret:
        return error.message[:_REASON_LENGTH_MAX]
    status = error.details.get("status")
    outcome = f"responded with status {status}" if status else "fails; the leader's log says why"
    return f"the URL in the secret {receiver.secret} {outcome}"


def _destination_of(run: Run, receiver: Notification) -> str:
    """Return the key that backoff applies to: a webhook's host or secret, or the mail server."""
    if receiver.secret:
        return f"{run.spec.job}/{receiver.secret}"
    return "mail" if receiver.type == "mail" else urlsplit(receiver.to).netloc


def _decode_outbox_key(row: KeyValue) -> OutboxItem:
    try:
        return parse_outbox_key(row.key)
    except ValueError as error:
        raise Corrupt(f"{row.key!r} is not the key of a notification") from error
