"""Lists alerts, and manages receivers and silences. It works on every server."""

from __future__ import annotations

import asyncio
import importlib
from datetime import timedelta
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import asdict

from decube.alerts.storage import ALIVE, RECEIVERS, SERVERS, SILENCES
from decube.alerts.types import (
    AlertList,
    ListedAlert,
    ListedReceiver,
    Message,
    Outbox,
    Silence,
    StoredReceiver,
)
from decube.alerts.validation import validate_receiver, validate_silence
from decube.kit.errors import DecubeError, Invalid, NotFound
from decube.kit.ids import RandomIds
from decube.model.names import quoted, validate_name
from decube.store.types import Compare, CompareOperator, CompareTarget, Delete, KeyRange, Put

if TYPE_CHECKING:
    from datetime import datetime

    from decube.alerts.needs import AlertsNeeds
    from decube.alerts.storage import AlertStorage
    from decube.alerts.types import Destination, ReceiverDraft, SilenceDraft
    from decube.kit.clock import Clock

RECEIVERS_MAX: Final = 16
SILENCES_MAX: Final = 100


class Alerts:
    """The behaviour of the API. Its methods raise `Invalid`, and the errors of the store."""

    def __init__(self, needs: AlertsNeeds, storage: AlertStorage, clock: Clock) -> None:
        self.has_new_receiver = asyncio.Event()
        self._needs = needs
        self._storage = storage
        self._clock = clock

    async def list_alerts(self) -> AlertList:
        """Return the alerts: errors, then warnings, then resolved ones, the newest first."""
        rows, now = await self._storage.read(), self._clock.now()
        tracked = rows.ledger.alerts.values() if rows.ledger and rows.receivers else ()
        alerts = [
            ListedAlert(**asdict(seen.alert), silenced_by=rows.silence_of(seen.alert.problem, now))
            for seen in tracked
        ]
        alerts.sort(
            key=lambda alert: (bool(alert.resolved_at), alert.severity, now - alert.fired_at)
        )
        return AlertList(alerts=alerts, receivers=len(rows.receivers))

    async def list_receivers(self) -> list[ListedReceiver]:
        """Return the receivers with the state of their deliveries."""
        rows = await self._storage.read()
        outboxes = rows.ledger.outboxes if rows.ledger else {}
        return [_view_of(receiver, outboxes.get(name)) for name, receiver in rows.receivers.items()]

    async def set_receiver(self, name: str, draft: ReceiverDraft, *, test: bool) -> ListedReceiver:
        """Create or replace a receiver. With `test`, only if it accepts a test message."""
        validate_name(name)
        destination, target = validate_receiver(draft)
        rows = await self._storage.read()
        if name not in rows.receivers and len(rows.receivers) >= RECEIVERS_MAX:
            raise Invalid(f"there are {RECEIVERS_MAX} receivers already: remove one", field="name")
        if test:
            await self._send_test(name, destination)
        receiver = StoredReceiver(
            name=name,
            type=destination.type,
            target=target,
            severity=draft.severity,
            namespaces=draft.namespaces,
            uid=RandomIds().uid(),
            encrypted=await self._storage.encrypt(name, destination),
        )
        # The reports from an earlier time with receivers can be of servers that have left since.
        stale = () if rows.receivers else (Delete(KeyRange.prefix(SERVERS)),)
        await self._storage.write(
            Put(RECEIVERS + name.encode(), msgspec.json.encode(receiver)), *stale
        )
        self.has_new_receiver.set()
        return _view_of(receiver, None)

    async def test_receiver(self, name: str) -> ListedReceiver:
        """Send a test message. Raises `NotFound`, and `Invalid` if it is not accepted."""
        rows = await self._storage.read()
        if name in rows.unreadable:
            raise Invalid(f"the receiver {quoted(name)} is damaged: add it again", field="name")
        if (receiver := rows.receivers.get(name)) is None:
            raise NotFound(f"the receiver {quoted(name)} does not exist")
        await self._send_test(name, await self._storage.decrypt(receiver))
        return _view_of(receiver, None)

    async def delete_receiver(self, name: str) -> bool:
        """Delete a receiver, and return whether it existed."""
        return await self._delete(RECEIVERS + name.encode())

    async def list_silences(self) -> list[Silence]:
        """Return the silences that have not ended, the one that ends first at the start."""
        silences, now = (await self._storage.read()).silences.values(), self._clock.now()
        return sorted((silence for silence in silences if silence.ends_at > now), key=_end_of)

    async def create_silence(self, draft: SilenceDraft, user: str) -> Silence:
        """Create a silence, and delete those that have ended."""
        validate_silence(draft)
        silences, now = (await self._storage.read()).silences, self._clock.now()
        ended = [name for name, silence in silences.items() if silence.ends_at <= now]
        if len(silences) - len(ended) >= SILENCES_MAX:
            raise Invalid(f"there are {SILENCES_MAX} silences already: remove one", field="match")
        silence = Silence(
            id=RandomIds().uid()[:8],
            match=draft.match,
            ends_at=now.replace(microsecond=0) + timedelta(seconds=draft.duration_seconds),
            comment=draft.comment,
            user=user,
        )
        await self._storage.write(
            Put(SILENCES + silence.id.encode(), msgspec.json.encode(silence)),
            *(Delete(KeyRange(SILENCES + name.encode())) for name in ended[:SILENCES_MAX]),
        )
        return silence

    async def delete_silence(self, silence_id: str) -> bool:
        """End a silence, and return whether it existed."""
        return await self._delete(SILENCES + silence_id.encode())

    async def forget_server(self, name: str) -> bool:
        """Stop expecting reports of a server; return whether it had one."""
        if ALIVE + name.encode() in (await self._storage.read()).revisions:
            raise Invalid(f"the server {quoted(name)} still reports: stop it first", field="name")
        return await self._delete(SERVERS + name.encode())

    async def _delete(self, key: bytes) -> bool:
        exists = Compare(KeyRange(key), CompareTarget.VERSION, CompareOperator.GREATER, 0)
        return bool(await self._storage.write(Delete(KeyRange(key)), compares=(exists,)))

    async def _send_test(self, name: str, destination: Destination) -> None:
        await asyncio.to_thread(importlib.import_module, "decube.alerts.delivery")
        from decube.alerts.delivery import deliver  # noqa: PLC0415 - preloaded

        now = self._clock.now()
        message = Message(id=RandomIds().uid(), created_at=now, alerts=())
        try:
            await deliver(self._needs.settings.merged_notifications(), destination, message, now)
        except DecubeError as error:
            # Not `Unavailable`, after which a client would ask the next server.
            hint = error.details.get("hint", "see `decube manual alerts#receivers`")
            failure = f"the test message to {name} failed: {error.message}"
            raise Invalid(failure, field="destination", hint=hint) from error


def _end_of(silence: Silence) -> datetime:
    return silence.ends_at


def _view_of(receiver: StoredReceiver, outbox: Outbox | None) -> ListedReceiver:
    return ListedReceiver(
        name=receiver.name,
        type=receiver.type,
        target=receiver.target,
        severity=receiver.severity,
        namespaces=receiver.namespaces,
        error=outbox.error if outbox else "",
        waiting=len(outbox.messages) if outbox else 0,
    )
