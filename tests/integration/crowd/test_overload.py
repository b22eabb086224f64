"""The server's memory stays bounded with very many clients, connections and watchers.

It rejects excess requests with etcd's error, and slow readers do not delay others.
"""

from __future__ import annotations

import json
import resource
import socket
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.network.http2 import HELLO, RawConnection
from tests.support.peers import peer, run_peer
from tests.support.processes.usage import ProcessUse, wait_until_files_are_open
from tests.support.tools import require

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.node import NodeProcess

CLIENTS = 20_000
IDLE_CONNECTIONS = 5_000
# An idle connection costs about 19 KB (see the limits); the bound leaves room for the allocator.
IDLE_CONNECTION_KIB_MAX = 32
WATCHERS = 10_000
STALLED = 100


def crowd(command: str, node: NodeProcess, *flags: str, timeout_s: float = 100) -> dict[str, Any]:
    found = run_peer("crowd", command, node.etcd_address, *flags, timeout_s=timeout_s)
    print(json.dumps(found))  # noqa: T201 - the measured values
    return found


@pytest.fixture
def open_files() -> Iterator[int]:
    """Raise the limit on open files to the hard limit, for the test and the server it starts."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    yield hard
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.fixture
def use(node: NodeProcess, open_files: int) -> ProcessUse:  # noqa: ARG001 - set before the start
    peer("crowd")
    node.ensure_started()
    return ProcessUse(node.pid)


def test_all_of_20000_clients_get_a_response(node: NodeProcess, use: ProcessUse) -> None:
    with use.peak_within(256):
        found = crowd("clients", node, f"-clients={CLIENTS}", "-puts=1")
    assert found["errors"] == 0, found["error"]
    assert found["answered"] + found["shed"] == CLIENTS


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_requests_beyond_the_memory_limit_are_rejected(node: NodeProcess, use: ProcessUse) -> None:
    """Two gigabytes of simultaneous requests need little memory besides the stored values."""
    use.reset_peak()
    before = use.memory_mib()
    value_bytes = 100_000
    flags = (f"-clients={CLIENTS}", f"-value-bytes={value_bytes}", "-puts=1")
    found = crowd("clients", node, *flags, timeout_s=500)
    assert found["errors"] == 0, found["error"]
    assert found["shed"] > 0
    assert found["answered"] + found["shed"] == CLIENTS
    stored_mib = found["answered"] * value_bytes >> 20
    # The margin is for requests that are received, wait for the writer, or are being written.
    assert use.peak_mib() <= before + stored_mib + 1_280


def check_watchers(
    node: NodeProcess, use: ProcessUse, watchers: int, stalled: int, timeout_s: float
) -> None:
    puts = 400
    flags = (f"-watchers={watchers}", f"-stalled={stalled}", f"-puts={puts}")
    with use.peak_within(256):
        found = crowd("watchers", node, *flags, timeout_s=timeout_s)
    delivered = puts * 10
    assert found["latency_alone"]["count"] == delivered
    assert found["latency_beside_stalled_readers"]["count"] == delivered
    caught_up = found["stalled_readers_that_caught_up"]
    assert caught_up + found["stalled_readers_that_were_disconnected"] == stalled
    assert caught_up == stalled


def test_stalled_watchers_do_not_delay_others_and_catch_up_later(
    node: NodeProcess, use: ProcessUse
) -> None:
    check_watchers(node, use, WATCHERS // 10, STALLED // 10, timeout_s=100)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_hundred_stalled_watchers_do_not_delay_ten_thousand(
    node: NodeProcess, use: ProcessUse
) -> None:
    check_watchers(node, use, WATCHERS, STALLED, timeout_s=500)


def check_idle(node: NodeProcess, use: ProcessUse, connections: int) -> None:
    require("many open files")
    wait_until_files_are_open(node.directory / "data")
    before_mib, before_files = use.memory_mib(), use.files()
    with ExitStack() as open_ones:
        held = [
            open_ones.enter_context(RawConnection(node.etcd_address, hello=HELLO))
            for _ in range(connections)
        ]
        assert all(connection.is_open() for connection in held)
        assert use.files() == before_files + connections
        grown_kib = (use.memory_mib() - before_mib) * 1024
        assert grown_kib <= connections * IDLE_CONNECTION_KIB_MAX + 8192
    with socket.create_connection(node.etcd_address.rsplit(":", 1), timeout=30):
        pass


def test_a_thousand_idle_connections_need_little_memory(node: NodeProcess, use: ProcessUse) -> None:
    check_idle(node, use, IDLE_CONNECTIONS // 5)


@pytest.mark.slow
def test_five_thousand_idle_connections_need_little_memory(
    node: NodeProcess, use: ProcessUse
) -> None:
    check_idle(node, use, IDLE_CONNECTIONS)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_list_of_a_gigabyte_is_sent_without_doubling_memory(
    node: NodeProcess, use: ProcessUse
) -> None:
    """One response contains all objects, which the server already has in memory."""
    written = crowd("list", node, timeout_s=500)
    with use.peak_within(128):
        read = crowd("list", node, "-objects=0", timeout_s=500)
    assert read["bytes"] >= written["bytes"] == 1 << 30
