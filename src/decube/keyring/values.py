"""Finds the encrypted values of a store or a dump, and removes those whose key is lost.

`LOCATIONS` lists all rows in which a part stores a value that a key of the keyring encrypts.
"""

from __future__ import annotations

from contextlib import aclosing, suppress
from itertools import groupby
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.keyring.keys import JOBS, KUBERNETES
from decube.keyring.row import KEY
from decube.kit.crypto.encryption import UnknownSecret, UnreadableValue, secret_id
from decube.kit.errors import Corrupt, Damaged
from decube.kit.tasks import for_each_concurrently
from decube.kit.text import escape_bytes
from decube.store.pages import read_all
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn, has_revision

if TYPE_CHECKING:
    from collections.abc import AsyncIterable, Awaitable, Callable, Iterable

    from decube.kit.crypto.encryption import Encryption
    from decube.store.protocol import Store
    from decube.store.types import Operation, TxnResult

    Write = Callable[[Txn], Awaitable[TxnResult]]

_SECRET_FIELD: Final = "secret"  # noqa: S105 - a name


class EncryptedFieldLocation(NamedTuple):
    """A key prefix whose rows have an encrypted string, or a map of them, at a JSON path.

    With `is_essential`, a row is useless without the value.
    """

    prefix: bytes
    path: tuple[str, ...]
    purpose: str
    title: str
    is_essential: bool = False


_OF_RUN: Final = (("spec", "secret_arguments"), JOBS, "secret parameters of run")
LOCATIONS: Final = (
    EncryptedFieldLocation(
        b"/decube/kubernetes/core/secrets/", ("encrypted",), KUBERNETES, "Secret", is_essential=True
    ),
    EncryptedFieldLocation(
        b"/decube/backup-location/",
        ("encrypted",),
        KUBERNETES,
        "backup location",
        is_essential=True,
    ),
    EncryptedFieldLocation(b"/decube/job-secrets/", ("spec", "values"), JOBS, "of job"),
    EncryptedFieldLocation(
        b"/decube/shared-secrets/", ("spec", "value"), JOBS, "shared secret", is_essential=True
    ),
    EncryptedFieldLocation(
        b"/decube/octavius-executors/",
        ("spec", "token"),
        JOBS,
        "Octavius executor",
        is_essential=True,
    ),
    EncryptedFieldLocation(
        b"/decube/schedules/",
        ("spec", "arguments", "secret"),
        JOBS,
        "secret parameters of schedule",
    ),
    EncryptedFieldLocation(b"/decube/triggers/", ("spec", "secrets"), JOBS, "secret of trigger"),
    EncryptedFieldLocation(
        b"/decube/job-sources/", ("spec", "credential"), JOBS, "credential of source"
    ),
    EncryptedFieldLocation(
        b"/decube/alerts/receivers/", ("encrypted",), JOBS, "receiver of alerts", is_essential=True
    ),
    EncryptedFieldLocation(b"/decube/runs/", *_OF_RUN),
    EncryptedFieldLocation(b"/decube/finished-runs/", *_OF_RUN),
)
_PREFIXES: Final = tuple(location.prefix for location in LOCATIONS)


class EncryptedValue(NamedTuple):
    """One encrypted value. `entry` is its name in a map, or ""."""

    key: bytes
    location: EncryptedFieldLocation
    entry: str
    key_id: str

    @property
    def title(self) -> str:
        """Its display name, such as `Secret default/password`."""
        entry = f"secret {self.entry} " if self.entry else ""
        name = escape_bytes(self.key.removeprefix(self.location.prefix))
        return f"{entry}{self.location.title} {name}"


class DumpContents(NamedTuple):
    """The value of the keyring's row in a dump, and the encrypted values there."""

    row: bytes | None
    values: list[EncryptedValue]


async def list_encrypted_values(
    store: Store, *, serializable: bool = False
) -> list[EncryptedValue]:
    """Return all encrypted values of a store."""
    values: list[EncryptedValue] = []
    for location in LOCATIONS:
        keys = KeyRange.prefix(location.prefix)
        async for row in read_all(store, keys, serializable=serializable):
            values += _find_encrypted_values(location, row.key, row.value)
    return values


