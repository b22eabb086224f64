"""The REST routes of replication: `/api/v1/replication`, and promotion and demotion below it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

from decube.model.replication import ReplicationState
from decube.serving.rest.parameters import Query
from decube.serving.rest.permissions import needs
from decube.serving.rest.routing import STORE_ERRORS, get, post

if TYPE_CHECKING:
    from decube.api.replication.service import Roles

Force = Annotated[bool, Query("Promote a standby that lacks data, which is then lost.")]


class ReplicationRoutes:
    """The handlers of the replication routes."""

    def __init__(self, replication: Roles) -> None:
        self._replication = replication

    @get("/api/v1/replication", needs("get", "replication"), errors=STORE_ERRORS)
    async def get_replication(self) -> ReplicationState:
        """Get the role of this server, and its peers."""
        return await self._replication.state()

    @post(
        "/api/v1/replication/promote", needs("update", "replication"), errors=(409, *STORE_ERRORS)
    )
    async def promote(self, *, force: Force = False) -> ReplicationState:
        """Make this standby the primary of a new term.

        Writes that the old primary acknowledged but did not replicate are missing then. The old
        primary keeps them in a file when it returns. 409 for a primary, and for a standby without a
        copy of the data unless `force` is true.
        """
        return await self._replication.promote(force=force)

    @post("/api/v1/replication/demote", needs("update", "replication"), errors=(409, *STORE_ERRORS))
    async def demote(self) -> ReplicationState:
        """Make this primary a standby, which accepts no writes.

        409 for a standby.
        """
        return await self._replication.demote()
