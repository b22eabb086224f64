"""An installed server as its users see it, and the floods of unknown clients for its ports."""

from __future__ import annotations

import ssl
from collections import Counter
from typing import TYPE_CHECKING, Final

import grpc
import httpx2
from prometheus_client.parser import text_string_to_metric_families
from tests.support.access.secured import succeed
from tests.support.network import floods
from tests.support.pb.decube import decube_pb2_grpc
from tests.support.users import as_owner
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.pb.decube import decube_pb2

if TYPE_CHECKING:
    from tools.servers import NodeProcess

_ANY_PORT: Final = {"silence": floods.SILENCE, "handshake": floods.HANDSHAKE}
_HTTP2: Final = {"continuations": floods.CONTINUATIONS, "references": floods.REFERENCES}
FLOODS: Final = {
    "etcd": _ANY_PORT,
    "rest": {
        **_ANY_PORT,
        **_HTTP2,
        "head": floods.HEAD,
        "body": floods.unfinished_body("/api/v1/web/sessions", 900_000),
        "responses": floods.unread_responses(b"/openapi.json"),
    },
    "grpc": {
        **_ANY_PORT,
        "continuations": floods.CONTINUATIONS,
        "messages": floods.unfinished_messages(b"/grpc.health.v1.Health/Check"),
        "watches": floods.HEALTH_WATCHES,
        "compressed": floods.COMPRESSED,
    },
    "kubernetes": {**_ANY_PORT, **_HTTP2, "head": floods.HEAD},
}


class SignedInUser:
    """A user with a token and a role. Each request has a new connection."""

    def __init__(self, server: NodeProcess, name: str, role: str) -> None:
        owner = as_owner(server, reason="somebody has to create the first token")
        token = succeed(owner, "access", "tokens", "create", name).strip()
        succeed(owner, "access", "grant", role, "--user", name)
        self.authorization = f"Bearer {token}"
        self._ports = server.ports
        self._ca = (server.directory / "data/kubernetes/ca.crt").read_text()
        self._tls = ssl.create_default_context(cadata=self._ca)

    def request(self, port: str, method: str, path: str, body: object = None) -> httpx2.Response:
        """Send a request to the REST or the Kubernetes port."""
        return httpx2.request(
            method,
            f"https://127.0.0.1:{self._ports[port]}{path}",
            json=body,
            headers={"authorization": self.authorization},
            verify=self._tls,
            timeout=WAIT_S_MAX,
        )

    def _request_until_admitted(
        self, port: str, method: str, path: str, body: object = None
    ) -> httpx2.Response:
        """Repeat after a 429: evicted requests of a flood can fill the share of new connections."""
        responses: list[httpx2.Response] = []

        def is_admitted() -> bool:
            responses.append(self.request(port, method, path, body))
            return responses[-1].status_code != 429

        wait_until(is_admitted, f"{method} {path} is admitted")
        return responses[-1]

    def check_is_served(self, *, may_repeat: bool = False) -> None:
        """Use each of the three APIs, one of them with a large request.

        `may_repeat` is only for a flood of unknown clients that has just begun.
        """
        request = self._request_until_admitted if may_repeat else self.request
        request("rest", "GET", "/api/v1/pods").raise_for_status()
        large = {"metadata": {"generateName": "large-"}, "data": {"text": "x" * 900_000}}
        path = "/api/v1/namespaces/default/configmaps?dryRun=All"
        request("kubernetes", "POST", path, large).raise_for_status()
        credentials = grpc.ssl_channel_credentials(self._ca.encode())
        with grpc.secure_channel(f"127.0.0.1:{self._ports['grpc']}", credentials) as channel:
            decube_pb2_grpc.DeCubeServiceStub(channel).GetPod(
                decube_pb2.GetPodRequest(name="absent", namespace="default"),
                metadata=[("authorization", self.authorization)],
                timeout=WAIT_S_MAX,
            )

    def port_metric(self, name: str) -> Counter[tuple[str, str]]:
        """Return `decube_port_NAME` by port and share."""
        page = self._request_until_admitted("rest", "GET", "/metrics").raise_for_status().text
        lines = "\n".join(line for line in page.splitlines() if f"decube_port_{name}{{" in line)
        return Counter(
            {
                (sample.labels["port"], sample.labels["clients"]): int(sample.value)
                for family in text_string_to_metric_families(lines)
                for sample in family.samples
            }
        )
