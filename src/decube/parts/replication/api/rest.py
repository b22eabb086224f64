"""The routes of replication: `/api/v1/replication`, and promotion and demotion below it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from litestar import get, post
from litestar.types import ASGIApp, Scope

from decube.serving.rest.permissions import needs
from decube.serving.rest.queries import read_boolean, read_query
from decube.serving.rest.responses import json_response

if TYPE_CHECKING:
    from litestar.handlers import HTTPRouteHandler

    from decube.parts.replication.service import Roles

PATH = "/api/v1/replication"
_OK = 200


class ReplicationRoutes:
    """Handlers over the replication service."""

    def __init__(self, replication: Roles) -> None:
        self._replication = replication

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return the route handlers."""
        return [
            get(PATH, opt=needs("get", "replication"))(self.state),
            post(f"{PATH}/promote", status_code=_OK, opt=needs("update", "replication"))(
                self.promote
            ),
            post(f"{PATH}/demote", status_code=_OK, opt=needs("update", "replication"))(
                self.demote
            ),
        ]

    async def state(self, scope: Scope) -> ASGIApp:
        """Return the state of this server and its peers."""
        read_query(scope, ())
        return json_response(_OK, await self._replication.state())

    async def promote(self, scope: Scope) -> ASGIApp:
        """Make this standby the primary."""
        force = read_boolean(read_query(scope, ("force",)), "force")
        return json_response(_OK, await self._replication.promote(force=force))

    async def demote(self, scope: Scope) -> ASGIApp:
        """Make this primary a standby."""
        read_query(scope, ())
        return json_response(_OK, await self._replication.demote())
