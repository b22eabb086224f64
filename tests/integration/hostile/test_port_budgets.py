"""Each port has one budget for its clients, and unknown ones cannot take the place of users."""

from __future__ import annotations

import socket
from contextlib import ExitStack, closing, suppress
from itertools import takewhile
from queue import SimpleQueue
from typing import TYPE_CHECKING

import grpc
import httpx2
import pytest
from tests.support.access.flooded import FLOODS, SignedInUser
from tests.support.access.secured import secure, succeed
from tests.support.network import floods, http2
from tests.support.network.floods import Flooder, tls_context
from tests.support.pb.etcd import rpc_pb2_grpc
from tests.support.users import as_owner, turn_on_access_control
from tests.support.waiting import WAIT_S_MAX, wait_until
from tools.servers import NodeProcess

from decube.pb.etcd import rpc_pb2

if TYPE_CHECKING:
    import ssl
    from collections.abc import Iterator
    from pathlib import Path

MIB = 1 << 20
CONNECTIONS_MAX = 300
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
# Enough to exceed a share of 4 MiB, if what they hold is counted. As idle connections they fit.
CONNECTIONS = {"silence": 200, "handshake": 90, "head": 90, "continuations": 50}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    settings = {
        "DECUBE_API_PORT_MEMORY_BYTES": str(16 * MIB),
        "DECUBE_API_REST_MAX_CONNECTIONS": str(CONNECTIONS_MAX),
        "DECUBE_API_REST_TIMEOUT": "5m",
        "DECUBE_SECURITY_HANDSHAKE_TIMEOUT": "5m",
    }
    with NodeProcess(tmp_path_factory.mktemp("flooded"), **settings) as process:
        secure(process)
        process.ensure_started()
        yield process
        assert "panic" not in process.last_output()


@pytest.fixture(scope="module")
def ada(server: NodeProcess) -> SignedInUser:
    return SignedInUser(server, "ada", "cluster-admin")


def connect(server: NodeProcess, port: str, flood: floods.Flood) -> ssl.SSLSocket:
    plain = socket.create_connection(("127.0.0.1", server.ports[port]), WAIT_S_MAX)
    client = tls_context(flood.protocol).wrap_socket(plain)
    client.sendall(flood.sent)
    return client


@pytest.mark.parametrize(
    ("port", "what"), [(port, what) for port in FLOODS if port != "etcd" for what in FLOODS[port]]
)
def test_unknown_clients_keep_to_their_share_while_a_user_is_served(
    server: NodeProcess, ada: SignedInUser, port: str, what: str
) -> None:
    """600 unfinished requests without credentials took 841 MiB."""
    share = port, "unknown"
    evicted = ada.port_metric("evictions_total")[share]
    # A user's new connection is unknown at first. It shares the fate of a flood from its address,
    # which a busy server may still be reading.
    with closing(Flooder(has_tls=True, source="127.0.0.2")) as flooder:
        flooder.send(server.ports[port], FLOODS[port][what], CONNECTIONS.get(what, 12))
        wait_until(lambda: ada.port_metric("evictions_total")[share] > evicted, "some are evicted")
        ada.check_is_served(may_repeat=True)
        wait_until(lambda: ada.port_metric("memory_bytes")[share] <= 4 * MIB, "they fit")
    wait_until(lambda: ada.port_metric("memory_bytes")[share] == 0, "all is released")
    assert ada.port_metric("evictions_total")[port, "users"] == 0


def test_one_user_cannot_take_the_memory_of_the_others(
    server: NodeProcess, ada: SignedInUser
) -> None:
    bob = SignedInUser(server, "bob", "edit")
    unfinished = floods.unfinished_body(CONFIG_MAPS, 2 * MIB, bob.authorization)
    share = "kubernetes", "users"
    with closing(Flooder(has_tls=True, unread_s=WAIT_S_MAX)) as flooder:
        flooder.send(server.ports["kubernetes"], unfinished, 16)

        def is_rejected() -> bool:
            # A busy server may not have read the others yet, and then waits for this body too.
            client = clients.enter_context(connect(server, "kubernetes", unfinished))
            client.settimeout(2)
            with suppress(TimeoutError):
                return client.recv(1024).startswith(b"HTTP/1.1 429 ")
            return False

        with ExitStack() as clients:
            wait_until(is_rejected, "a further request is rejected")
        assert ada.port_metric("rejections_total")[share] > 0
        assert ada.port_metric("memory_bytes")[share] > 16 * MIB
        ada.check_is_served()
    wait_until(lambda: ada.port_metric("memory_bytes")[share] < MIB, "all is released")
    bob.check_is_served()


