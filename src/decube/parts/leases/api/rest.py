"""The routes of leases: `/api/v1/leases`, `/api/v1/leases/{id}` and `/api/v1/leases/{id}/renew`.

A lease has no ETag, because a renewal changes its time without a new version of the object.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from litestar import delete, get, post
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.parts.leases.api.shapes import (
    LeaseCreation,
    LeaseFound,
    LeaseGranted,
    LeaseList,
    LeaseRenewal,
)
from decube.parts.leases.service import LeaseDraft
from decube.serving.rest.access import set_object
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.permissions import needs
from decube.serving.rest.queries import read_count, read_query
from decube.serving.rest.responses import Deleted, json_response

if TYPE_CHECKING:
    from litestar.handlers import HTTPRouteHandler

    from decube.parts.leases.service import Leases

LIST_PATH = "/api/v1/leases"
LEASE_PATH = "/api/v1/leases/{id:str}"
RENEW_PATH = "/api/v1/leases/{id:str}/renew"
LIST_PARAMETERS = ("holder", "name", "limit", "continue")

_OK, _CREATED = 200, 201
_creations = BodyReader(LeaseCreation)
_renewals = BodyReader(LeaseRenewal)


class LeaseRoutes:
    """Request handlers."""

    def __init__(self, leases: Leases) -> None:
        self._leases = leases

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        return [
            get(LIST_PATH, opt=needs("list", "leases"))(self.list_leases),
            post(LIST_PATH, opt=needs("create", "leases"))(self.create_lease),
            get(LEASE_PATH, opt=needs("get", "leases", name="id"))(self.get_lease),
            delete(LEASE_PATH, status_code=_OK, opt=needs("delete", "leases", name="id"))(
                self.delete_lease
            ),
            post(RENEW_PATH, status_code=_OK, opt=needs("update", "leases", name="id"))(
                self.renew_lease
            ),
        ]

    async def list_leases(self, scope: Scope) -> ASGIApp:
        """Read a page of leases."""
        parameters = read_query(scope, LIST_PARAMETERS)
        page = await self._leases.list(
            holder=parameters.get("holder", ""),
            name=parameters.get("name", ""),
            limit=read_count(parameters, "limit"),
            continue_token=parameters.get("continue", ""),
        )
        return json_response(
            _OK,
            LeaseList(
                page.leases,
                len(page.leases),
                page.resource_version,
                page.continue_token,
                page.unreadable,
                page.unreadable_names,
            ),
        )

    async def create_lease(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Grant a lease; with 200 instead of 201 if the holder already had it."""
        read_query(scope, ())
        creation = _creations.read(scope, body)
        draft = LeaseDraft(
            holder=creation.holder,
            ttl_seconds=creation.ttl_seconds,
            metadata=creation.metadata,
            name=creation.name,
        )
        lease, resumed = await self._leases.create(draft)
        set_object(scope, lease.id)
        return json_response(_OK if resumed else _CREATED, LeaseGranted(lease))

    async def get_lease(self, scope: Scope) -> ASGIApp:
        """Read a lease."""
        read_query(scope, ())
        return json_response(_OK, LeaseFound(await self._leases.get(scope["path_params"]["id"])))

    async def renew_lease(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Renew a lease; without a body for the same TTL."""
        read_query(scope, ())
        renewal = _renewals.read(scope, body) if body else LeaseRenewal()
        lease = await self._leases.renew(scope["path_params"]["id"], renewal.ttl_seconds)
        return json_response(_OK, LeaseGranted(lease))

    async def delete_lease(self, scope: Scope) -> ASGIApp:
        """End a lease."""
        read_query(scope, ())
        deleted = await self._leases.delete(scope["path_params"]["id"])
        return json_response(_OK, Deleted(deleted))
