"""Lists alerts, and manages receivers and silences. It works on every server."""

from __future__ import annotations

import asyncio
import importlib
from datetime import timedelta
from typing import TYPE_CHECKING, Final

from msgspec import UNSET
from msgspec.structs import asdict

from decube.access.authorization.root_on_nodes import is_team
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
from decube.alerts.validation import (
    confine_receiver,
    confine_silence,
    validate_receiver,
    validate_silence,
)
from decube.kit.errors import DecubeError, Invalid, NotFound
from decube.kit.ids import RandomIds
from decube.model.names import quoted, validate_name, validate_namespace

if TYPE_CHECKING:
    from collections.abc import Mapping
    from datetime import datetime

    from decube.alerts.needs import AlertsNeeds
    from decube.alerts.storage import AlertStorage
    from decube.alerts.types import AlertOwner, Destination, ReceiverDraft, SilenceDraft
    from decube.kit.clock import Clock

RECEIVERS_MAX: Final = 16
SILENCES_MAX: Final = 100
TEAM_RECEIVERS_MAX: Final = 4
TEAM_SILENCES_MAX: Final = 20
_ORPHANED: Final = "its namespace was deleted, so it gets nothing"


class Alerts:
    """The behaviour of the API. Its methods raise `Invalid`, and the errors of the store.

    With an `owner`, they act only on what is that namespace's, within limits of its own.
    """

    def __init__(self, needs: AlertsNeeds, storage: AlertStorage, clock: Clock) -> None:
        self.has_new_receiver = asyncio.Event()
        self._needs = needs
        self._storage = storage
        self._clock = clock

    async def find_owner(self, namespace: str) -> AlertOwner:
        """Return a namespace as an owner. Raises `NotFound`."""
        if (owner := await self._storage.read_owner(validate_namespace(namespace))) is None:
            raise NotFound(f"the namespace {quoted(namespace)} does not exist")
        return owner

    async def list_alerts(self, owner: AlertOwner | None = None) -> AlertList:
        """Return the alerts: errors, then warnings, then resolved ones, the newest first."""
        rows, now = await self._storage.read(), self._clock.now()
        tracked = rows.ledger.alerts.values() if rows.ledger and rows.receivers else ()
        visible = (owner.view_of(seen.alert) if owner else seen.alert for seen in tracked)
        alerts = [
            ListedAlert(**asdict(alert), silenced_by=rows.silence_of(alert.problem, now))
            for alert in filter(None, visible)
        ]
        alerts.sort(
            key=lambda alert: (bool(alert.resolved_at), alert.severity, now - alert.fired_at)
        )
        receivers = sum(not owner or row.owner in (owner, UNSET) for row in rows.receivers.values())
        return AlertList(alerts=alerts, receivers=receivers)

    async def list_receivers(self, owner: AlertOwner | None = None) -> list[ListedReceiver]:
        """Return the receivers with the state of their deliveries."""
        rows = await self._storage.read()
        outboxes = rows.ledger.outboxes if rows.ledger else {}
        listed = [
            _view_of(receiver, outboxes.get(name))
            for name, receiver in rows.receivers.items()
            if owner in (None, receiver.owner)
        ]
        orphans = () if owner else rows.orphans.values()
        return listed + [_view_of(row, Outbox(error=_ORPHANED)) for row in orphans]

    async def set_receiver(
        self, name: str, draft: ReceiverDraft, owner: AlertOwner | None = None, *, test: bool
    ) -> ListedReceiver:
        """Create or replace a receiver. With `test`, only if it accepts a test message."""
        name = _row_name(name, owner)
        validate_name(name.partition(":")[2] if owner else name)
        if owner:
            draft = confine_receiver(draft, owner.namespace)
        destination, target = validate_receiver(draft)
        rows = await self._storage.read()
        limit = TEAM_RECEIVERS_MAX if owner else RECEIVERS_MAX
        if name not in rows.receivers and _count_owned(rows.receivers, owner) >= limit:
            raise Invalid(f"there are {limit} receivers already: remove one", field="name")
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
            owner=owner or UNSET,
            team=await self._find_only_team(draft.namespaces) or UNSET,
        )
        # The reports from an earlier time with receivers can be of servers that have left since.
        stale = () if rows.receivers else (SERVERS.discarding_all(),)
        await self._storage.write(RECEIVERS.row(name).overwriting(receiver), *stale)
        self.has_new_receiver.set()
        return _view_of(receiver, None)

    async def test_receiver(self, name: str, owner: AlertOwner | None = None) -> ListedReceiver:
        """Send a test message. Raises `NotFound`, and `Invalid` if it is not accepted."""
        name, rows = _row_name(name, owner), await self._storage.read()
        if name in rows.unreadable:
            raise Invalid(f"the receiver {quoted(name)} is damaged: add it again", field="name")
        if (receiver := rows.receivers.get(name)) is None:
            raise NotFound(f"the receiver {quoted(name)} does not exist")
        await self._send_test(name, await self._storage.decrypt(receiver))
        return _view_of(receiver, None)

    async def delete_receiver(self, name: str, owner: AlertOwner | None = None) -> bool:
        """Delete a receiver, and return whether it existed."""
        return await RECEIVERS.row(_row_name(name, owner)).discard(self._storage.store)

    async def list_silences(self, owner: AlertOwner | None = None) -> list[Silence]:
        """Return the silences that have not ended, the one that ends first at the start."""
        silences, now = (await self._storage.read()).silences.values(), self._clock.now()
        visible = (silence for silence in silences if owner in (None, silence.owner))
        return sorted((silence for silence in visible if silence.ends_at > now), key=_end_of)

    async def create_silence(
        self, draft: SilenceDraft, user: str, owner: AlertOwner | None = None
    ) -> Silence:
        """Create a silence, and delete those that have ended."""
        if owner:
            draft = confine_silence(draft, owner.namespace)
        validate_silence(draft)
        silences, now = (await self._storage.read()).silences, self._clock.now()
        ended = [name for name, silence in silences.items() if silence.ends_at <= now]
        active = {name: silence for name, silence in silences.items() if silence.ends_at > now}
        limit = TEAM_SILENCES_MAX if owner else SILENCES_MAX
        if _count_owned(active, owner) >= limit:
            raise Invalid(f"there are {limit} silences already: remove one", field="match")
        silence = Silence(
            id=RandomIds().uid()[:8],
            match=draft.match,
            ends_at=now.replace(microsecond=0) + timedelta(seconds=draft.duration_seconds),
            comment=draft.comment,
            user=user,
            owner=owner or UNSET,
        )
        await self._storage.write(
            SILENCES.row(silence.id).overwriting(silence),
            *(SILENCES.row(name).discarding() for name in ended[:SILENCES_MAX]),
        )
        return silence

    async def delete_silence(self, silence_id: str, owner: AlertOwner | None = None) -> bool:
        """End a silence, and return whether it existed."""
        if owner and all(silence.id != silence_id for silence in await self.list_silences(owner)):
            return False
        return await SILENCES.row(silence_id).discard(self._storage.store)

    async def forget_server(self, name: str) -> bool:
        """Stop expecting reports of a server; return whether it had one."""
        if await ALIVE.row(name).exists(self._storage.store):
            raise Invalid(f"the server {quoted(name)} still reports: stop it first", field="name")
        return await SERVERS.row(name).discard(self._storage.store)

    async def _find_only_team(self, namespaces: tuple[str, ...]) -> AlertOwner | None:
        if len(namespaces) != 1 or not await is_team(self._storage.store, namespaces[0]):
            return None
        return await self._storage.read_owner(namespaces[0])

    async def _send_test(self, name: str, destination: Destination) -> None:
        await asyncio.to_thread(importlib.import_module, "decube.alerts.delivery")
        from decube.alerts.delivery import deliver  # noqa: PLC0415 - preloaded

        now = self._clock.now()
        message = Message(id=RandomIds().uid(), created_at=now, alerts=())
        try:
            await deliver(self._needs.settings.notifications, destination, message, now)
        except DecubeError as error:
            # Not `Unavailable`, after which a client would ask the next server.
            hint = error.details.get("hint", "see `decube manual alerts#receivers`")
            failure = f"the test message to {name} failed: {error.message}"
            raise Invalid(failure, field="destination", hint=hint) from error


def _row_name(name: str, owner: AlertOwner | None) -> str:
    return f"{owner.namespace}:{name.removeprefix(f'{owner.namespace}:')}" if owner else name


def _count_owned(rows: Mapping[str, StoredReceiver | Silence], owner: AlertOwner | None) -> int:
    return sum(row.owner == (owner or UNSET) for row in rows.values())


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
