"""An agent's heartbeats and reports cost a server little, also after an outage."""

from __future__ import annotations

import asyncio
import gzip
import json
from contextlib import closing
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import WAIT_S_MAX

from decube.agent.node_state.lease import NodeLeaseRenewer
from decube.agent.node_state.watch_stream import WatchStream
from decube.client.http_client import Request, Response
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable
from decube.kube.kinds import LEASES, NODES
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.kube.networks import RESERVED_ADDRESSES_PATH
from decube.kube.usage.history import USAGE_PATH
from decube.kube.usage.kinds import NODE_METRICS, NODE_REPORTS

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from decube.client.destination import ServerAddress

CLOCK = SystemClock()
GZIP = (("content-encoding", "gzip"),)


class RecordingClient(KubernetesClient):
    sent: list[Request]

    async def send(self, request: Request, server: ServerAddress | None = None) -> Response:
        self.sent.append(request)
        return await super().send(request, server)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("reports")) as found:
        found.ensure_started()
        yield found


@pytest.fixture
async def api(server: Orchestrator) -> AsyncIterator[RecordingClient]:
    with closing(RecordingClient(load_client_config(server.kubeconfig))) as client:
        client.sent = []
        yield client


async def test_a_heartbeat_is_one_request_unless_the_lease_has_changed(
    server: Orchestrator, api: RecordingClient
) -> None:
    heartbeat, key = NodeLeaseRenewer(api, "one"), (NODE_LEASE_NAMESPACE, "one")

    async def methods_of_heartbeat() -> list[str]:
        api.sent.clear()
        await heartbeat.send(CLOCK.now())
        return [request.method for request in api.sent]

    await heartbeat.send(CLOCK.now())
    created = await api.get(LEASES, *key)
    server.kill()
    with pytest.raises(Unavailable):
        await heartbeat.send(CLOCK.now())
    server.ensure_started()
    assert await methods_of_heartbeat() == ["PUT"]
    renewed = await api.get(LEASES, *key)
    assert renewed["metadata"] == created["metadata"], "a renewal is not written to the store"
    assert renewed["spec"]["renewTime"] > created["spec"]["renewTime"]

    await api.patch(LEASES, *key, {"metadata": {"labels": {"a": "b"}}})
    assert await methods_of_heartbeat() == ["PUT", "POST", "GET", "PUT"]
    assert await methods_of_heartbeat() == ["PUT"]


@pytest.mark.parametrize(("spread_s", "headers"), [(2, ()), (20, GZIP)])
async def test_reports_are_compressed_in_a_large_cluster(
    api: RecordingClient, spread_s: int, headers: object
) -> None:
    name = f"node-{spread_s}"
    await api.create(NODES, "", {"metadata": {"name": name}})
    await api.call("GET", NODES.path(""))  # A list waits for the watch cache.
    stream = api.multiplexer = WatchStream(api, name)
    stream._spread_s = spread_s
    usage = {"name": name, "windowSeconds": 10, "cpuNanoCores": 10**9, "memoryBytes": 1}
    sample = {"node": name, "minute": int(CLOCK.unix_s() // 60) - 2, "usage": {"cpu": 3}}
    await api.post_report(NODE_REPORTS.path(), json.dumps({"nodes": [usage]}).encode())
    await api.post_report(USAGE_PATH, json.dumps({"samples": [sample]}).encode())
    assert [request.headers for request in api.sent[2:]] == [headers, headers]

    history = await api.call("GET", f"{USAGE_PATH}{NODES.path('', name)}?range=1h")
    assert 3 in history["series"]["cpu"]
    assert (await api.call("GET", NODE_METRICS.path("", name)))["usage"]["cpu"] == "1"


async def test_reports_of_a_large_cluster_give_way_to_the_stream(api: RecordingClient) -> None:
    stream = api.multiplexer = WatchStream(api, "one")
    stream.is_interrupted = True
    await api.post_report(USAGE_PATH, b'{"samples": []}')
    stream._spread_s = 20
    with pytest.raises(Unavailable):
        await api.post_report(USAGE_PATH, b'{"samples": []}')
    assert len(api.sent) == 1


@pytest.mark.parametrize(
    ("body", "status"),
    [
        pytest.param(b"{}", 400, id="not compressed"),
        pytest.param(gzip.compress(b'{"samples": []}', mtime=0)[:-4], 400, id="cut off"),
        pytest.param(gzip.compress(b'{"samples": []}', mtime=0) * 2, 400, id="twice"),
        pytest.param(gzip.compress(b" " * (4 << 20), mtime=0), 413, id="too large"),
    ],
)
async def test_a_compressed_report_is_checked(
    api: RecordingClient, body: bytes, status: int
) -> None:
    assert (await api.send(Request("POST", USAGE_PATH, body, headers=GZIP))).status == status


async def test_the_reserved_addresses_of_many_nodes_are_compressed(api: RecordingClient) -> None:
    for number in range(20):
        ips = [{"type": "InternalIP", "address": f"198.18.{number}.{n}"} for n in range(1, 11)]
        node = {"metadata": {"name": f"machine-{number}"}, "status": {"addresses": ips}}
        await api.create(NODES, "", node)
    async with asyncio.timeout(WAIT_S_MAX):
        while "198.18.19.10" not in (await api.call("GET", RESERVED_ADDRESSES_PATH))["machines"]:  # noqa: ASYNC110 - a cache
            await asyncio.sleep(0.02)

    async def body_for(encoding: str) -> bytes:
        request = Request("GET", RESERVED_ADDRESSES_PATH, headers=(("accept-encoding", encoding),))
        async with api.stream(request, WAIT_S_MAX) as (_, chunks):
            return b"".join([chunk async for chunk in chunks])

    assert gzip.decompress(await body_for("gzip")) == await body_for("identity")
