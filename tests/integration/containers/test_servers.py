"""An agent uses all servers of its cluster, and needs only one of them."""

from __future__ import annotations

import json
import subprocess
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests.support.node import EtcdProcess
from tests.support.nodes.agent import Agent, Cluster
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.containerd import Containerd

HOSTS = ("172.30.1.1", "172.30.1.2")


@pytest.fixture
def servers(containerd: Containerd, tmp_path: Path) -> Iterator[list[Cluster]]:
    """Return two servers with an etcd, each at an address of its own."""
    secret = tmp_path / "secret"
    secret.write_text("s" * 40)
    with ExitStack() as stack:
        stack.enter_context(containerd.network.entered())
        etcd = stack.enter_context(EtcdProcess(tmp_path))
        etcd.ensure_started()
        opened: list[Cluster] = []
        for host in HOSTS:
            subprocess.run(["ip", "address", "replace", f"{host}/32", "dev", "lo"], check=True)
            directory = tmp_path / host
            directory.mkdir()
            settings = {
                "DECUBE_STORE_BACKEND": "etcd",
                "DECUBE_STORE_ENDPOINTS": etcd.etcd_address,
                "DECUBE_NODE_ID": host,
                "DECUBE_ORCHESTRATOR_SECRET_KEY_FILE": str(secret),
            }
            server = Cluster(directory, host, **settings)
            server.environment = {
                **server.environment,
                "DECUBE_ORCHESTRATOR_ADDRESS": f"{host}:6443",
            }
            server.kubernetes_address = f"{host}:6443"
            opened.append(stack.enter_context(server))
            server.ensure_started()
        yield opened


@pytest.mark.slow  # two servers and an etcd
def test_pods_start_and_respond_while_a_server_is_down(
    servers: list[Cluster], containerd: Containerd
) -> None:
    """Both servers reach the agent before, and afterwards the one that it did not join."""
    first, second = servers
    agent = Agent(first, containerd, "one", "127.0.0.1")
    agent.start()
    first.run_pod("old", "sh", "-c", "echo from old; sleep 1000")
    first.kubectl("wait", "--for=condition=Ready", "pod/old", "--timeout=30s")

    def logs(server: Cluster, pod: str) -> str:
        return server.run("kubectl", "logs", pod)

    assert logs(first, "old") == "from old\n"
    file = agent.directory / "data" / "servers"
    wait_until(lambda: file.exists() and len(file.read_text().split()) == 4, "it knows both")
    assert logs(second, "old") == "from old\n"
    first.kill()
    second.run_pod("new", "sh", "-c", "echo from new; sleep 1000")
    second.kubectl("wait", "--for=condition=Ready", "pod/new", "--timeout=50s")
    assert logs(second, "new") == "from new\n"
    agent.stop()
    agent.start()
    second.kubectl("delete", "pods", "--all", "--timeout=30s")
    agent.stop()


@pytest.mark.slow  # A sample takes a minute.
@pytest.mark.timeout(400)
def test_a_server_that_was_down_catches_up_with_usage_and_last_logs(
    servers: list[Cluster], containerd: Containerd
) -> None:
    first, second = servers
    agent = Agent(first, containerd, "one", "127.0.0.1")
    agent.start()
    file = agent.directory / "data" / "servers"
    wait_until(lambda: file.exists() and len(file.read_text().split()) == 4, "it knows both")

    def read(server: Cluster) -> tuple[str, list[float]]:
        cli = logged_in(server, "cluster-admin")  # No smaller built-in role may read nodes.
        history = cli("top", "history", "node/one", "--last", "1h", "-o", "json").stdout
        memory = json.loads(history)["series"]["memory"] if history else []
        return cli("logs", "crash", "--deleted").stdout, [*filter(None, memory)][:1]

    second.kill()
    first.run_pod("crash", "sh", "-c", "echo last words; exit 1", restartPolicy="Never")
    first.wait_for_phase("crash", "Failed")
    first.delete_pods("crash")
    wait_until(lambda: all(read(first)), "the first server has both", 150)
    expected = read(first)
    agent.kill()
    second.ensure_started()
    agent.start()
    wait_until(lambda: len(file.read_text().split()) == 4, "it knows both again")
    first.kill()
    wait_until(lambda: read(second) == expected, "the second server has the same", 60)
    agent.stop()
