"""Compaction and alarms over REST, for administrators whose login the etcd port does not know.

None of the routes needs space, so all work on a full store.
"""

from __future__ import annotations

from contextlib import nullcontext, suppress
from typing import TYPE_CHECKING, Annotated

import msgspec

from decube.kit.errors import Compacted
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import STORE_ERRORS, delete, get, post
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.store.protocol import MaintainedStore
    from decube.store.types import Alarm


class AlarmView(msgspec.Struct, frozen=True):
    """An alarm, such as `NOSPACE`, and the hexadecimal id of the member that has raised it."""

    member: str
    alarm: str


class AlarmList(msgspec.Struct, frozen=True):
    """Alarms of the store."""

    alarms: list[AlarmView]


class CompactionRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The oldest revision to keep, by default the last. `physical` waits for the free space."""

    revision: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)] | None = None
    physical: bool = False


class Compaction(msgspec.Struct, frozen=True):
    """The oldest revision that the store still has."""

    compact_revision: int


class MaintenanceRoutes:
    """The handlers of the routes of store maintenance."""

    def __init__(self, store: MaintainedStore) -> None:
        self._store = store

    @get("/api/v1/store/alarms", needs("list", "alarms"), errors=STORE_ERRORS)
    async def list_alarms(self) -> AlarmList:
        """List the alarms of the store.

        `NOSPACE` means that it is full, or that `decube migrate` has made it read-only.
        """
        return _list_of(await self._store.alarms())

    @delete("/api/v1/store/alarms", needs("deletecollection", "alarms"), errors=STORE_ERRORS)
    async def disarm_alarms(self) -> AlarmList:
        """Disarm all alarms, and list them.

        This also makes the source of a migration writable again.
        """
        raised = await self._store.alarms()
        for alarm in raised:
            await self._store.disarm(alarm)
        return _list_of(raised)

    @post(
        "/api/v1/store/compact",
        needs("create", "compactions"),
        example={"physical": True},
        errors=(410, *STORE_ERRORS),
    )
    async def compact_store(self, body: CompactionRequest) -> Compaction:
        """Remove the history before a revision.

        The present keys and values stay. 410 if the history before a given revision is removed.
        """
        oldest = (await self._store.status()).revision if body.revision is None else body.revision
        with suppress(Compacted) if body.revision is None else nullcontext():
            await self._store.compact(Revision(oldest), physical=body.physical)
        return Compaction(oldest)


def _list_of(alarms: Iterable[Alarm]) -> AlarmList:
    return AlarmList([AlarmView(f"{alarm.member_id:x}", alarm.name) for alarm in alarms])
