"""Every route and call declares what it needs, so that none is open by mistake."""

from __future__ import annotations

import pytest
from litestar import get
from litestar.types import ASGIApp
from tests.support.api import ANY_PORT

from decube.access.guard import Open
from decube.kit.errors import Internal
from decube.serving.part import GrpcCall
from decube.serving.rest.access import RestAccess
from decube.serving.rest.app import create_app
from decube.serving.rest.dependencies import RestOptions
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Response
from decube.serving.rest.routes import Description, RestRoutes


async def response() -> ASGIApp:
    return Response(204, b"", ())


def test_a_route_without_a_permission_is_refused() -> None:
    def create(**options: object) -> None:
        routes = RestRoutes(
            handlers=[get("/new", **options)(response)],  # type: ignore[arg-type]
            description=Description(operations=(), types=()),
        )
        create_app([routes], RestOptions(listen=ANY_PORT), "0", RestAccess(Open()))

    create(opt=needs("get", "pods"))
    with pytest.raises(Internal, match="declares no permission"):
        create()


def test_a_call_without_a_permission_is_refused() -> None:
    with pytest.raises(TypeError, match="permission"):
        GrpcCall(run=response)  # type: ignore[call-arg, arg-type]
