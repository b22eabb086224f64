"""Remembers the access and the limits that a namespace with backups had when it was deleted.

Its backup may have members who were removed since, and quotas that were lowered. The leader reads
the namespace at the revision at which its deletion began, so it need not be faster than that. If it
misses a deletion, there is no row, and a restore gives no person a role back.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.kit.errors import Corrupt, DecubeError
from decube.kit.text import escape_bytes
from decube.kube import kinds
from decube.kube.metadata import is_terminating, uid_of
from decube.model.reserved_keys import BACKUPS_PREFIX
from decube.store.table import RowDamaged, Table
from decube.store.types import KeyRange, RangeRequest, WatchRequest

if TYPE_CHECKING:
    from decube.backups.server.context import BackupContext
    from decube.backups.server.records import BackupRecords
    from decube.backups.types import Backup
    from decube.client.kubernetes.resource import Object
    from decube.store.protocol import Store
    from decube.store.types import Event, KeyValue

_KINDS: Final = (
    kinds.SERVICE_ACCOUNTS,
    kinds.ROLES,
    kinds.ROLE_BINDINGS,
    kinds.RESOURCE_QUOTAS,
    kinds.LIMIT_RANGES,
    kinds.NETWORK_POLICIES,
)
_NAMESPACES: Final = WatchRequest(
    range=KeyRange.prefix(kinds.NAMESPACES.key_prefix.encode()), prev_kv=True
)
_RETRY_S: Final = 1.0
_log = structlog.get_logger("decube.backups")


class _Row(msgspec.Struct, frozen=True):
    namespace_uid: str
    objects: list[dict[str, Any]]


LAST_GUARDS: Final = Table(BACKUPS_PREFIX + b"last-guards/", _Row, "deleted namespaces")


async def record_last_guards(context: BackupContext) -> None:
    """Follow the namespaces until cancelled."""
    while True:
        try:
            async with context.records.store.watch(_NAMESPACES) as watch:
                async for batch in watch:
                    for event in batch.events:
                        await _follow(context.records, event)
        except DecubeError as error:
            _log.warning("cannot note the members of a deleted namespace", error=error.message)
        await context.clock.sleep(_RETRY_S)


async def read_last_guards(store: Store, backup: Backup) -> list[Object]:
    """Return the last Namespace, accounts and guards; none if unknown. Raises `DecubeError`."""
    try:
        row = await LAST_GUARDS.row(backup.namespace).get(store)
    except RowDamaged:
        return []  # Without them, a restore grants less.
    # A later namespace of this name may have been another team's.
    return row.objects if row and row.namespace_uid == backup.namespace_uid else []


async def _follow(records: BackupRecords, event: Event) -> None:
    if event.deleted:
        return
    store, (_, name) = records.store, kinds.NAMESPACES.parse_key(event.kv.key)
    row = LAST_GUARDS.row(name)
    if event.previous is None:  # The name is in use again, so the row would become stale.
        await row.discard(store)
        return
    namespace = _decode(event.previous)
    has_begun = is_terminating(_decode(event.kv)) and not is_terminating(namespace)
    if not has_begun or not await records.backups(name):
        return
    objects = [namespace]
    for kind in _KINDS:
        keys = KeyRange.prefix(kind.key(name, ""))
        request = RangeRequest(range=keys, revision=event.kv.mod_revision)
        objects += map(_decode, (await store.range(request)).kvs)
    await row.overwrite(store, _Row(uid_of(namespace), objects))
    await _forget_rows_without_backups(records)


async def _forget_rows_without_backups(records: BackupRecords) -> None:
    needed = {backup.namespace for backup in await records.backups()}
    for name in (await LAST_GUARDS.list(records.store)).names - needed:
        await LAST_GUARDS.row(name).discard(records.store)


def _decode(row: KeyValue) -> Object:
    try:
        obj: Object = msgspec.json.decode(row.value)
        obj["metadata"].pop("managedFields", None)
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        raise Corrupt(f"{escape_bytes(row.key)} is unreadable") from error
    return obj