async def read_dump(chunks: AsyncIterable[bytes]) -> DumpContents:
    """Return the keyring and the encrypted values of a dump. Raises `Damaged`."""
    from decube.store.dumps import decode_dump_items  # noqa: PLC0415 - loads the extension module

    row: bytes | None = None
    values: list[EncryptedValue] = []
    try:
        async with aclosing(decode_dump_items(chunks)) as items:
            async for item in items:
                match item:
                    case ("put", (key, value, *_)) if key == KEY:
                        row = value
                    case ("put", (key, value, *_)) if key.startswith(_PREFIXES):
                        location = next(
                            known for known in LOCATIONS if key.startswith(known.prefix)
                        )
                        values += _find_encrypted_values(location, key, value)
    except Damaged:
        raise
    except Corrupt as error:
        raise Damaged(error.message) from error
    return DumpContents(row, values)


async def remove_encrypted_values(
    store: Store, write: Write, values: Iterable[EncryptedValue]
) -> None:
    """Remove encrypted values from their rows. Idempotent."""
    for key, group in groupby(values, key=lambda value: value.key):
        row_values = list(group)
        while rows := (await store.range(RangeRequest(range=KeyRange(key)))).kvs:
            removal = _removal_operation(rows[0].value, row_values)
            unchanged = has_revision(key, rows[0].mod_revision)
            if (await write(Txn(compares=(unchanged,), success=(removal,)))).succeeded:
                break


async def reencrypt_secrets(store: Store, write: Write, encryption: Encryption) -> None:
    """Re-encrypt with the first key each Secret that an older key encrypted."""

    async def reencrypt(value: EncryptedValue) -> None:
        for row in (await store.range(RangeRequest(range=KeyRange(value.key)))).kvs:
            with suppress(UnknownSecret, UnreadableValue):  # the orchestrator names such a row
                text = _lookup_json_path(msgspec.json.decode(row.value), value.location.path)
                plain = encryption.decrypt(text, _SECRET_FIELD, row.key)
                renewed = {"encrypted": encryption.encrypt(plain, _SECRET_FIELD, row.key)}
                put = Put(row.key, msgspec.json.encode(renewed))
                unchanged = has_revision(row.key, row.mod_revision)
                await write(Txn(compares=(unchanged,), success=(put,)))

    others = encryption.ids[1:]
    stale = (
        value
        for value in await list_encrypted_values(store)
        if value.location.purpose == KUBERNETES and value.key_id in others
    )
    await for_each_concurrently(stale, reencrypt)


def _removal_operation(content: bytes, values: list[EncryptedValue]) -> Operation:
    key, location = values[0].key, values[0].location
    if location.is_essential:
        return Delete(KeyRange(key))
    document = msgspec.json.decode(content)
    for value in values:
        *path, name = (*location.path, value.entry) if value.entry else location.path
        if isinstance(parent := _lookup_json_path(document, path), dict):
            parent.pop(name, None)
    return Put(key, msgspec.json.encode(document))


def _find_encrypted_values(
    location: EncryptedFieldLocation, key: bytes, content: bytes
) -> list[EncryptedValue]:
    node = None
    # Most runs have no secret parameters, and need not be decoded.
    if b'"%b"' % location.path[-1].encode() in content:
        with suppress(msgspec.DecodeError, RecursionError):
            node = _lookup_json_path(msgspec.json.decode(content), location.path)
    texts = node if isinstance(node, dict) else {"": node}
    return [
        EncryptedValue(key, location, entry, key_id)
        for entry, text in texts.items()
        if isinstance(text, str) and (key_id := secret_id(text))
    ]


def _lookup_json_path(document: Any, path: Iterable[str]) -> Any:  # noqa: ANN401 - JSON
    for name in path:
        document = document.get(name) if isinstance(document, dict) else None
    return document
