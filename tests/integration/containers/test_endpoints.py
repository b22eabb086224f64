"""The kubelet API, and the proxies and WebSockets that lead from the API to a node and its pods."""

from __future__ import annotations

import base64
import json
import socket
from typing import TYPE_CHECKING, Any

import httpx2
import pytest
from prometheus_client.parser import text_string_to_metric_families
from tests.support.network.websocket import (
    BINARY,
    CLOSE,
    CONTINUATION,
    PING,
    PONG,
    TEXT,
    websocket_to,
)
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, Containerd
from tests.support.nodes.monitoring import client_of, grant_to_account, run_monitored_pod
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.kit.crypto.trust import client_context

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.slow

NODE = "/api/v1/nodes/one/proxy"
POD = "/api/v1/namespaces/default/pods/web"
WEB = {"namespace": "default", "pod": "web"}
MAIN = {**WEB, "container": "main"}


@pytest.fixture(scope="module")
def cluster(containerd: Containerd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with containerd.network.entered(), Cluster(tmp_path_factory.mktemp("cluster")) as running:
        running.ensure_started()
        agent = Agent(running, containerd, "one", "127.0.0.1")
        agent.start()
        try:
            run_monitored_pod(running)
            yield running
            running.delete_pods("web")
        finally:
            agent.stop()


@pytest.fixture(scope="module")
def admin(cluster: Cluster) -> Iterator[httpx2.Client]:
    rule = {"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}
    token = grant_to_account(cluster, "root", rule, {"nonResourceURLs": ["*"], "verbs": ["get"]})
    with client_of(cluster, token) as client:
        wait_until(lambda: client.get(POD).is_success, "the role applies")
        yield client


def value_of(page: str, name: str, **labels: str) -> float:
    """Return the one sample of a metric with some labels."""
    (value,) = (
        sample.value
        for family in text_string_to_metric_families(page)
        for sample in family.samples
        if sample.name == name and labels.items() <= sample.labels.items()
    )
    return value


def test_cadvisor_describes_containers_pods_and_the_machine(admin: httpx2.Client) -> None:
    page = admin.get(f"{NODE}/metrics/cadvisor").text
    assert value_of(page, "container_cpu_usage_seconds_total", **MAIN, image=IMAGE) > 0
    assert value_of(page, "container_spec_memory_limit_bytes", **MAIN) == 64 << 20
    assert value_of(page, "container_spec_cpu_quota", **MAIN) == 50_000
    assert value_of(page, "container_network_transmit_packets_total", **WEB, interface="eth0") > 0
    memory = "container_memory_working_set_bytes"
    pod = value_of(page, memory, **WEB, container="")
    assert 0 < value_of(page, memory, **MAIN) < pod < value_of(page, memory, id="/")


def test_the_other_metrics_have_the_names_of_kubernetes(admin: httpx2.Client) -> None:
    page = admin.get("/api/v1/nodes/one:10250/proxy/metrics").text
    assert value_of(page, "kubelet_running_pods") == 1
    assert value_of(page, "kubelet_pod_start_duration_seconds_count") == 1
    assert (
        value_of(page, "kubelet_terminated_containers_total", container_type="init_container") == 1
    )
    assert value_of(page, "kubelet_volume_stats_capacity_bytes", persistentvolumeclaim="data") > 0
    page = admin.get(f"{NODE}/metrics/probes").text
    assert value_of(page, "prober_probe_total", **MAIN, result="successful") > 0
    page = admin.get(f"{NODE}/metrics/resource").text
    assert value_of(page, "container_memory_working_set_bytes", **MAIN) > 0
    page, pods = admin.get("/metrics").text, {"resource": "pods", "subresource": "status"}
    assert value_of(page, "apiserver_request_sli_duration_seconds_count", **pods) > 0


def test_the_node_describes_its_pods(admin: httpx2.Client) -> None:
    def get(path: str) -> Any:  # noqa: ANN401 - JSON
        return admin.get(NODE + path).raise_for_status().json()

    summary = get("/stats/summary")
    assert summary["node"]["cpu"]["usageNanoCores"] > 0
    (pod,) = summary["pods"]
    (container,) = pod["containers"]
    assert (
        container["memory"]["availableBytes"] + container["memory"]["workingSetBytes"] == 64 << 20
    )
    assert pod["ephemeral-storage"]["usedBytes"] >= container["logs"]["usedBytes"] > 0
    inodes = [container[name]["inodesUsed"] for name in ("logs", "rootfs")]
    assert (inodes[0], pod["ephemeral-storage"]["inodesUsed"]) == (1, sum(inodes))
    assert [volume["pvcRef"]["name"] for volume in pod["volume"]] == ["data"]
    for path in ("/pods", "/runningpods/", "/allocatedPods"):
        assert [item["metadata"]["name"] for item in get(path)["items"]] == ["web"]
    assert get("/allocatedPods/default/web")["status"] == {}
    assert get("/configz")["kubeletconfig"]["clusterDomain"] == "cluster.local"
    assert admin.get(f"{NODE}/exec/default/web/main").status_code == 404


def test_a_proxy_passes_all_methods_and_keeps_links_below_itself(admin: httpx2.Client) -> None:
    """OPTIONS and HEAD were rejected, and links led to the root of the API."""
    base = f"{POD}:8080/proxy"
    assert admin.get(f"{base}/").text == f'<a href="{base}/next">next</a>\n'
    assert admin.get(f"{base}/cgi-bin").headers["location"] == f"{base}/cgi-bin/"
    assert admin.get(f"{base}?a=b").headers["location"] == f"{base}/?a=b"
    assert admin.head(f"{base}/").headers["content-length"] == "25"
    for method in ("OPTIONS", "PUT", "DELETE"):
        assert admin.request(method, f"{base}/cgi-bin/chunks").text == f"{method} in chunks"


def test_links_on_the_rest_port_keep_its_prefix(cluster: Cluster, admin: httpx2.Client) -> None:
    base = f"/kubernetes{POD}:8080/proxy"
    url = f"http://{cluster.rest_address}{base}"
    assert admin.get(f"{url}/").text == f'<a href="{base}/next">next</a>\n'
    assert admin.get(url).headers["location"] == f"{base}/"


@pytest.mark.parametrize("framing", ["Transfer-Encoding=chunked", "Content-Length=100"])
def test_a_truncated_response_does_not_look_complete(admin: httpx2.Client, framing: str) -> None:
    with pytest.raises(httpx2.RemoteProtocolError, match="without sending complete message body"):
        admin.get(f"{POD}:8080/proxy/cgi-bin/truncated?{framing}")


def test_a_proxy_passes_an_upgrade(cluster: Cluster, admin: httpx2.Client) -> None:
    host, _, port = cluster.kubernetes_address.partition(":")
    context = client_context(ca_file=cluster.kubeconfig.with_name("ca.crt"))
    request = (
        f"GET {POD}:8081/proxy/ HTTP/1.1\r\nHost: {host}\r\nConnection: Upgrade\r\n"
        f"Upgrade: echo\r\nAuthorization: {admin.headers['authorization']}\r\n\r\n"
    )
    with (
        socket.create_connection((host, int(port)), WAIT_S_MAX) as plain,
        context.wrap_socket(plain, server_hostname=host) as connection,
        connection.makefile("rb") as lines,
    ):
        connection.sendall(request.encode())
        assert b" 101 " in lines.readline()
        connection.sendall(b"last\n")
        echoed = b"".join(iter(lambda: lines.readline() or b"last\n", b"last\n"))
    assert b"connection: Upgrade\r\n" in echoed
    assert b"Bearer" not in echoed


@pytest.mark.parametrize(
    ("protocol", "opcode", "payload"),
    [
        ("binary.k8s.io", BINARY, b"started\n"),
        ("base64.binary.k8s.io", TEXT, base64.b64encode(b"started\n")),
    ],
)
async def test_a_log_arrives_over_websocket(
    admin: httpx2.Client, protocol: str, opcode: int, payload: bytes
) -> None:
    headers = {"Authorization": admin.headers["authorization"], "Sec-WebSocket-Protocol": protocol}
    async with websocket_to(str(admin.base_url.join(f"{POD}/log?limitBytes=8")), **headers) as log:
        assert [await log.read(), await log.read()] == [(opcode, b""), (opcode, payload)]
        assert (await log.read()).opcode == CLOSE


async def test_ports_are_forwarded_over_websocket(admin: httpx2.Client) -> None:
    """As the clients for Python and JavaScript do it. The runtime got no ports, and closed."""
    headers = {
        "Authorization": admin.headers["authorization"],
        "Sec-WebSocket-Protocol": "v4.channel.k8s.io",
    }
    url = str(admin.base_url.join(f"{POD}/portforward"))
    async with websocket_to(f"{url}?ports=8080,8080&ports=8081", **headers) as channels:
        for channel, port in enumerate((8080, 8080, 8080, 8080, 8081, 8081)):  # data and errors
            assert (await channels.read()).payload == bytes([channel]) + port.to_bytes(2, "little")
        assert (await channels.read()).payload.startswith(b"\x04HTTP/1.1 101")
    rejected = admin.get(f"{url}?ports=65536")
    assert (rejected.status_code, "not a port" in rejected.text) == (400, True)


async def test_a_command_over_websocket_sees_the_end_of_its_input(admin: httpx2.Client) -> None:
    """The protocol that can close stdin was rejected, so clients of WebSockets waited forever."""
    headers = {
        "Authorization": admin.headers["authorization"],
        "Sec-WebSocket-Protocol": "v5.channel.k8s.io, v4.channel.k8s.io",
    }
    query = "stdin=1&stdout=1&stderr=1&command=sh&command=-c&command=wc+-c+>%262%3Bexit+3"
    async with websocket_to(str(admin.base_url.join(f"{POD}/exec?{query}")), **headers) as command:
        assert (command.protocol, await command.read()) == ("v5.channel.k8s.io", (BINARY, b"\x01"))
        await command.send(BINARY, b"\x00in ", is_final=False)
        await command.send(PING)
        await command.send(CONTINUATION, b"parts")
        await command.send(BINARY, b"\xff\x00")
        assert [await command.read(), await command.read()] == [(PONG, b""), (BINARY, b"\x028\n")]
        status = (await command.read()).payload
        assert (status[0], json.loads(status[1:])["details"]["causes"][0]["message"]) == (3, "3")
        assert (await command.read()).opcode == CLOSE


async def test_spdy_is_tunnelled_over_websocket(admin: httpx2.Client) -> None:
    """`kubectl port-forward` failed behind a proxy that passes only WebSockets."""
    headers = {
        "Authorization": admin.headers["authorization"],
        "Sec-WebSocket-Protocol": "SPDY/3.1+portforward.k8s.io",
    }
    ping = bytes.fromhex("80030006 00000004 00000001")
    async with websocket_to(str(admin.base_url.join(f"{POD}/portforward")), **headers) as tunnel:
        await tunnel.send(BINARY, ping)
        echo = b""
        while len(echo) < len(ping):
            echo += (await tunnel.read()).payload
    assert echo == ping


def test_a_proxy_decodes_slashes(admin: httpx2.Client) -> None:
    """The Python client encodes those of its parameter `path`, and got 404."""
    assert admin.get(f"{NODE}/stats%2Fsummary").json()["node"]["nodeName"] == "one"
    base = f"{POD}:8080/proxy"
    assert admin.get(f"{base}/%2Findex.html").text == f'<a href="{base}/next">next</a>\n'
