"""Start and stop of a server: with open requests, with two signals, with `kill -9`."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import threading
from typing import TYPE_CHECKING, Any

import httpx2
import pytest
from tests.support.cli import Cli
from tests.support.node import DECUBE, NodeProcess
from tests.support.waiting import WAIT_S_MAX, wait_until

if TYPE_CHECKING:
    from pathlib import Path

MEMORY_BYTES_MAX = 120 << 20


ROOT = DECUBE.parents[2]


def resident_bytes(pid: int) -> int:
    """Return the resident memory of a process."""
    with open(f"/proc/{pid}/statm") as figures:  # noqa: PTH123 - a file of the kernel
        return int(figures.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def log_events(node: NodeProcess) -> list[dict[str, Any]]:
    """Return the events in the server's log."""
    return [json.loads(line) for line in node.log.read_text().splitlines()]


def test_the_port_chosen_for_0_is_in_the_node_file_and_the_log(tmp_path: Path) -> None:
    node = NodeProcess(tmp_path)
    node.environment = {
        "DECUBE_NODE_DATA_DIR": str(tmp_path / "data"),
        "DECUBE_NODE_LISTEN_ADDRESS": "127.0.0.1:0",
        "DECUBE_API_REST_ADDRESS": "127.0.0.1:0",
        "DECUBE_API_GRPC_ADDRESS": "127.0.0.1:0",
    }
    file = tmp_path / "data" / "node.json"
    try:
        node.start()
        wait_until(file.exists, "node.json was written")
        reported = json.loads(file.read_text())
        assert reported["pid"] == node.pid
        for name in ("rest_address", "grpc_address", "etcd_address"):
            host, _, port = reported[name].rpartition(":")
            assert (host, int(port) > 0) == ("127.0.0.1", True)
        info = httpx2.get(f"http://{reported['rest_address']}/node/info").json()
        assert info["etcd_address"] == reported["etcd_address"]
        assert info["grpc_address"] == reported["grpc_address"]
        wait_until(lambda: "ready" in node.last_output(), "the log reports the start")
        (ready,) = [event for event in log_events(node) if event["event"] == "ready"]
        assert ready["rest"] == reported["rest_address"]
        assert ready["data_dir"] == str(tmp_path / "data")
        assert node.stop() == 0
        assert not file.exists()
    finally:
        node.kill()


@pytest.mark.cold_start
def test_python_and_rust_log_with_one_schema(node: NodeProcess) -> None:
    node.ensure_started()
    assert node.stop() == 0
    events = log_events(node)
    for event in events:
        assert list(event)[:4] == ["timestamp", "level", "logger", "event"], event
    assert {event["logger"].partition(".")[0] for event in events} >= {"decube", "decube_etcd_api"}
    times = [event["timestamp"] for event in events]
    assert times == sorted(times)


def test_sigterm_drains_and_exits_0(node: NodeProcess) -> None:
    node.ensure_started()
    base = f"http://{node.rest_address}"
    lines: list[str] = []
    opened = threading.Event()

    def follow() -> None:
        with (
            httpx2.Client(timeout=60) as client,
            client.stream("GET", f"{base}/api/v1/pods?watch=true") as response,
        ):
            for line in response.iter_lines():
                lines.append(line)
                opened.set()

    watch = threading.Thread(target=follow)
    watch.start()
    assert opened.wait(WAIT_S_MAX)
    # The server has received only half of this request when the signal arrives.
    host, port = node.rest_address.split(":")
    with socket.create_connection((host, int(port)), timeout=WAIT_S_MAX) as partial:
        body = b'{"name":"half"}'
        partial.sendall(
            b"POST /api/v1/pods HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n"
            + f"Content-Length: {len(body)}\r\n\r\n".encode()
            + body[:5]
        )
        # After this response the server has read the half request: one event loop handles both.
        assert httpx2.get(f"{base}/health").status_code == 200
        process = node.process
        assert process is not None
        process.send_signal(signal.SIGTERM)
        watch.join(WAIT_S_MAX)
        assert not watch.is_alive(), "the watch was ended by the drain"
        partial.sendall(body[5:])
        assert b"201 Created" in partial.recv(4096)
    assert process.wait(timeout=WAIT_S_MAX) == 0
    node.process = None
    node.ensure_started()
    assert httpx2.get(f"{base}/api/v1/pods/half").status_code == 200


