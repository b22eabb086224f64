"""Limits and other settings of the APIs have their effect on a running server."""

from __future__ import annotations

import json
import re
import resource
import socket
import subprocess
from contextlib import ExitStack
from typing import TYPE_CHECKING

import grpc
import httpx2
import pytest
from google.rpc import error_details_pb2
from grpc_status import rpc_status
from tests.support.network.keepalive import has_keepalive_timer
from tests.support.node import NodeProcess
from tests.support.pb.decube import decube_pb2_grpc
from tests.support.peers import PATIENT_ETCDCTL, peer
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.client.rest import RestClient
from decube.pb.decube import decube_pb2

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

LOW_LIMITS = {
    "DECUBE_NODE_ID": "narrow-7",
    "DECUBE_NODE_ADVERTISE_HOST": "decube.example",
    "DECUBE_STORE_ENGINE": "memory",
    "DECUBE_ETCD_NAME": "member-7",
    "DECUBE_ETCD_MAX_REQUEST_BYTES": "4096",
    "DECUBE_ETCD_MAX_TXN_OPS": "2",
    "DECUBE_ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL": "100ms",
    "DECUBE_API_REST_MAX_BODY_BYTES": "2048",
    "DECUBE_API_REST_MAX_CONNECTIONS": "2",
    "DECUBE_API_REST_TIMEOUT": "1s",
    "DECUBE_API_REST_IDLE_TIMEOUT": "2s",
    "DECUBE_API_GRPC_MAX_MESSAGE_BYTES": "2048",
    "DECUBE_LOGGING_LEVEL": "warning",
    "DECUBE_LOGGING_FORMAT": "console",
}


