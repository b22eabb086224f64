"""The OpenAPI document of the routes below `/decube/v1/`."""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING

from decube.access.users import ANONYMOUS
from decube.apiserver.http.responses import Response
from decube.apiserver.http.status import Status
from decube.kit.version import product_version
from decube.serving.rest.openapi.document import ApiDescription, openapi_json
from decube.serving.rest.permissions import needs_identity
from decube.serving.rest.routing import RestRoutes, get

if TYPE_CHECKING:
    from decube.apiserver.routes.table import RouteTable


_DESCRIPTION = ApiDescription(
    title="DeCube's cluster API",
    description="On the Kubernetes port, and below `/kubernetes` on the REST port.",
    root="../..",
    error_type=Status,
    common_errors=(400, 401, 403, 429, 500, 503),
    json_body_errors=(413,),
    error_descriptions={
        400: "A parameter or the body is invalid",
        401: "The credentials are missing or wrong",
        403: "The user may not do this",
        404: "The object does not exist",
        409: "The state of the object does not allow this",
        413: "The body is too large, or there is no room for it",
        429: "The server cannot accept more at the moment",
        500: "An internal error, or damaged data",
        503: "The store, the leader or a node is unavailable",
    },
)


class OpenApiRoutes:
    """Serves the document. The first request loads the routes of all features."""

    def __init__(self, table: RouteTable) -> None:
        self._table = table

    @cached_property
    def _document(self) -> bytes:
        routes = [RestRoutes(*feature.endpoints) for feature in self._table.features]
        return openapi_json(product_version(), routes, _DESCRIPTION)

    @get(
        "/decube/v1/openapi.json",
        needs_identity("a known user", lambda user, _: user.name != ANONYMOUS.name),
        response={"application/json": {"type": "object"}},
    )
    async def get_openapi(self) -> Response:
        """Return this document."""
        return Response(200, self._document)
