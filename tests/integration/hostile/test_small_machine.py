"""A secured server with 1 GB serves its users and nodes while unknown clients flood all ports."""

from __future__ import annotations

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.access.flooded import FLOODS, SignedInUser
from tests.support.access.secured import secure, succeed
from tests.support.network.floods import Flooder
from tests.support.processes.usage import ProcessUse
from tests.support.users import as_owner
from tests.support.waiting import wait_until
from tools.servers import DECUBE, NodeProcess

from decube.cri.cgroups import is_cgroup_v2

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = [
    pytest.mark.slow,
    pytest.mark.cold_start,
    pytest.mark.requires("root", "many open files"),
]

MEMORY_BYTES = 1_000_000_000
NODES = 3
# Each flood would take from a hundred megabytes to several gigabytes.
CONNECTIONS = {"silence": 5_000, "handshake": 2_500, "head": 2_000, "continuations": 1_500}
OTHER_CONNECTIONS = 300
# The four shares of unknown clients have 128 MiB, and evicted requests may hold as much again.
GROWTH_MIB_MAX = 300


@contextmanager
def memory_cgroup() -> Iterator[Path]:
    """Yield the file that moves a process into a new cgroup with `MEMORY_BYTES`."""
    hierarchy, limit = ("", "memory.max") if is_cgroup_v2() else ("memory", "memory.limit_in_bytes")
    group = Path("/sys/fs/cgroup", hierarchy, f"decube-test-{os.getpid()}")
    group.mkdir()
    try:
        (group / limit).write_text(str(MEMORY_BYTES))
        yield group / "cgroup.procs"
    finally:
        group.rmdir()


@contextmanager
def simulated_nodes(server: NodeProcess) -> Iterator[None]:
    kubeconfig = server.directory / "data/kubernetes/kubeconfig"
    command = [DECUBE, "simulate", "nodes", f"--count={NODES}", f"--kubeconfig={kubeconfig}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as nodes:
        try:
            assert nodes.stdout is not None
            assert f"{NODES} nodes are ready" in nodes.stdout.readline()
            yield
        finally:
            nodes.kill()


def flood(port: int, name: str) -> None:
    with closing(Flooder(has_tls=True, connections_max=1_200)) as flooder:
        for what, sent in FLOODS[name].items():
            flooder.send(port, sent, CONNECTIONS.get(what, OTHER_CONNECTIONS))


def check_a_pod_runs(ada: SignedInUser, name: str) -> None:
    """Run a pod, which needs the watch and the writes of a node."""
    pods = "/api/v1/namespaces/default/pods"
    pod = {"metadata": {"name": name}, "spec": {"containers": [{"name": "a", "image": "a"}]}}
    ada.request("kubernetes", "POST", pods, pod).raise_for_status()

    def is_running() -> bool:
        found = ada.request("kubernetes", "GET", f"{pods}/{name}").raise_for_status().json()
        return bool(found["status"]["phase"] == "Running")

    wait_until(is_running, f"pod {name} runs")
    ada.request("kubernetes", "DELETE", f"{pods}/{name}").raise_for_status()


def test_users_and_nodes_are_served_during_floods_of_all_ports(tmp_path: Path) -> None:
    with memory_cgroup() as processes, NodeProcess(tmp_path) as server:
        secure(server)
        server.command[:0] = ["sh", "-c", f'echo $$ > {processes} && exec "$@"', "sh"]
        server.ensure_started()
        ada, use = SignedInUser(server, "ada", "cluster-admin"), ProcessUse(server.pid)
        assert ada.port_metric("memory_limit_bytes")["rest", "unknown"] == 32 << 20
        with simulated_nodes(server), ThreadPoolExecutor(len(FLOODS)) as threads:
            ada.check_is_served()
            owner = as_owner(server, reason="a login does not apply to the etcd port")
            before_mib, rounds = use.memory_mib(), 0
            with use.peak_within(GROWTH_MIB_MAX):
                floods = [threads.submit(flood, server.ports[name], name) for name in FLOODS]
                while not all(running.done() for running in floods):
                    rounds += 1
                    ada.check_is_served()
                    succeed(owner, "kv", "put", "round", str(rounds))
                    check_a_pod_runs(ada, f"round-{rounds}")
            for ended in floods:
                ended.result()
            evictions = ada.port_metric("evictions_total")
        print(f"{rounds} rounds; {before_mib} to {use.peak_mib()} MiB; {evictions}")  # noqa: T201
        for port in ("rest", "grpc", "kubernetes"):
            assert (evictions[port, "unknown"] > 0, evictions[port, "users"]) == (True, 0), port
        assert rounds > 1
        assert server.stop() == 0