@pytest.fixture(scope="module")
def limited(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with NodeProcess(tmp_path_factory.mktemp("narrow"), **LOW_LIMITS) as node:
        node.ensure_started()
        yield node


def etcdctl(
    node: NodeProcess, *arguments: str, typed: str = ""
) -> subprocess.CompletedProcess[str]:
    command = [peer("etcdctl"), *PATIENT_ETCDCTL, f"--endpoints={node.etcd_address}", *arguments]
    return subprocess.run(
        command, input=typed, capture_output=True, text=True, timeout=WAIT_S_MAX, check=False
    )


def pods(node: NodeProcess) -> str:
    return f"http://{node.rest_address}/api/v1/pods"


def test_the_server_and_the_member_have_their_names(limited: NodeProcess) -> None:
    info = httpx2.get(f"http://{limited.rest_address}/node/info").json()
    assert info["node_id"] == "narrow-7"
    assert info["address"] == f"decube.example:{limited.ports['rest']}"
    members = json.loads(etcdctl(limited, "member", "list", "-w", "json").stdout)["members"]
    assert members[0]["name"] == "member-7"


def test_a_request_of_an_etcd_client_above_the_limit_is_rejected(limited: NodeProcess) -> None:
    assert etcdctl(limited, "put", "k", "x" * 3000).returncode == 0
    assert "request is too large" in etcdctl(limited, "put", "k", "x" * 5000).stderr


def test_a_transaction_above_the_limit_of_operations_is_rejected(limited: NodeProcess) -> None:
    two, three = (
        "\n\n" + "".join(f"put k{n} v\n" for n in range(count)) + "\n\n" for count in (2, 3)
    )
    assert etcdctl(limited, "txn", typed=two).returncode == 0
    assert "too many operations" in etcdctl(limited, "txn", typed=three).stderr


def test_idle_watches_get_progress_at_the_set_interval(limited: NodeProcess) -> None:
    command = [peer("etcdctl"), f"--endpoints={limited.etcd_address}", "watch", "idle"]
    with subprocess.Popen([*command, "--progress-notify"], stdout=subprocess.PIPE) as watching:
        assert watching.stdout is not None
        try:
            assert b"progress notify" in watching.stdout.readline()
        finally:
            watching.kill()


def test_bodies_connections_and_slow_clients_of_rest_have_limits(
    limited: NodeProcess,
) -> None:
    large = {"name": "a", "annotations": {"note": "x" * 3000}}
    assert httpx2.post(pods(limited), json=large).status_code == 413
    host, _, port = limited.rest_address.rpartition(":")
    open_ones = [socket.create_connection((host, int(port)), WAIT_S_MAX) for _ in range(2)]
    with open_ones[0] as first, open_ones[1] as second:
        # Two idle connections reach the limit, so the server refuses a third immediately. It closes
        # the idle ones after the timeout of a second.
        with socket.create_connection((host, int(port)), WAIT_S_MAX) as third:
            assert b" 503 " in third.recv(1024)
        owner_socket = limited.directory / "data" / "rest.sock"
        assert RestClient(f"unix:{owner_socket}", WAIT_S_MAX).call("GET", "/node/info")
        for waiting in (first, second):
            response = waiting.recv(1024)
            assert response == b"" or b" 408 " in response
    assert "too many connections" in limited.last_output()


def test_an_idle_connection_to_rest_is_closed(limited: NodeProcess) -> None:
    """The time was always 75 s, less than that of many load balancers."""
    host, _, port = limited.rest_address.rpartition(":")
    with socket.create_connection((host, int(port)), 60) as idle, idle.makefile("rb") as responses:
        idle.sendall(f"GET /health HTTP/1.1\r\nHost: {limited.rest_address}\r\n\r\n".encode())
        response = responses.read()
    assert response.startswith(b"HTTP/1.1 200 ")
    assert b"connection: close" not in response.lower()


def test_the_etcd_port_probes_idle_connections(limited: NodeProcess) -> None:
    """Without TCP keep-alive, a NAT dropped quiet watches."""
    host, _, port = limited.etcd_address.rpartition(":")
    with socket.create_connection((host, int(port)), WAIT_S_MAX) as idle:
        wait_until(lambda: has_keepalive_timer(int(port), idle.getsockname()[1]), "TCP keep-alive")


def test_a_grpc_message_above_the_limit_is_rejected(limited: NodeProcess) -> None:
    pod = decube_pb2.Pod(name="a", namespace="default", annotations={"note": "x" * 3000})
    with grpc.insecure_channel(limited.grpc_address) as channel:
        stub = decube_pb2_grpc.DeCubeServiceStub(channel)
        with pytest.raises(grpc.RpcError) as rejected:
            stub.CreatePod(decube_pb2.CreatePodRequest(pod=pod))
        assert rejected.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED


def test_the_log_has_the_set_level_and_format(limited: NodeProcess) -> None:
    log = limited.last_output()
    assert "[info" not in log
    assert not re.search(r"^\{", log, re.MULTILINE)


def test_a_disabled_api_is_not_served(tmp_path: Path) -> None:
    node = NodeProcess(tmp_path, DECUBE_API_GRPC_ENABLED="false", DECUBE_STORE_ENGINE="memory")
    try:
        node.ensure_started()
        info = httpx2.get(f"http://{node.rest_address}/node/info").json()
        assert info["grpc_address"] == ""
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", node.ports["grpc"]))
    finally:
        node.kill()


def test_at_the_quota_writes_are_rejected_and_deletes_make_room(tmp_path: Path) -> None:
    node = NodeProcess(
        tmp_path, DECUBE_ETCD_QUOTA_BACKEND_BYTES="60000", DECUBE_STORE_ENGINE="memory"
    )
    try:
        node.ensure_started()
        written = 0
        while (response := etcdctl(node, "put", f"k{written}", "x" * 8000)).returncode == 0:
            written += 1
            assert written < 10, "the quota was never reached"
        assert "database space exceeded" in response.stderr
        rejected = httpx2.post(pods(node), json={"name": "a", "annotations": {"n": "x" * 9000}})
        assert rejected.status_code == 429
        assert "kv alarm disarm" in rejected.json()["error"]["details"]["hint"]
        assert "retry-after" not in rejected.headers
        large = decube_pb2.CreatePodRequest(
            pod=decube_pb2.Pod(name="a", annotations={"n": "x" * 9000})
        )
        with grpc.insecure_channel(node.grpc_address) as channel:
            with pytest.raises(grpc.RpcError) as failed:
                decube_pb2_grpc.DeCubeServiceStub(channel).CreatePod(large, timeout=WAIT_S_MAX)
            # The only detail is an ErrorInfo: without a RetryInfo, clients do not retry.
            (detail,) = rpc_status.from_call(failed.value).details
        info = error_details_pb2.ErrorInfo()
        assert detail.Unpack(info)
        assert "kv alarm disarm" in info.metadata["hint"]
        assert etcdctl(node, "get", "k0").returncode == 0
        assert etcdctl(node, "del", "k", "--prefix").returncode == 0
    finally:
        node.kill()


def test_connections_of_etcd_clients_have_a_limit(tmp_path: Path) -> None:
    node = NodeProcess(tmp_path, DECUBE_ETCD_MAX_CONNECTIONS="1", DECUBE_STORE_ENGINE="memory")
    host, _, port = node.etcd_address.rpartition(":")
    try:
        node.ensure_started()
        with socket.create_connection((host, int(port)), WAIT_S_MAX) as only:
            only.settimeout(WAIT_S_MAX)
            with socket.create_connection((host, int(port)), WAIT_S_MAX) as second:
                second.settimeout(WAIT_S_MAX)
                assert second.recv(1) == b"", "the server closes it immediately"
    finally:
        node.kill()


def test_a_server_has_more_open_files_than_its_shell(tmp_path: Path) -> None:
    """It stopped accepting at about 1,000 connections, and its store could not open files."""
    with NodeProcess(tmp_path, DECUBE_STORE_ENGINE="memory") as node:
        node.command[:0] = ["prlimit", "--nofile=256:512"]
        node.ensure_started()
        assert resource.prlimit(node.pid, resource.RLIMIT_NOFILE) == (512, 512)
        address = "127.0.0.1", node.ports["rest"]
        with ExitStack() as stack:
            for _ in range(300):
                last = stack.enter_context(socket.create_connection(address, WAIT_S_MAX))
            # The oldest of the connections without a request have made room.
            last.sendall(b"GET /health HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n")
            assert b" 200 " in last.recv(1024)
