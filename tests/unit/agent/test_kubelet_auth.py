"""Invented tokens on the kubelet's port cause only a few TokenReviews."""

from __future__ import annotations

import json
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.network.http_server import responding, send

from decube.agent.kubelet_api.auth import DelegatingAuthorizer
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.client.rest import RestClient
from decube.kit.clock import ManualClock
from decube.kit.errors import Exhausted, Unauthenticated
from decube.kit.http.server import Request
from decube.kit.net.rate_limit import FAILURES_MAX

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler


def scrape(token: str, address: str = "192.0.2.1") -> Request:
    headers = {"authorization": f"Bearer {token}"}
    return Request("GET", "/metrics", {}, b"", headers=headers, peer_address=address)


async def test_an_address_with_many_invalid_tokens_causes_no_more_reviews() -> None:
    reviewed: list[str] = []

    def respond(request: BaseHTTPRequestHandler) -> None:
        spec = json.loads(request.rfile.read(int(request.headers["Content-Length"])))["spec"]
        reviewed.append(token := spec.get("token", ""))
        status = {"authenticated": "good" in token, "user": {"username": "ann"}, "allowed": True}
        send(request, json.dumps({"status": status}).encode())

    with responding(respond) as address:
        config = ClientConfig(RestClient(f"http://{address}", 30).destination, "", "")
        with closing(KubernetesClient(config)) as api:
            authorizer = DelegatingAuthorizer(api, "one", ManualClock())
            await authorizer.authorize(scrape("good and known"))
            for number in range(FAILURES_MAX + 1):
                with pytest.raises(Unauthenticated):
                    await authorizer.authorize(scrape(f"invented {number}"))
            with pytest.raises(Exhausted, match="wait 6 s"):
                await authorizer.authorize(scrape("one more"))
            assert "one more" not in reviewed
            await authorizer.authorize(scrape("good and known"))
            await authorizer.authorize(scrape("good and new", "192.0.2.2"))
