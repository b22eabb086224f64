"""The rows of alerts, which are few and read together.

    /decube/alerts/receivers/NAME   a `StoredReceiver`
    /decube/alerts/silences/ID      a `Silence`
    /decube/alerts/servers/NAME     a `ServerReport`; it stays when its server dies
    /decube/alerts/alive/NAME       empty, with a lease of that server or of its retirement
    /decube/alerts/ledger           the `Ledger`, compressed

All writes are small, and allowed in a full embedded store.
"""

from __future__ import annotations

import zlib
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import msgspec

from decube.alerts.types import (
    AlertOwner,
    Destination,
    Ledger,
    ServerReport,
    Silence,
    StoredReceiver,
    Time,
)
from decube.kit.crypto.encryption import UnknownSecret
from decube.model.reserved_keys import NAMESPACES_PREFIX
from decube.store.row_format import RAW, RowFormat
from decube.store.table import StoredRow, Table, TableWrite, commit
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.keyring.service import Keyring
    from decube.model.problems import Problem
    from decube.store.protocol import Store

PREFIX: Final = b"/decube/alerts/"
_FIELD: Final = "alert receiver"
_LEDGER_BYTES_MAX: Final = 32 << 20
_DISMISSAL_S: Final = 60
_LONG_AGO: Final = datetime.fromtimestamp(0, UTC)


def encode_ledger(ledger: Ledger) -> bytes:
    """Compress a ledger, whose outboxes repeat each other."""
    return zlib.compress(msgspec.json.encode(ledger))


def decode_ledger(content: bytes) -> Ledger | None:
    """Return the ledger at the start of some bytes, or None if it is damaged."""
    with suppress(ValueError, RecursionError):
        return _parse_ledger(content)
    return None


def _parse_ledger(content: bytes) -> Ledger:
    stream = zlib.decompressobj()
    try:
        plain = stream.decompress(content, _LEDGER_BYTES_MAX)
    except zlib.error as error:
        raise ValueError(str(error)) from error
    if not stream.eof:
        raise ValueError("it is truncated or too large")
    return msgspec.json.decode(plain, type=Ledger)


RECEIVERS: Final = Table(PREFIX + b"receivers/", StoredReceiver, "alerts", beyond_quota=True)
SILENCES: Final = Table(PREFIX + b"silences/", Silence, "alerts", beyond_quota=True)
SERVERS: Final = Table(PREFIX + b"servers/", ServerReport, "alerts", beyond_quota=True)
ALIVE: Final = Table(PREFIX + b"alive/", RAW, "alerts", beyond_quota=True)
LEDGER: Final = Table(
    PREFIX + b"ledger", RowFormat(encode_ledger, _parse_ledger), "alerts", beyond_quota=True
).row()


class _Metadata(msgspec.Struct, rename="camel"):
    uid: str
    creation_timestamp: Time


class _Namespace(msgspec.Struct):
    metadata: _Metadata


@dataclass(slots=True)
class Rows:
    """The rows at one revision, by name. `unreadable` names the damaged receivers.

    A damaged report is None: its server is still expected, and writes it again if it runs.
    The leader replaces a damaged ledger by the one in its file. What a deleted namespace has left
    has no effect: its receivers are `orphans`, and its silences have ended.
    """

    receivers: dict[str, StoredReceiver] = field(default_factory=dict)
    orphans: dict[str, StoredReceiver] = field(default_factory=dict)
    unreadable: list[str] = field(default_factory=list)
    silences: dict[str, Silence] = field(default_factory=dict)
    reports: dict[str, ServerReport | None] = field(default_factory=dict)
    alive: dict[str, StoredRow[bytes]] = field(default_factory=dict)
    ledger: Ledger | None = None
    ledger_revision: int = 0

    def silence_of(self, problem: Problem, now: datetime) -> str:
        """Return the id of a silence that matches a root cause, or ""."""
        active = (silence for silence in self.silences.values() if silence.ends_at > now)
        return next((silence.id for silence in active if silence.match.matches(problem)), "")


