"""Which errors of a declared route's handler are the fault of its client."""

from __future__ import annotations

from typing import Any, cast

import pytest

from decube.apiserver.http.request import ApiRequest
from decube.apiserver.routes.dispatcher import RouteDispatcher
from decube.kit.errors import Denied
from decube.serving.part import ClusterRoutes
from decube.serving.rest.permissions import PUBLIC_ROUTE
from decube.serving.rest.responses import Empty
from decube.serving.rest.routing import get

PATH = "/decube/v1/files"
UNUSED = cast("Any", None)
"""A public route without a body needs no access control, no seat, and receives nothing."""


class FileRoutes:
    @get(PATH, PUBLIC_ROUTE)
    async def list_files(self) -> Empty:
        raise Denied("the bucket does not accept the server's credentials")


async def test_a_denial_of_the_server_is_not_one_of_its_client() -> None:
    """As a 403, it would end the retries of agents, and the audit log would blame the user."""
    dispatcher = RouteDispatcher([ClusterRoutes(("files",), FileRoutes)], UNUSED, UNUSED)
    scope: Any = {"method": "GET", "raw_path": PATH.encode(), "query_string": b"", "headers": []}
    with pytest.raises(Denied, match="bucket"):
        await dispatcher.serve(ApiRequest(scope, UNUSED))
