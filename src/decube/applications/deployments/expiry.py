"""Deletes the ended deployments, and the hashes of revisions, of namespaces that are gone.

The runner trims a namespace's history only when another operation ends there.
"""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.applications.deployments.types import Deployment
    from decube.applications.projects.trust import TrustedRevisions
    from decube.operations.records import OperationRecords

    FindNamespaceUid = Callable[[str], Awaitable[str]]

READ_AFTER_END: Final = timedelta(minutes=2)
"""The time in which a client can read the result of its deployment in any case."""
_INTERVAL_S: Final = 3600.0
_log = structlog.get_logger("decube.applications")


async def keep_deleting_orphans(
    records: OperationRecords[Deployment],
    trusted: TrustedRevisions,
    find_namespace_uid: FindNamespaceUid,
) -> None:
    """Run `delete_orphans` now and each hour, until cancelled."""
    while True:
        try:
            await delete_orphans(records, find_namespace_uid)
            await trusted.delete_orphans(find_namespace_uid)
        except DecubeError as error:
            _log.warning("cannot delete old deployments", error=error.message)
        await records.clock.sleep(_INTERVAL_S)


async def delete_orphans(
    records: OperationRecords[Deployment], find_namespace_uid: FindNamespaceUid
) -> None:
    """Delete the rows once, also if their namespace's name is reused. Raises `DecubeError`."""
    now, rows = records.clock.now(), await records.operations()
    ended = [row for row in rows if not row.is_active and now - row.updated_at > READ_AFTER_END]
    uids = {name: await find_namespace_uid(name) for name in {row.namespace for row in ended}}
    for row in ended:
        if row.namespace_uid != uids[row.namespace]:
            await records.delete(row)
