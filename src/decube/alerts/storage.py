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
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from decube.alerts.types import Destination, Ledger, ServerReport, Silence, StoredReceiver
from decube.kit.crypto.encryption import UnknownSecret
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn, has_revision

if TYPE_CHECKING:
    from datetime import datetime

    from decube.keyring.service import Keyring
    from decube.model.problems import Problem
    from decube.store.protocol import Store
    from decube.store.types import Compare, KeyValue, Operation

PREFIX: Final = b"/decube/alerts/"
RECEIVERS: Final = PREFIX + b"receivers/"
SILENCES: Final = PREFIX + b"silences/"
SERVERS: Final = PREFIX + b"servers/"
ALIVE: Final = PREFIX + b"alive/"
LEDGER_KEY: Final = PREFIX + b"ledger"
_FIELD: Final = "alert receiver"
_LEDGER_BYTES_MAX: Final = 32 << 20
_DISMISSAL_S: Final = 60
T = TypeVar("T")


@dataclass(slots=True)
class Rows:
    """The rows at one revision, by name. `unreadable` names the damaged receivers."""

    receivers: dict[str, StoredReceiver] = field(default_factory=dict)
    unreadable: list[str] = field(default_factory=list)
    silences: dict[str, Silence] = field(default_factory=dict)
    reports: dict[str, ServerReport] = field(default_factory=dict)
    leases: dict[str, int] = field(default_factory=dict)
    ledger: Ledger | None = None
    revisions: dict[bytes, int] = field(default_factory=dict)

    def silence_of(self, problem: Problem, now: datetime) -> str:
        """Return the id of a silence that matches a root cause, or ""."""
        active = (silence for silence in self.silences.values() if silence.ends_at > now)
        return next((silence.id for silence in active if silence.match.matches(problem)), "")

    def add(self, row: KeyValue) -> None:
        """Decode a row. A damaged one fails alone."""
        self.revisions[row.key] = row.mod_revision
        name = row.key.removeprefix(PREFIX).partition(b"/")[2].decode(errors="replace")
        if row.key == LEDGER_KEY:
            self.ledger = decode_ledger(row.value)
        elif row.key.startswith(ALIVE):
            self.leases[name] = row.lease
        elif row.key.startswith(SERVERS) and (report := _decode(row.value, ServerReport)):
            self.reports[name] = report
        elif row.key.startswith(SILENCES) and (silence := _decode(row.value, Silence)):
            self.silences[name] = silence
        elif row.key.startswith(RECEIVERS):
            if (receiver := _decode(row.value, StoredReceiver)) and receiver.name == name:
                self.receivers[name] = receiver
            else:
                self.unreadable.append(name)


class AlertStorage:
    """Reads and writes the rows, and encrypts destinations. Raises the errors of the store."""

    def __init__(self, store: Store, keyring: Keyring) -> None:
        self.store = store
        self._keyring = keyring

    async def read(self, *, serializable: bool = False) -> Rows:
        """Return all rows."""
        rows = Rows()
        request = RangeRequest(range=KeyRange.prefix(PREFIX), serializable=serializable)
        for row in (await self.store.range(request)).kvs:
            rows.add(row)
        return rows

    async def write(self, *operations: Operation, compares: tuple[Compare, ...] = ()) -> int:
        """Return the revision of the write, or 0 if a comparison has failed."""
        result = await self.store.txn(Txn(compares=compares, success=operations, beyond_quota=True))
        return result.revision if result.succeeded else 0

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
        for name, receiver in rows.receivers.items():
            if not self._keyring.jobs.is_current(receiver.encrypted):
                encrypted = await self.encrypt(name, await self.decrypt(receiver))
                key = RECEIVERS + name.encode()
                value = msgspec.json.encode(msgspec.structs.replace(receiver, encrypted=encrypted))
                await self.write(
                    Put(key, value), compares=(has_revision(key, rows.revisions[key]),)
                )


async def dismiss_server(store: Store, name: str) -> None:
    """Delete a retired server's report, which would count as a lost server. Raises `DecubeError`.

    A server that runs reaches the store for some more seconds, and would report again. So another
    lease holds its name for a while.
    """
    report = KeyRange(SERVERS + name.encode())
    if (await store.range(RangeRequest(range=report))).kvs:
        lease = await store.lease_grant(_DISMISSAL_S)
        hold = Put(ALIVE + name.encode(), b"", lease=lease.id)
        await store.txn(Txn(success=(Delete(report), hold), beyond_quota=True))


def encode_ledger(ledger: Ledger) -> bytes:
    """Compress a ledger, whose outboxes repeat each other."""
    return zlib.compress(msgspec.json.encode(ledger))


def decode_ledger(content: bytes) -> Ledger | None:
    """Return the ledger at the start of some bytes, or None if it is damaged."""
    with suppress(zlib.error):
        stream = zlib.decompressobj()
        plain = stream.decompress(content, _LEDGER_BYTES_MAX)
        return _decode(plain, Ledger) if stream.eof else None
    return None


def _decode(content: bytes, kind: type[T]) -> T | None:
    try:
        return msgspec.json.decode(content, type=kind)
    except (ValueError, RecursionError):
        return None
