"""Responses of etcd members."""

from __future__ import annotations

import asyncio
import ssl
import threading
from typing import TYPE_CHECKING

import msgspec
from tests.support.network.http_server import responding, send

from decube.etcd_clusters.etcd_api import gateway
from decube.etcd_clusters.etcd_api.client import first_response
from decube.etcd_clusters.etcd_api.gateway import Gateway, GatewayTarget, error_from_http

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler


class DecodedResponse(msgspec.Struct):
    """A response that knows which thread has decoded it."""

    thread: int = 0

    def __post_init__(self) -> None:
        """Note the thread."""
        self.thread = threading.get_ident()


def test_responses_are_decoded_in_one_thread() -> None:
    """Each call decoded in its own thread: the first ones could end the manager by SIGSEGV."""

    def respond(request: BaseHTTPRequestHandler) -> None:
        send(request, b"{}")

    with responding(respond) as address:
        target = GatewayTarget(f"http://{address}", "/version", timeout_s=5)
        response = asyncio.run(Gateway().call(target, None, DecodedResponse))
    assert response.thread == threading.get_ident()


async def test_a_call_that_a_learner_rejects_goes_to_the_next_member() -> None:
    """After a restore, the third server asked only a learner, which waited for that server."""
    rejection = b'{"code": 9, "message": "etcdserver: rpc not supported for learner"}'

    async def call(url: str) -> str:
        if url == "learner":
            raise error_from_http(url, 400, rejection)
        return url

    assert await first_response(["learner", "voter"], call) == "voter"


def test_failures_that_the_manager_acts_on_have_types() -> None:
    def said(message: str) -> type:
        return type(
            error_from_http("a", 503, msgspec.json.encode({"code": 14, "message": message}))
        )

    assert said("etcdserver: unhealthy cluster") is gateway.ClusterUnhealthy
    assert said("etcdserver: request timed out") is gateway.MemberTimeout
    assert type(gateway.unreachable("a", TimeoutError())) is gateway.MemberTimeout
    assert type(gateway.unreachable("a", ssl.SSLError())) is gateway.TlsFailure
    untrusted = gateway.unreachable("a", ssl.SSLCertVerificationError())
    assert type(untrusted) is gateway.UntrustedCertificate
