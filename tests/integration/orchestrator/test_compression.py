"""Large responses are compressed for clients on other machines."""

from __future__ import annotations

import asyncio
import json
from contextlib import closing
from typing import TYPE_CHECKING

import httpx2
import pytest
from tests.support.network.tcp_proxy import TcpProxy
from tests.support.network.websocket import websocket_to
from tests.support.orchestrator.server import Orchestrator
from tools.ports import free_port

from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.client.rest import RestClient
from decube.kube.kinds import CONFIG_MAPS

if TYPE_CHECKING:
    from collections.abc import Iterator

SERVER_IP, CLIENT_IP = "127.0.0.2", "127.0.0.1"
MAPS = "/api/v1/namespaces/default/configmaps"
JSON, PROTOBUF = "application/json", "application/vnd.kubernetes.protobuf"
TEXT, COUNT = "text " * 40_000, 5


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    directory, rest = tmp_path_factory.mktemp("orchestrator"), f"{SERVER_IP}:{free_port()}"
    with Orchestrator(directory, SERVER_IP) as opened:
        opened.command += ["--rest-address", rest]
        opened.rest_address, opened.ready_url = rest, f"http://{rest}/health"
        opened.ensure_started()
        item = {"apiVersion": "v1", "kind": "ConfigMap", "data": {"text": TEXT}}
        items = (json.dumps({**item, "metadata": {"name": f"map-{n}"}}) for n in range(COUNT))
        opened.kubectl("create", "-f-", given="\n".join(items))
        yield opened


def get(
    server: Orchestrator, path: str, source: str, accept: str, encoding: str
) -> httpx2.Response:
    config = load_client_config(server.kubeconfig)
    assert config.destination.context is not None
    transport = httpx2.HTTPTransport(config.destination.context, local_address=source)
    headers = {"accept": accept, "accept-encoding": encoding}
    with httpx2.Client(transport=transport, headers=headers) as client:
        return client.get(f"https://{server.kubernetes_address}{path}").raise_for_status()


@pytest.mark.parametrize("accept", [JSON, PROTOBUF])
@pytest.mark.parametrize(("path", "count"), [(MAPS, COUNT), (f"{MAPS}/map-0", 1)])
def test_large_responses(server: Orchestrator, path: str, count: int, accept: str) -> None:
    response = get(server, path, CLIENT_IP, accept, "br, GZip;q=0.5")
    assert response.headers["content-type"] == accept
    assert response.content.count(TEXT.encode()) == count
    assert response.num_bytes_downloaded < len(TEXT)


@pytest.mark.parametrize(
    ("path", "source", "encoding"),
    [
        (MAPS, SERVER_IP, "gzip"),
        (MAPS, CLIENT_IP, "identity"),
        (MAPS, CLIENT_IP, "gzip;q=0"),
        (f"{MAPS}?watch=1&timeoutSeconds=1", CLIENT_IP, "gzip"),
        ("/api/v1/namespaces", CLIENT_IP, "gzip"),
    ],
)
def test_other_responses_stay_as_they_are(
    server: Orchestrator, path: str, source: str, encoding: str
) -> None:
    assert "content-encoding" not in get(server, path, source, JSON, encoding).headers


def test_a_compressed_document_is_not_compressed_again(server: Orchestrator) -> None:
    response = get(server, "/openapi/v2", CLIENT_IP, JSON, "gzip")
    assert response.headers["content-encoding"] == "gzip"
    assert "definitions" in response.json()


def test_discovery_is_compressed_although_it_is_small(server: Orchestrator) -> None:
    accept = f"{JSON};g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
    remote, local = (get(server, "/apis", ip, accept, "gzip") for ip in (CLIENT_IP, SERVER_IP))
    assert remote.json() == local.json()
    assert remote.num_bytes_downloaded < local.num_bytes_downloaded / 5


async def test_a_websocket_has_no_content_encoding(server: Orchestrator) -> None:
    headers = {"Accept-Encoding": "gzip", "Sec-WebSocket-Protocol": "decube.stream"}
    async with websocket_to(f"http://{server.rest_address}/openapi.json", **headers) as client:
        assert (await client.read()).payload.startswith(b"{")


def test_kubectl_reads_a_compressed_list(server: Orchestrator) -> None:
    assert server.kubectl("get", "configmaps", "-ojson").count(TEXT) == COUNT


async def test_our_clients_request_compression(server: Orchestrator) -> None:
    async with TcpProxy(server.kubernetes_address) as api, TcpProxy(server.rest_address) as rest:
        api.response_bytes_max = rest.response_bytes_max = 100_000
        assert "paths" in RestClient(rest.address, 30).call("GET", "/openapi.json")
        config = load_client_config(server.kubeconfig)
        destination = config.destination._replace(host=CLIENT_IP, port=api.port)
        with closing(KubernetesClient(config._replace(destination=destination))) as client:
            items, _ = await client.list(CONFIG_MAPS, {}, "default")
        assert [item["data"].get("text") for item in items].count(TEXT) == COUNT
        await asyncio.sleep(0.01)  # asyncio closes the sockets with the next steps of its loop
