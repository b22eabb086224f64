"""The router finds a request's endpoint, limits its body, and turns errors into responses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import httpx2
import msgspec
import pytest
from prometheus_client import CollectorRegistry
from tests.support.api import ANY_PORT
from tests.support.waiting import WAIT_S_MAX

from decube.kit.errors import Denied
from decube.serving.part import Part
from decube.serving.rest.dependencies import RestDependencies, RestOptions
from decube.serving.rest.permissions import PUBLIC_ROUTE
from decube.serving.rest.routing import RestRoutes, RestStreams, post
from decube.serving.rest.server import RestServer

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

BODY_BYTES_MAX = 1000
JSON = {"content-type": "application/json"}


class Greeting(msgspec.Struct):
    """The body of requests and responses."""

    text: str


async def greet(name: str, body: Greeting) -> Greeting:
    """Return the greeting with the name, or fail."""
    text = body.text
    if text == "denied":
        raise Denied("no")
    if text == "defect":
        raise ValueError(text)
    return Greeting(f"{text} {name}")


class Greetings(Part):
    """One route with a parameter and a body."""

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the routes."""
        return RestRoutes(post("/people/{name}/greet", PUBLIC_ROUTE).bind(greet))


@pytest.fixture
def metrics() -> CollectorRegistry:
    return CollectorRegistry()


@pytest.fixture
async def client(metrics: CollectorRegistry) -> AsyncIterator[httpx2.AsyncClient]:
    options = RestOptions(listen=ANY_PORT, body_bytes_max=BODY_BYTES_MAX)
    server = RestServer(
        RestDependencies(parts=(Greetings(),), version="1", options=options, metrics=metrics)
    )
    base = f"http://{await server.start()}"
    try:
        async with httpx2.AsyncClient(base_url=base, timeout=WAIT_S_MAX) as client:
            yield client
    finally:
        await server.stop(timeout_s=2.0)


async def _pieces() -> AsyncIterator[bytes]:
    yield b'{"text":'
    yield b'"hello"}'


async def _too_many_pieces() -> AsyncIterator[bytes]:
    for _ in range(2):
        yield b" " * BODY_BYTES_MAX


@pytest.mark.parametrize(
    ("status", "request_"),
    [
        (200, {"content": b'{"text": "hello"}', "headers": JSON}),
        (200, {"content": _pieces, "headers": JSON}),
        (200, {"content": b'{"text": "hello"}', "headers": JSON | {"expect": "100-continue"}}),
        (400, {"content": b'{"text": ', "headers": JSON}),
        (403, {"content": b'{"text": "denied"}', "headers": JSON}),
        (200, {"url": "/people//Ann%20B/greet/", "json": {"text": "hello"}}),
        (204, {"method": "OPTIONS"}),
        (404, {"url": "/people/Ann"}),
        (404, {"url": "/people/Ann/greet/twice"}),
        (413, {"content": _too_many_pieces, "headers": JSON}),
        (405, {"method": "GET"}),
        (413, {"content": b" " * (BODY_BYTES_MAX + 1), "headers": JSON}),
        (415, {"content": b'{"text": "hello"}'}),
        (422, {"content": b'{"text": 1}', "headers": JSON}),
        (500, {"content": b'{"text": "defect"}', "headers": JSON | {"x-request-id": "1"}}),
    ],
)
async def test_a_request_gets_its_status(
    client: httpx2.AsyncClient, status: int, request_: dict[str, Any]
) -> None:
    given = {"method": "POST", "url": "/people/Ann%20B/greet", **request_}
    if callable(given.get("content")):
        given["content"] = given["content"]()
    response = await client.request(**given)
    assert response.status_code == status
    if status == 200:
        assert response.json() == {"text": "hello Ann B"}


async def test_requests_are_counted_by_their_route(
    client: httpx2.AsyncClient, metrics: CollectorRegistry
) -> None:
    await client.post("/people/Ann/greet", content=b'{"text": "hello"}', headers=JSON)
    labels = {"method": "POST", "route": "/people/{name}/greet", "status": "200"}
    assert metrics.get_sample_value("decube_http_requests_total", labels) == 1
