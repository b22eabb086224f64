"""The rows in which servers and executors tell the leader how far they are. All end with it.

reports/SERVER     the generations that a running server has applied, and who uses it
known/SERVER       the credentials that it had seen before; they outlive the server
executors/NAME     the generation of the CAs that an executor trusts

A rotation waits for a server or an executor whose row is unreadable, until it reports again.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.apiserver.identity.ledger import CredentialUse, KnownCredentials
from decube.keyring.phases import RECORDS_PREFIX, KeyName
from decube.store.pages import read_all
from decube.store.row_format import RAW
from decube.store.table import Table, commit
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from decube.model.servers import ServerInfo
    from decube.store.protocol import Store


class ServerReport(msgspec.Struct, frozen=True, kw_only=True):
    """A server's progress. `uses` has the latest one of each user and pod, without machines."""

    applied: dict[KeyName, int]
    error: str = ""
    uses: tuple[CredentialUse, ...] = ()


REPORTS: Final = Table(RECORDS_PREFIX + b"reports/", ServerReport, "reports on a rotation")
KNOWN: Final = Table(RECORDS_PREFIX + b"known/", KnownCredentials, "credentials of a rotation")
_ALL: Final = Table(RECORDS_PREFIX, RAW, "records of a rotation")


def report_name(server: ServerInfo) -> str:
    """Return the name of a server's report. Servers on one machine can have the same name."""
    return f"{server.name}@{server.kubernetes_address}"


def holder_of(use: CredentialUse) -> tuple[str, str, str]:
    """Return what identifies a client, whose newer credential replaces its older one."""
    return use.kind, use.user, use.pod or use.address


async def read_rows[T](store: Store, prefix: bytes, row_type: type[T]) -> dict[str, T]:
    """Return some fields of the readable rows of another feature, which reports their damage."""
    rows: dict[str, T] = {}
    async for row in read_all(store, KeyRange.prefix(prefix)):
        with suppress(ValueError):
            name = row.key.removeprefix(prefix).decode()
            rows[name] = msgspec.json.decode(row.value, type=row_type)
    return rows


async def read_names(store: Store, prefix: bytes) -> set[str]:
    """Return the names of all rows below a prefix, also of unreadable ones."""
    rows = read_all(store, KeyRange.prefix(prefix))
    return {row.key.removeprefix(prefix).decode(errors="replace") async for row in rows}


async def delete_records(store: Store) -> None:
    """Delete the rows of all rotations."""
    await commit(store, _ALL.discarding_all())
