"""Several servers on one etcd share its data, and one of them leads."""

from __future__ import annotations

import json
import os
import signal
import socket
from typing import TYPE_CHECKING, Any

import httpx2
import pytest
from tests.support.cli import Cli
from tests.support.node import EtcdProcess, NodeProcess
from tests.support.users import logged_in, turn_on_access_control
from tests.support.waiting import WAIT_S_MAX, pause, wait_until

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.node import ServerProcess

TTL_S = 3


def get(node: NodeProcess, path: str) -> httpx2.Response:
    return httpx2.get(f"http://{node.rest_address}{path}", timeout=WAIT_S_MAX)


def info(node: NodeProcess) -> dict[str, Any]:
    """Return the facts of a server."""
    reported: dict[str, Any] = get(node, "/node/info").json()
    return reported


def leads(node: NodeProcess) -> bool:
    """Return whether a server reports that it leads."""
    return bool(get(node, "/health").json()["is_leader"])


def agree_on_leader(nodes: list[NodeProcess]) -> bool:
    """Return whether exactly one server reports that it leads, and all report its address.

    Any of them can lead: on a busy machine a leader can miss its TTL, and another takes over.
    """
    reported = [info(node) for node in nodes]
    leading = [
        node.rest_address for node, info in zip(nodes, reported, strict=True) if info["is_leader"]
    ]
    return [info["leader_addr"] for info in reported] == leading * len(nodes)


def wait_until_they_agree(*nodes: NodeProcess) -> None:
    """Wait until all servers report one leader. A failure includes their facts and logs."""
    try:
        wait_until(lambda: agree_on_leader(list(nodes)), "all servers report one leader")
    except AssertionError as error:
        error.add_note("\n".join(f"{info(node)}\n{node.last_output()}" for node in nodes))
        raise


@pytest.fixture
def etcd(tmp_path: Path, servers: list[ServerProcess]) -> EtcdProcess:
    process = EtcdProcess(tmp_path)
    servers.append(process)
    process.ensure_started()
    return process


@pytest.fixture
def leader_ttl() -> str:
    return f"{TTL_S}s"


@pytest.fixture
def pair(
    etcd: EtcdProcess, tmp_path: Path, servers: list[ServerProcess], leader_ttl: str
) -> tuple[NodeProcess, NodeProcess]:
    """Start two servers with one etcd; the first leads."""
    nodes = []
    for name in ("a", "b"):
        directory = tmp_path / name
        directory.mkdir()
        node = NodeProcess(
            directory,
            DECUBE_NODE_ID=name,
            DECUBE_STORE_BACKEND="etcd",
            DECUBE_STORE_ENDPOINTS=etcd.etcd_address,
            DECUBE_STORE_LEADER_TTL=leader_ttl,
        )
        servers.append(node)
        node.ensure_started()
        wait_until(lambda: info(node)["leader_addr"], f"{name} reports a leader")  # noqa: B023
        nodes.append(node)
    return nodes[0], nodes[1]


def test_servers_share_the_store_and_agree_on_the_leader(
    pair: tuple[NodeProcess, NodeProcess], etcd: EtcdProcess
) -> None:
    first, second = pair
    wait_until_they_agree(first, second)
    created = httpx2.post(
        f"http://{first.rest_address}/api/v1/pods", json={"name": "shared"}, timeout=WAIT_S_MAX
    )
    assert created.status_code == 201
    assert get(second, "/api/v1/pods/shared").status_code == 200
    # Neither server has an etcd port. Both report the address of the shared etcd.
    assert info(second)["etcd_address"] == etcd.etcd_address
    cli = Cli(
        {"DECUBE_ADDRESS": second.rest_address},
        reason="it reads from the etcd that the server names",
    )
    kv = cli("kv", "get", "--prefix", "/decube/pods/")
    assert "shared" in kv.stdout
    warnings = [line for line in second.log.read_text().splitlines() if '"warning"' in line]
    assert sum("this server has no etcd API" in line for line in warnings) == 1