@pytest.mark.parametrize(
    ("port", "path", "role", "status"),
    [
        ("rest", "/api/v1/pods", "", 401),
        ("rest", "/api/v1/pods", "view", 403),
        ("kubernetes", CONFIG_MAPS, "view", 403),
        ("kubernetes", "/decube/v1/node-certificates", "", 403),
        ("kubernetes", "/decube/v1/kubelet-certificates", "", 403),
    ],
)
def test_a_request_is_denied_before_its_body(
    server: NodeProcess, port: str, path: str, role: str, status: int
) -> None:
    authorization = SignedInUser(server, f"{port}-viewer", role).authorization if role else ""
    with connect(server, port, floods.unfinished_body(path, 0, authorization)) as client:
        assert client.recv(1024).startswith(b"HTTP/1.1 %d " % status)


def test_a_call_is_denied_before_its_message(server: NodeProcess) -> None:
    call = floods.unfinished_messages(b"/proto.DeCubeService/CreatePod")
    with connect(server, "grpc", call) as client:
        heads = (head for kind, _, head in http2.frames_of(client) if kind == http2.Kind.HEADERS)
        assert b"clients without credentials may not create pods" in next(heads)


def test_with_access_control_anonymous_etcd_clients_keep_to_their_share(tmp_path: Path) -> None:
    """Their unfinished messages took the buffers that the owner's large writes need."""
    settings = {"DECUBE_API_PORT_MEMORY_BYTES": str(16 * MIB), "DECUBE_ETCD_MAX_CONNECTIONS": "40"}
    with NodeProcess(tmp_path, **settings) as node, closing(Flooder(has_tls=False)) as flooder:
        node.ensure_started()
        turn_on_access_control(node)
        owner = as_owner(node, reason="it is about the owner's share of the etcd port")

        def evictions() -> int:
            page = httpx2.get(f"http://{node.etcd_address}/metrics").text
            series = 'decube_port_evictions_total{port="etcd",clients="unknown"} '
            return int(page.partition(series)[2].split()[0])

        flooder.send(node.ports["etcd"], floods.unfinished_messages(b"/etcdserverpb.KV/Put"), 12)
        wait_until(evictions, "some are evicted")
        flooder.send(node.ports["etcd"], floods.SILENCE, 100)
        succeed(owner, "kv", "put", "large", "x" * 1_000_000, f"--endpoints={node.etcd_address}")


def test_etcd_watchers_count_until_they_are_canceled(tmp_path: Path) -> None:
    """A stream could hold 100,000 watchers with keys of a megabyte, and count as 2 KiB."""
    requests = SimpleQueue[rpc_pb2.WatchRequest | None]()
    with NodeProcess(tmp_path, DECUBE_API_PORT_MEMORY_BYTES=str(16 * MIB)) as node:
        node.ensure_started()
        with grpc.insecure_channel(node.etcd_address) as channel:
            stub = rpc_pb2_grpc.WatchStub(channel)
            responses = stub.Watch(iter(requests.get, None), timeout=WAIT_S_MAX)

            def create(range_end: bytes = b"") -> rpc_pb2.WatchResponse:
                watcher = rpc_pb2.WatchCreateRequest(key=b"k" * 8_000, range_end=range_end)
                requests.put(rpc_pb2.WatchRequest(create_request=watcher))
                response: rpc_pb2.WatchResponse = next(responses)
                return response

            assert all("range is empty" in create(b"a").cancel_reason for _ in range(500))
            created = list(takewhile(lambda one: not one.canceled, (create() for _ in range(600))))
            assert 0 < len(created) < 500
            assert "too many requests" in create().cancel_reason
            cancel = rpc_pb2.WatchCancelRequest(watch_id=created[0].watch_id)
            requests.put(rpc_pb2.WatchRequest(cancel_request=cancel))
            assert next(responses).canceled
            assert not create().canceled
            requests.put(None)
