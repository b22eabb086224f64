"""Description of the routes about leases for the OpenAPI document."""

from __future__ import annotations

from decube.model.lease_ttl import TTL_S_MAX, TTL_S_MIN
from decube.model.names import SUBDOMAIN_LENGTH_MAX, SUBDOMAIN_PATTERN
from decube.parts.leases.api import shapes
from decube.parts.leases.service import ID_PATTERN
from decube.parts.leases.types import (
    HOLDER_LENGTH_MAX,
    TTL_S_DEFAULT,
    LeaseView,
)
from decube.serving.rest.operations import (
    BODY_ERRORS,
    PRINTABLE,
    STORE_ERRORS,
    Operation,
    Schema,
    json_of,
)
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routes import Description

_TYPES = (
    shapes.LeaseCreation,
    shapes.LeaseRenewal,
    shapes.LeaseGranted,
    shapes.LeaseFound,
    shapes.LeaseList,
    LeaseView,
)

_PARAMETERS: dict[str, Schema] = {
    "lease_id": {
        "name": "id",
        "in": "path",
        "required": True,
        "description": f"The lease's id, like `{ID_PATTERN}`.",
        "schema": {"type": "string", "minLength": 1},
    },
    "holder": {
        "name": "holder",
        "in": "query",
        "description": "Only leases of this holder.",
        "schema": {"type": "string"},
    },
    "lease_name": {
        "name": "name",
        "in": "query",
        "description": "Only the lease with this name.",
        "schema": {"type": "string"},
    },
}


_OPERATIONS = (
    Operation(
        method="get",
        path="/api/v1/leases",
        name="listLeases",
        summary="List leases",
        description=(
            "All pages show the leases at one revision, without those that ended later. Pass "
            "`continue` of each response until it is empty. A page can have fewer than `limit`."
        ),
        parameters=("holder", "lease_name", "limit", "continue"),
        answers=json_of(shapes.LeaseList),
        errors=(410, *STORE_ERRORS),
    ),
    Operation(
        method="post",
        path="/api/v1/leases",
        name="createLease",
        summary="Grant a lease",
        description=(
            "The lease is deleted `ttl_seconds` after it was granted or last renewed. Only one "
            "holder at a time has the lease with a given `name`. Others get a 409 with `id`, "
            "`holder` and `expires_at` in `details`. The same holder gets its own lease again, "
            "renewed, with 200 instead of 201. `fencing_token` is higher than that of each earlier "
            "lease, so that a resource can refuse writes of a former holder."
        ),
        body=shapes.LeaseCreation,
        example={"holder": "worker-1", "ttl_seconds": 60, "name": "leader"},
        status=201,
        also=(200,),
        answers=json_of(shapes.LeaseGranted),
        errors=(409, *BODY_ERRORS, *STORE_ERRORS),
    ),
    Operation(
        method="get",
        path="/api/v1/leases/{id}",
        name="getLease",
        summary="Read a lease",
        parameters=("lease_id",),
        answers=json_of(shapes.LeaseFound),
        errors=(404, *STORE_ERRORS),
    ),
    Operation(
        method="delete",
        path="/api/v1/leases/{id}",
        name="deleteLease",
        summary="End a lease",
        description="`deleted` is false if the lease did not exist.",
        parameters=("lease_id",),
        answers=json_of(Deleted),
        errors=(409, *STORE_ERRORS),
    ),
    Operation(
        method="post",
        path="/api/v1/leases/{id}/renew",
        name="renewLease",
        summary="Renew a lease",
        description=(
            "The TTL starts again, optionally with a new value. The id and fencing token stay. The "
            "body can be empty. 404 if the lease has ended, and 409 if the TTL cannot change "
            "because other keys are attached to the lease."
        ),
        parameters=("lease_id",),
        body=shapes.LeaseRenewal,
        example={"ttl_seconds": 60},
        body_required=False,
        answers=json_of(shapes.LeaseGranted),
        errors=(404, 409, *BODY_ERRORS, *STORE_ERRORS),
    ),
)


def _add_rules(schemas: dict[str, Schema], annotations: Schema) -> None:
    """Add the rules that the types do not express; `annotations` is the schema of annotations."""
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
    properties["metadata"] |= annotations
    properties["ttl_seconds"] |= {**ttl, "examples": [TTL_S_DEFAULT]}
    schemas["LeaseRenewal"]["properties"]["ttl_seconds"] |= ttl
    creation["required"] = ["holder"]
    # The default "" is not valid, because the holder is required.
    del properties["holder"]["default"]


LEASE_ROUTES = Description(
    operations=_OPERATIONS, parameters=_PARAMETERS, types=_TYPES, add_rules=_add_rules
)