def test_when_the_leader_is_killed_the_other_leads(
    pair: tuple[NodeProcess, NodeProcess],
) -> None:
    first, second = pair
    first.kill()
    wait_until(lambda: agree_on_leader([second]), "the other server leads, and says so")
    first.ensure_started()
    wait_until_they_agree(first, second)


@pytest.mark.parametrize("leader_ttl", ["1h"])
def test_the_restart_of_a_killed_leader_ends_its_term(
    pair: tuple[NodeProcess, NodeProcess],
) -> None:
    """All servers waited until the lease of the dead process had expired."""
    first, second = pair
    first.kill()
    first.ensure_started()
    wait_until_they_agree(first, second)


@pytest.mark.parametrize("leader_ttl", ["1h"])
def test_a_leader_that_stops_normally_is_replaced_immediately(
    pair: tuple[NodeProcess, NodeProcess],
) -> None:
    first, second = pair
    # The leader has received only half of this request, so that draining takes some time.
    host, port = first.rest_address.split(":")
    with socket.create_connection((host, int(port))) as half:
        half.sendall(b"POST /api/v1/pods HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 9\r\n\r\n{")
        assert leads(first), "answered after the half request was read"
        os.kill(first.pid, signal.SIGTERM)
        wait_until(lambda: leads(second), "the other server leads")
        process = first.process
        assert process is not None
        assert process.poll() is None, "the old leader still drains"
    assert process.wait(timeout=WAIT_S_MAX) == 0


def test_a_resumed_leader_does_not_report_that_it_leads(
    pair: tuple[NodeProcess, NodeProcess],
) -> None:
    first, second = pair
    pause(first.pid)
    try:
        wait_until(lambda: leads(second), "the other server leads")
    finally:
        os.kill(first.pid, signal.SIGCONT)
    # This is true from its first response, because the server compares its term with the clock.
    assert not leads(first)
    wait_until_they_agree(first, second)


def test_status_is_unhealthy_while_etcd_is_down(tmp_path: Path, etcd: EtcdProcess) -> None:
    """It repeated `/health`, which does not check an external etcd."""
    settings = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address}
    with NodeProcess(tmp_path, **settings) as server:
        server.ensure_started()
        token = {"Authorization": f"Bearer {turn_on_access_control(server)}"}
        cli = logged_in(server, "view")

        def problems(query: str = "") -> httpx2.Response:
            url = f"http://{server.rest_address}/api/v1/problems{query}"
            return httpx2.get(url, headers=token, timeout=WAIT_S_MAX)

        assert cli("status").returncode == 0
        etcd.kill()
        wait_until(lambda: "StoreUnavailable" in problems().text, "it is seen")
        assert problems("?source=certificates").json()["problems"] == []
        done = cli("status", "-o", "json")
        health = json.loads(done.stdout)["health"]
        assert (done.returncode, health["status"]) == (7, "unhealthy")
        assert f"etcd at {etcd.etcd_address} is unreachable" in health["reason"]
        # Probes must not restart the server for it.
        assert cli("status", "--exclude", "NOSPACE").returncode == 0
        assert get(server, "/health").json()["status"] == "healthy"


def test_a_server_survives_an_outage_of_its_etcd(
    pair: tuple[NodeProcess, NodeProcess], etcd: EtcdProcess
) -> None:
    first, second = pair
    assert "StoreUnavailable" not in get(second, "/api/v1/problems").text
    etcd.kill()
    cli = Cli(
        {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address},
        reason="`doctor` probes the etcd with the settings of the server",
    )
    found = cli("doctor", "cluster/store", "-o", "json", "--data-dir", f"{first.directory}/data")
    assert f"etcd at {etcd.etcd_address} is unreachable" in found.stdout
    wait_until(lambda: not leads(first) and not leads(second), "no server reports that it leads")
    response = get(first, "/api/v1/pods")
    assert response.status_code == 503
    assert json.loads(response.content)["error"]["code"] == "unavailable"
    etcd.ensure_started()
    wait_until(lambda: leads(first) or leads(second), "one of them leads again")
    wait_until(lambda: get(first, "/api/v1/pods").status_code == 200, "the first has reconnected")
