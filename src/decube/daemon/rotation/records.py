"""The rows in which servers and executors tell the leader how far they are. All end with it.

reports/SERVER     the generations that a running server has applied, and who uses it
known/SERVER       the credentials that it had seen before; they outlive the server
executors/NAME     the generation of the CAs that an executor trusts
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from decube.apiserver.identity.ledger import CredentialUse
from decube.keyring.phases import RECORDS_PREFIX, KeyName
from decube.store.pages import read_all
from decube.store.types import Delete, KeyRange, Txn

if TYPE_CHECKING:
    from decube.model.servers import ServerInfo
    from decube.store.protocol import Store

_T = TypeVar("_T")
REPORTS: Final = RECORDS_PREFIX + b"reports/"
KNOWN: Final = RECORDS_PREFIX + b"known/"


class ServerReport(msgspec.Struct, frozen=True, kw_only=True):
    """A server's progress. `uses` has the latest one of each user and pod, without machines."""

    applied: dict[KeyName, int]
    error: str = ""
    uses: tuple[CredentialUse, ...] = ()


def report_name(server: ServerInfo) -> str:
    """Return the name of a server's report. Servers on one machine can have the same name."""
    return f"{server.name}@{server.kubernetes_address}"


def holder_of(use: CredentialUse) -> tuple[str, str, str]:
    """Return what identifies a client, whose newer credential replaces its older one."""
    return use.kind, use.user, use.pod or use.address


async def read_rows(store: Store, prefix: bytes, row_type: type[_T]) -> dict[str, _T]:
    """Return the rows below a prefix by name. An unreadable one counts as missing, which waits."""
    rows: dict[str, _T] = {}
    async for row in read_all(store, KeyRange.prefix(prefix)):
        with suppress(ValueError):
            name = row.key.removeprefix(prefix).decode()
            rows[name] = msgspec.json.decode(row.value, type=row_type)
    return rows


async def delete_records(store: Store) -> None:
    """Delete the rows of all rotations."""
    await store.txn(Txn(success=(Delete(KeyRange.prefix(RECORDS_PREFIX)),)))
