"""A followed log continues after a broken connection, within a limit."""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, urlsplit

import pytest
from tests.support.network.http_server import responding, send

from decube.client.kubernetes import reconnection
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.client.kubernetes.pod_streams import follow_log
from decube.client.rest import RestClient
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable
    from http.server import BaseHTTPRequestHandler

LINES = [(1, b"one\n"), (2, b"2 a\r\n"), (2, b"\n"), (2, b"2 a\r\n"), (3, b"no line break")]
LOG = b"".join(b"2026-01-01T00:00:00.00000000%dZ %b" % line for line in LINES)


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reconnection, "_RETRY_S", 0)


async def follow(respond: Callable[[BaseHTTPRequestHandler], None], **query: str) -> bytes:
    def serve(request: BaseHTTPRequestHandler) -> None:
        return send(request, b"ok") if "/readyz" in request.path else respond(request)

    with responding(serve) as address:
        config = ClientConfig(RestClient(address, 1.0).destination, "", "")
        with closing(KubernetesClient(config)) as api:
            reconnector = reconnection.Reconnector(api, print)
            chunks = follow_log(api, ("a", "b"), {"follow": "true", **query}, reconnector)
            return b"".join([chunk async for chunk in chunks])


def send_log(request: BaseHTTPRequestHandler, size: int) -> None:
    request.wfile.write(b"HTTP/1.0 200 OK\r\ncontent-length: %d\r\n\r\n%b" % (len(LOG), LOG[:size]))


@pytest.mark.parametrize("query", [{}, {"timestamps": "true"}])
async def test_a_log_can_break_after_any_byte(query: dict[str, str]) -> None:
    """`decube logs -f` ended when the server restarted."""
    sizes, queries = iter(range(len(LOG) + 1)), []

    def respond(request: BaseHTTPRequestHandler) -> None:
        queries.append(dict(parse_qsl(urlsplit(request.path).query)))
        send_log(request, next(sizes))

    expected = LOG if query else b"".join(text for _, text in LINES)
    assert await follow(respond, tailLines="9", **query) == expected
    assert (queries[-1]["sinceTime"][-3:], "tailLines" in queries[-1]) == ("03Z", False)


async def test_an_outage_has_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reconnection, "_OUTAGE_S_MAX", 0.05)
    with pytest.raises(Unavailable, match="cannot reach"):
        await follow(lambda request: send_log(request, 1))
