"""The REST routes of leases, below `/api/v1/leases`.

A lease has no ETag, because a renewal changes its expiry without a new resource version.
"""

from __future__ import annotations

from typing import Annotated

from decube.api.leases.bodies import (
    LeaseCreation,
    LeaseFound,
    LeaseGranted,
    LeaseList,
    LeaseRenewal,
)
from decube.api.leases.service import ID_PATTERN, LeaseDraft, Leases
from decube.api.leases.types import HOLDER_LENGTH_MAX, TTL_S_DEFAULT
from decube.model.lease_ttl import TTL_S_MAX, TTL_S_MIN
from decube.model.names import SUBDOMAIN_LENGTH_MAX, SUBDOMAIN_PATTERN
from decube.serving.rest.access import set_object
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.openapi.schemas import ANNOTATIONS, NON_EMPTY_STRING, PRINTABLE
from decube.serving.rest.parameters import ContinueToken, Limit, Path, Query, Schema
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Deleted, json_response
from decube.serving.rest.routing import STORE_ERRORS, delete, get, post

LeaseId = Annotated[
    str, Path(f"The lease's id, like `{ID_PATTERN}`.", name="id", schema=NON_EMPTY_STRING)
]


class LeaseRoutes:
    """The handlers of the lease routes."""

    def __init__(self, leases: Leases) -> None:
        self._leases = leases

    @get("/api/v1/leases", needs("list", "leases"), errors=(410, *STORE_ERRORS))
    async def list_leases(
        self,
        holder: Annotated[str, Query("Only leases of this holder.")] = "",
        name: Annotated[str, Query("Only the lease with this name.")] = "",
        limit: Limit = 0,
        continue_token: ContinueToken = "",
    ) -> LeaseList:
        """List leases.

        All pages show the leases at one revision, without those that ended later. Pass `continue`
        of each response until it is empty. A page can have fewer than `limit`.
        """
        page = await self._leases.list(
            holder=holder, name=name, limit=limit, continue_token=continue_token
        )
        return LeaseList(
            page.leases,
            len(page.leases),
            page.resource_version,
            page.continue_token,
            page.unreadable,
            page.unreadable_names,
        )

    @post(
        "/api/v1/leases",
        needs("create", "leases"),
        example={"holder": "worker-1", "ttl_seconds": 60, "name": "leader"},
        status=201,
        other_statuses=(200,),
        response=LeaseGranted,
        errors=(409, *STORE_ERRORS),
    )
    async def create_lease(self, scope: Scope, body: LeaseCreation) -> ASGIApp:
        """Grant a lease.

        The lease is deleted `ttl_seconds` after it was granted or last renewed. Only one holder at
        a time has the lease with a given `name`. Others get a 409 with `id`, `holder` and
        `expires_at` in `details`. The same holder gets its own lease again, renewed, with 200
        instead of 201. `fencing_token` is higher than that of each earlier lease, so that a
        resource can reject writes of a former holder.
        """
        draft = LeaseDraft(
            holder=body.holder, ttl_seconds=body.ttl_seconds, metadata=body.metadata, name=body.name
        )
        lease, is_resumed = await self._leases.create(draft)
        set_object(scope, lease.id)
        return json_response(200 if is_resumed else 201, LeaseGranted(lease))

    @get("/api/v1/leases/{id}", needs("get", "leases", name="id"), errors=(404, *STORE_ERRORS))
    async def get_lease(self, lease_id: LeaseId) -> LeaseFound:
        """Read a lease."""
        return LeaseFound(await self._leases.get(lease_id))

    @delete(
        "/api/v1/leases/{id}", needs("delete", "leases", name="id"), errors=(409, *STORE_ERRORS)
    )
    async def delete_lease(self, lease_id: LeaseId) -> Deleted:
        """Revoke a lease.

        `deleted` is false if the lease did not exist.
        """
        return Deleted(await self._leases.delete(lease_id))

    @post(
        "/api/v1/leases/{id}/renew",
        needs("update", "leases", name="id"),
        example={"ttl_seconds": 60},
        errors=(404, 409, *STORE_ERRORS),
    )
    async def renew_lease(self, lease_id: LeaseId, body: LeaseRenewal | None) -> LeaseGranted:
        """Renew a lease.

        The TTL starts again, optionally with a new value. The id and fencing token stay. The body
        can be empty. 404 if the lease has ended, and 409 if the TTL cannot change because other
        keys are attached to the lease.
        """
        renewal = body or LeaseRenewal()
        return LeaseGranted(await self._leases.renew(lease_id, renewal.ttl_seconds))


def refine_schemas(schemas: dict[str, Schema]) -> None:
    """Add the constraints that the types do not express to the OpenAPI schemas."""
    ttl = {"anyOf": [{"const": 0}, {"minimum": TTL_S_MIN, "maximum": TTL_S_MAX}]}
    creation = schemas["LeaseCreation"]
    properties = creation["properties"]
    properties["holder"] |= {
        "pattern": f"^{PRINTABLE}+$",
        "minLength": 1,
        "maxLength": HOLDER_LENGTH_MAX,
    }
    properties["name"] |= {
        "pattern": f"^({SUBDOMAIN_PATTERN.pattern})?$",
        "maxLength": SUBDOMAIN_LENGTH_MAX,
    }
    properties["metadata"] |= ANNOTATIONS
    properties["ttl_seconds"] |= {**ttl, "examples": [TTL_S_DEFAULT]}
    schemas["LeaseRenewal"]["properties"]["ttl_seconds"] |= ttl
    creation["required"] = ["holder"]
    # The default "" is not valid, because the holder is required.
    del properties["holder"]["default"]