def test_open_watches_of_etcd_clients_do_not_delay_the_stop(node: NodeProcess) -> None:
    # The stop would take this time if it waited for the watch.
    node.environment = {**node.environment, "DECUBE_NODE_SHUTDOWN_TIMEOUT": "1h"}
    node.ensure_started()
    etcd = Cli(
        {"DECUBE_ENDPOINTS": node.etcd_address}, reason="a login does not apply to the etcd port"
    )
    put = json.loads(etcd("kv", "put", "a", "1", "-o", "json").stdout)
    with etcd.start("kv", "watch", "a", "--rev", str(put["revision"])) as watch:
        assert watch.stdout is not None
        assert watch.stdout.readline() == "PUT\n", "the watch is open"
        assert node.stop() == 0


def test_a_second_signal_stops_the_server_immediately(node: NodeProcess) -> None:
    node.environment = {**node.environment, "DECUBE_NODE_SHUTDOWN_TIMEOUT": "1h"}
    node.ensure_started()
    host, port = node.rest_address.split(":")
    with socket.create_connection((host, int(port))) as half:
        half.sendall(b"POST /api/v1/pods HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 9\r\n\r\n{")
        assert httpx2.get(f"http://{node.rest_address}/health").status_code == 200
        process = node.process
        assert process is not None
        process.send_signal(signal.SIGTERM)
        wait_until(lambda: refuses(node.rest_address), "the listener closed")
        assert process.poll() is None, "the server waits for the open request"
        process.send_signal(signal.SIGTERM)
        assert process.wait(timeout=WAIT_S_MAX) == 128 + signal.SIGTERM


def refuses(address: str) -> bool:
    """Return whether the listener is closed."""
    host, port = address.split(":")
    try:
        socket.create_connection((host, int(port)), timeout=1).close()
    except OSError:
        return True
    return False


@pytest.mark.cold_start
def test_a_signal_during_the_start_exits_0(tmp_path: Path) -> None:
    cli = Cli(
        {"DECUBE_NODE_DATA_DIR": str(tmp_path), "DECUBE_STORE_CONNECT_TIMEOUT": "1h"},
        reason="it starts a server",
    )
    with cli.start("up", "--endpoints", "127.0.0.1:1") as node:
        wait_until(lambda: lock_pid(tmp_path) == node.pid, "the server locked its directory")
        wait_until(lambda: handles(node.pid, signal.SIGTERM), "the server handles signals")
        node.send_signal(signal.SIGTERM)
        assert node.wait(timeout=WAIT_S_MAX) == 0


def lock_pid(data: Path) -> int:
    """Return the pid in the lock file, or 0 without a file."""
    lock = data / "decube.lock"
    return int(lock.read_text() or 0) if lock.exists() else 0


def handles(pid: int, number: int) -> bool:
    """Return whether a process has a handler for a signal."""
    with open(f"/proc/{pid}/status") as status:  # noqa: PTH123 - a file of the kernel
        (mask,) = [line.split()[1] for line in status if line.startswith("SigCgt:")]
    return bool(int(mask, 16) >> (number - 1) & 1)


def test_after_kill_9_all_data_exists_and_the_old_node_file_is_replaced(
    node: NodeProcess,
) -> None:
    node.ensure_started()
    base = f"http://{node.rest_address}"
    created = httpx2.post(f"{base}/api/v1/pods", json={"name": "kept"}, timeout=WAIT_S_MAX)
    assert created.status_code == 201
    first = node.pid
    node.kill()
    file = node.directory / "data" / "node.json"
    assert json.loads(file.read_text())["pid"] == first, "the file of the killed process remains"
    node.ensure_started()
    assert httpx2.get(f"{base}/api/v1/pods/kept", timeout=WAIT_S_MAX).status_code == 200
    wait_until(lambda: json.loads(file.read_text())["pid"] == node.pid, "the file is new")
    assert node.stop() == 0


def test_the_service_manager_is_notified_of_start_and_stop(
    node: NodeProcess, tmp_path: Path
) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(WAIT_S_MAX)
        node.environment = {**node.environment, "NOTIFY_SOCKET": str(tmp_path / "notify")}
        node.ensure_started()
        assert manager.recv(256).decode() == f"READY=1\nMAINPID={node.pid}"
        assert node.stop() == 0
        assert manager.recv(256) == b"STOPPING=1"


