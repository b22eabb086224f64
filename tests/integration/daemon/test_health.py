"""Health checks report a store that stopped writing, and the alarm NOSPACE."""

from __future__ import annotations

import json
import shutil
from typing import TYPE_CHECKING

import grpc
import httpx2
from grpc_health.v1 import health_pb2, health_pb2_grpc
from tests.support.cli import Cli
from tests.support.pb.etcd import rpc_pb2_grpc
from tests.support.users import logged_in, turn_on_access_control
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.model.reserved_keys import OWNER_HEADER, OWNER_TOKEN_FILE
from decube.pb.etcd import rpc_pb2

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

SERVING = health_pb2.HealthCheckResponse.SERVING
NOT_SERVING = health_pb2.HealthCheckResponse.NOT_SERVING


def health(node: NodeProcess, query: str = "") -> httpx2.Response:
    return httpx2.get(f"http://{node.rest_address}/health{query}", timeout=WAIT_S_MAX)


def health_over_grpc(node: NodeProcess) -> set[int]:
    """Return the statuses of the server and of DeCube's service in gRPC's health service."""
    with grpc.insecure_channel(node.grpc_address) as channel:
        stub = health_pb2_grpc.HealthStub(channel)
        return {
            stub.Check(health_pb2.HealthCheckRequest(service=service)).status
            for service in ("", "proto.DeCubeService")
        }


def set_alarm(node: NodeProcess, action: rpc_pb2.AlarmRequest.AlarmAction) -> None:
    with grpc.insecure_channel(node.etcd_address) as channel:
        request = rpc_pb2.AlarmRequest(action=action, alarm=rpc_pb2.NOSPACE)
        token = (node.directory / "data" / OWNER_TOKEN_FILE).read_text().strip()
        rpc_pb2_grpc.MaintenanceStub(channel).Alarm(request, metadata=((OWNER_HEADER, token),))


def test_a_server_whose_store_stopped_writing_is_unhealthy(node: NodeProcess) -> None:
    node.ensure_started()
    assert (health(node).status_code, health_over_grpc(node)) == (200, {SERVING})
    turn_on_access_control(node)
    viewer = logged_in(node, "view")
    shutil.rmtree(node.directory / "data")
    wait_until(lambda: health(node).status_code == 503, "REST reports it")
    reported = health(node, "?exclude=NOSPACE").json()
    assert reported["status"] == "unhealthy"
    assert "the data directory was removed" in reported["reason"]
    assert {"timestamp", "is_leader"} <= reported.keys()
    wait_until(lambda: health_over_grpc(node) == {NOT_SERVING}, "gRPC reports it")
    status = viewer("status")
    assert status.returncode == 7
    assert "unhealthy" in status.stdout
    assert "the data directory was removed" in status.stdout


def test_the_alarm_nospace_makes_a_server_unhealthy_unless_excluded(node: NodeProcess) -> None:
    node.ensure_started()
    turn_on_access_control(node)
    cli = logged_in(node, "view")
    set_alarm(node, rpc_pb2.AlarmRequest.ACTIVATE)
    response = health(node)
    assert response.status_code == 503
    assert (response.json()["status"], response.json()["reason"]) == ("unhealthy", "ALARM NOSPACE")
    status = cli("status", "-o", "json")
    assert status.returncode == 7
    assert json.loads(status.stdout)["health"]["reason"] == "ALARM NOSPACE"
    # Reads and deletes still work, and a restart would interrupt them.
    assert health(node, "?exclude=NOSPACE").status_code == 200
    assert cli("status", "--exclude", "NOSPACE").returncode == 0
    # `decube health` rejected an address, which `decube status` takes.
    address = "--address", f"http://{node.rest_address}"
    assert (cli("health", *address).returncode, cli("health", *address).stdout) == (
        7,
        "unhealthy: ALARM NOSPACE\n",
    )
    assert cli("health", *address, "--exclude", "NOSPACE").stdout == "healthy\n"
    assert health_over_grpc(node) == {SERVING}
    assert health(node, "?exclude=NONE").status_code == 400
    set_alarm(node, rpc_pb2.AlarmRequest.DEACTIVATE)
    assert health(node).status_code == 200
    assert cli("status").returncode == 0


def test_a_probe_of_a_named_data_directory_needs_no_settings(node: NodeProcess) -> None:
    node.ensure_started()
    misspelled = {"DECUBE_NO_SUCH_SETTING": "1"}
    running = Cli(
        {"DECUBE_NODE_DATA_DIR": str(node.directory / "data"), **misspelled},
        reason="a probe runs on the server's machine",
    )
    assert running("health").stdout == "healthy\n"
    # Without a server there, the settings may be the reason.
    missing = Cli(
        {"DECUBE_NODE_DATA_DIR": str(node.directory / "other"), **misspelled},
        reason="a probe runs on the server's machine",
    )
    assert "DECUBE_NO_SUCH_SETTING: no such setting" in missing("health").stderr
