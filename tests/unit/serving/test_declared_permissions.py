"""Every route and call declares what it needs, so that none is open by mistake."""

from __future__ import annotations

import pytest

from decube.serving.part import GrpcCall
from decube.serving.rest.asgi import ASGIApp
from decube.serving.rest.permissions import needs
from decube.serving.rest.responses import Response
from decube.serving.rest.routing import get


async def response() -> ASGIApp:
    return Response(204, b"", ())


def test_a_route_without_a_permission_is_rejected() -> None:
    get("/new", needs("get", "pods")).bind(response)
    with pytest.raises(TypeError, match="permission"):
        get("/new")  # type: ignore[call-arg]


def test_a_call_without_a_permission_is_rejected() -> None:
    with pytest.raises(TypeError, match="permission"):
        GrpcCall(run=response)  # type: ignore[call-arg, arg-type]
