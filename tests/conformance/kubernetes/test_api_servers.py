"""Requests of Kubernetes API servers get the responses of a real etcd.

The requests come from etcd's Go client and its `kubernetes` package, which API servers use.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.node import EtcdProcess, NodeProcess
from tests.support.peers import peer, run_peer
from tests.support.store.backends import ENGINES
from tests.support.store.front_end import ETCD_PORTS

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from tests.support.node import ServerProcess

    Pair = Callable[[str], tuple[str, str]]

# All methods that API servers call, as listed in etcd's tests for Kubernetes (coverage_test.go).
CALLED = {
    "/etcdserverpb.KV/Compact",
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/RangeStream",
    "/etcdserverpb.KV/Txn",
    "/etcdserverpb.Lease/LeaseGrant",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Watch/Watch",
}
SLOW_SEEDS = range(2, 32)


@pytest.fixture
def pair(tmp_path: Path, servers: list[ServerProcess]) -> Pair:
    """Start a node and an etcd on empty directories, with frequent progress notices."""

    def start(engine: str) -> tuple[str, str]:
        peer("kubecheck")
        settings = {"DECUBE_ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL": "200ms"}
        node = NodeProcess(tmp_path, DECUBE_STORE_ENGINE=engine, **settings)
        etcd = EtcdProcess(tmp_path, "--watch-progress-notify-interval=200ms")
        for server in (node, etcd):
            servers.append(server)
            server.ensure_started()
        return node.etcd_address, etcd.etcd_address

    return start


def check(pair: Pair, engine: str, seed: int, requests: int, timeout_s: float) -> None:
    check_pair(pair(engine), seed, requests, timeout_s)


def check_pair(pair: tuple[str, str], seed: int, requests: int, timeout_s: float) -> None:
    node, etcd = pair
    flags = (f"-reference={etcd}", f"-seed={seed}", f"-requests={requests}")
    found = run_peer("kubecheck", "compare", node, *flags, timeout_s=timeout_s)
    print(  # noqa: T201 - the count is the evidence
        f"{found['compared']} answers compared, {len(found['differences'])} differences; "
        f"longest wait for progress {found['longest_wait_for_progress_ms']} ms, "
        f"etcd's {found['reference_longest_wait_for_progress_ms']} ms"
    )
    assert found["differences"] == []
    assert found["compared"] > requests
    assert set(found["calls_by_method"]) == CALLED


@pytest.mark.parametrize("engine", ENGINES)
def test_requests_of_api_servers_get_the_responses_of_a_real_etcd(pair: Pair, engine: str) -> None:
    check(pair, engine, seed=1, requests=400, timeout_s=100)


@pytest.mark.parametrize("backend", ETCD_PORTS)
def test_requests_to_a_shared_store_get_the_responses_of_a_real_etcd(
    backend: str, tmp_path: Path
) -> None:
    peer("kubecheck")
    with (
        EtcdProcess(tmp_path, "--watch-progress-notify-interval=200ms") as etcd,
        ETCD_PORTS[backend](progress_interval_s=0.2) as address,
    ):
        etcd.ensure_started()
        check_pair((address, etcd.etcd_address), seed=1, requests=400, timeout_s=100)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", SLOW_SEEDS)
def test_many_requests_of_api_servers_get_the_responses_of_a_real_etcd(
    pair: Pair, seed: int
) -> None:
    check(pair, ENGINES[seed % len(ENGINES)], seed, requests=10_000, timeout_s=500)


def test_different_stores_are_reported(tmp_path: Path, servers: list[ServerProcess]) -> None:
    peer("kubecheck")
    (directory := tmp_path / "differs").mkdir()
    nodes = [NodeProcess(tmp_path), NodeProcess(directory, DECUBE_ETCD_MAX_REQUEST_BYTES="1000")]
    for node in nodes:
        servers.append(node)
        node.ensure_started()
    ours, other = (node.etcd_address for node in nodes)
    found = run_peer("kubecheck", "compare", ours, f"-reference={other}", "-only=large objects")
    texts = [difference["reference"]["answered"] for difference in found["differences"]]
    assert any("message larger than max" in text for text in texts)