class AlertStorage:
    """Reads and writes the rows, and encrypts destinations. Raises the errors of the store."""

    def __init__(self, store: Store, keyring: Keyring) -> None:
        self.store = store
        self._keyring = keyring

    async def read(self, *, serializable: bool = False) -> Rows:
        """Return all rows."""
        request = RangeRequest(range=KeyRange.prefix(PREFIX), serializable=serializable)
        found = (await self.store.range(request)).kvs
        receivers, reports = RECEIVERS.decode_all(found), SERVERS.decode_all(found)
        usable = {name: one for name, one in receivers.readable.items() if one.name == name}
        silences = SILENCES.decode_all(found).readable
        bound = {name: row.owner or row.team for name, row in usable.items()}
        named = (*bound.values(), *(silence.owner for silence in silences.values()))
        owners = {owner for owner in named if owner}
        gone = {
            owner
            for owner in owners
            if owner != await self.read_owner(owner.namespace, serializable=serializable)
        }
        return Rows(
            receivers={name: row for name, row in usable.items() if bound[name] not in gone},
            orphans={name: row for name, row in usable.items() if bound[name] in gone},
            unreadable=sorted(receivers.names - usable.keys()),
            silences={
                name: msgspec.structs.replace(row, ends_at=_LONG_AGO) if row.owner in gone else row
                for name, row in silences.items()
            },
            reports={**dict.fromkeys(reports.damaged), **reports.readable},
            alive=ALIVE.decode_all(found).rows,
            ledger=LEDGER.table.decode_all(found).readable.get(""),
            ledger_revision=next((row.mod_revision for row in found if row.key == LEDGER.key), 0),
        )

    async def read_owner(self, namespace: str, *, serializable: bool = False) -> AlertOwner | None:
        """Return a Namespace as an owner; None if it is missing or damaged."""
        key = KeyRange(NAMESPACES_PREFIX + namespace.encode())
        for row in (await self.store.range(RangeRequest(range=key, serializable=serializable))).kvs:
            with suppress(ValueError):
                metadata = msgspec.json.decode(row.value, type=_Namespace).metadata
                return AlertOwner(namespace, metadata.uid, metadata.creation_timestamp)
        return None

    async def write(self, *writes: TableWrite) -> int:
        """Return the revision of the write, or 0 if a row has changed."""
        return await commit(self.store, *writes)

    async def encrypt(self, name: str, destination: Destination) -> str:
        """Encrypt the destination of a receiver, with a key that is in the keyring."""
        await self._keyring.ensure_jobs_key()
        return self._keyring.jobs.encrypt(msgspec.json.encode(destination), _FIELD, name.encode())

    async def decrypt(self, receiver: StoredReceiver) -> Destination:
        """Return the destination of a receiver. Raises `UnknownSecret` and `UnreadableValue`."""
        arguments = (receiver.encrypted, _FIELD, receiver.name.encode())
        try:
            plain = self._keyring.jobs.decrypt(*arguments)
        except UnknownSecret:  # Another server has just created the key.
            await self._keyring.refresh()
            plain = self._keyring.jobs.decrypt(*arguments)
        return msgspec.json.decode(plain, type=Destination)

    async def reencrypt(self, rows: Rows) -> None:
        """Rewrite the receivers that an earlier key has encrypted."""
        for name, receiver in (rows.receivers | rows.orphans).items():
            if not self._keyring.jobs.is_current(receiver.encrypted):
                row = RECEIVERS.row(name)
                if (stored := await row.read(self.store)) and stored.value == receiver:
                    encrypted = await self.encrypt(name, await self.decrypt(receiver))
                    renewed = msgspec.structs.replace(receiver, encrypted=encrypted)
                    await self.write(row.updating(stored, renewed))


async def dismiss_server(store: Store, name: str) -> None:
    """Delete a retired server's report, which would count as a lost server. Raises `DecubeError`.

    A server that runs reaches the store for some more seconds, and would report again. So another
    lease holds its name for a while.
    """
    report = SERVERS.row(name)
    if await report.exists(store):
        lease = await store.lease_grant(_DISMISSAL_S)
        await commit(store, report.discarding(), ALIVE.row(name).overwriting(b"", lease=lease.id))