@pytest.mark.cold_start
def test_an_idle_server_needs_little_memory(node: NodeProcess) -> None:
    node.ensure_started()
    assert httpx2.get(f"http://{node.rest_address}/api/v1/pods").status_code == 200
    assert resident_bytes(node.pid) < MEMORY_BYTES_MAX


def test_the_example_starts_a_server_without_warnings(node: NodeProcess) -> None:
    """The first example listened on all interfaces without TLS, below /var/lib."""
    file = ROOT / "config" / "config.yaml"
    node.command = [str(DECUBE), "up", f"--config={file}"]
    node.ensure_started()
    wait_until(lambda: "ready" in node.last_output(), "the log reports that the server is ready")
    assert not [event for event in log_events(node) if event["level"] == "warning"]
    assert node.stop() == 0


def test_the_released_example_starts_with_one_warning_for_idle_keys(
    node: NodeProcess,
) -> None:
    file = ROOT / "tests" / "unit" / "config" / "data" / "released.yaml"
    data = str(node.directory / "data")
    node.command = [str(DECUBE), f"--config={file}"]
    # The test sets only directories and ports. The other settings are from the file.
    node.environment = {
        **node.environment,
        "DECUBE_ETCD_DATA_DIR": f"{data}/etcd",
        "DECUBE_ETCD_WAL_DIR": f"{data}/etcd/wal",
    }
    node.ensure_started()
    wait_until(lambda: "ready" in node.last_output(), "the log reports the start")
    warnings = [event for event in log_events(node) if event["level"] == "warning"]
    (idle,) = [event for event in warnings if "no effect" in event["event"]]
    named = {key for keys in idle["settings"].values() for key in keys}
    assert {"etcd.heartbeat_interval", "logging.max_size", "replication.enabled"} <= named
    assert any("api.rest.cors_origins" in event.values() for event in warnings)
    assert node.stop() == 0


def test_a_listener_for_other_machines_gets_a_warning(node: NodeProcess) -> None:
    port = node.rest_address.rpartition(":")[2]
    node.environment = {**node.environment, "DECUBE_API_REST_ADDRESS": f":{port}"}
    node.ensure_started()
    wait_until(lambda: "ready" in node.last_output(), "the log reports the start")
    (warning,) = [event for event in log_events(node) if event["level"] == "warning"]
    assert "without TLS" in warning["event"]
    assert warning["listeners"] == {"api.rest.address": f"0.0.0.0:{port}"}


@pytest.mark.parametrize("engine", ["log", "disk", "memory"])
def test_the_memory_engine_loses_its_data_and_the_log_does_not(
    node: NodeProcess, engine: str
) -> None:
    node.environment = {**node.environment, "DECUBE_STORE_ENGINE": engine}
    node.ensure_started()
    base = f"http://{node.rest_address}"
    assert httpx2.post(f"{base}/api/v1/pods", json={"name": "a"}).status_code == 201
    assert node.stop() == 0
    node.ensure_started()
    expected = {"log": 200, "disk": 200, "memory": 404}[engine]
    assert httpx2.get(f"{base}/api/v1/pods/a").status_code == expected


def test_a_server_without_its_data_directory_rejects_writes(node: NodeProcess) -> None:
    node.ensure_started()
    pods = f"http://{node.rest_address}/api/v1/pods"
    assert httpx2.post(pods, json={"name": "web"}).status_code == 201
    shutil.rmtree(node.directory / "data")
    ready = f"http://{node.etcd_address}/readyz"
    wait_until(lambda: httpx2.get(ready).status_code == 503, "the server is not ready")
    rejected = httpx2.post(pods, json={"name": "api"})
    assert rejected.status_code == 503
    assert "the data directory was removed" in rejected.text
    assert httpx2.get(f"{pods}/web").status_code == 200
    wait_until(lambda: "takes no more writes" in node.last_output(), "the log reports it")


def test_a_terminal_gets_a_banner(tmp_path: Path) -> None:
    ports = [f"--{name}-address=127.0.0.1:0" for name in ("rest", "grpc", "etcd")]
    arguments = ("up", f"--data-dir={tmp_path}", *ports)
    cli = Cli(reason="it starts a server")
    code, shown = cli.on_a_terminal(*arguments, typed="\x03", after="Stop: Ctrl-C")
    assert code == 0
    assert "Web page   http://127.0.0.1:" in shown
    assert "kubectl    off without --orchestrator" in shown
