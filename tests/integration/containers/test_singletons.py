"""A singleton never runs twice, and its fence closes without its agent."""

from __future__ import annotations

import json
import os
import signal
import socket
import time
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any, Final

import pytest
from tests.support.failover.history import History, collecting
from tests.support.nodes.containerd import IMAGE
from tests.support.nodes.machines import cluster_of_machines, cut_power, deployment, restore_power
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import pause, wait_until

from decube.kube.fencing.protocol import LEASE_S
from decube.kube.kinds import PODS

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from tests.support.failover.history import Acknowledgement
    from tests.support.nodes.agent import Agent, Cluster

TEST_ADDRESS: Final = "172.30.0.254"
HOST_PORT: Final = 8099
SCRIPT: Final = """httpd -p 80; read -r id < /proc/sys/kernel/random/uuid; n=0
while sleep 0.2; do echo $id $((n += 1)); done | nc {address} {port}"""


class Scheduler:
    """A cluster, and a service that reports to the test five times a second."""

    def __init__(self, cluster: Cluster, history: History, port: int) -> None:
        self.cluster, self.history = cluster, history
        self.script = SCRIPT.format(address=TEST_ADDRESS, port=port)
        path = f"{require('decube-compose').parent}{os.pathsep}{os.environ['PATH']}"
        self.cli = logged_in(cluster, "edit", "default").with_variables(PATH=path)

    def manifest(self, **spec: object) -> dict[str, Any]:
        """Return a Deployment with the default strategy, which starts the new pod first."""
        item = deployment("cron", 1, self.script, **spec)
        template = item["spec"]["template"]
        template["metadata"]["annotations"] = {"decube.io/singleton": "cron"}
        template["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": HOST_PORT}]
        return item

    def apply(self, item: dict[str, Any]) -> str:
        file = self.cluster.directory / "cron.json"
        file.write_text(json.dumps(item))
        return self.cli("apply", "-f", str(file), "-n", "default").stderr

    def start(self) -> Acknowledgement:
        assert not self.apply(self.manifest())
        return self.history.wait_for_next()

    def agent_of(self, report: Acknowledgement) -> Agent:
        agents = self.cluster.agents
        return next(a for a in agents if a.machine and a.machine.address == report.address)

    def wait_until_silent(self) -> None:
        reports = self.history.acknowledgements
        wait_until(lambda: time.monotonic() - reports[-1].received_s > 3, "the pod is silent")

    def wait_for_reports(self, duration_s: float) -> None:
        reports, end_s = self.history.acknowledgements, time.monotonic() + duration_s
        wait_until(lambda: reports[-1].received_s > end_s, "it keeps reporting", duration_s + 30)


@contextmanager
def scheduler_on(directory: Path, nodes: Sequence[str]) -> Iterator[Scheduler]:
    history = History()
    with (
        cluster_of_machines(directory, nodes) as cluster,
        collecting(history, TEST_ADDRESS) as port,
    ):
        yield Scheduler(cluster, history, port)
    history.assert_one_writer_at_a_time()


@contextmanager
def paused(agent: Agent) -> Iterator[None]:
    pause(agent.pid)
    try:
        yield
    finally:
        os.kill(agent.pid, signal.SIGCONT)


def has_containers(agent: Agent) -> bool:
    return b"RUNNING" in agent.containerd.control("tasks", "list").stdout


def is_reachable(address: str) -> bool:
    with closing(socket.socket()) as client:
        client.settimeout(2)
        return client.connect_ex((address, HOST_PORT)) == 0


def test_a_singleton_is_never_doubled_and_needs_its_agent(tmp_path: Path) -> None:
    with scheduler_on(tmp_path, ("one",)) as scheduler:
        history = scheduler.history
        rejection = scheduler.apply(scheduler.manifest(hostNetwork=True))
        assert "a pod in its node's network cannot be cut off" in rejection
        item = scheduler.manifest(terminationGracePeriodSeconds=4)
        del item["spec"]["template"]["spec"]["containers"][0]["ports"]
        assert not scheduler.apply(item)
        first = history.wait_for_next()

        # The old pod ignores SIGTERM, and its ReplicaSet creates the next one at once.
        (name,) = scheduler.cluster.objects.list(PODS)
        scheduler.cluster.kubectl("delete", "pod", name, "--wait=false")
        second = history.wait_for_next(besides=first.writer)

        assert not scheduler.apply(scheduler.manifest())
        third = history.wait_for_next(besides=second.writer)
        wait_until(lambda: is_reachable(third.address), "the host port leads to the pod")

        with paused(scheduler.agent_of(third)):
            scheduler.wait_until_silent()
            wait_until(lambda: not is_reachable(third.address), "the host port is closed")
        wait_until(lambda: is_reachable(third.address), "the pod is back")


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_singleton_outlives_the_server_and_a_restart_of_its_agent(tmp_path: Path) -> None:
    with scheduler_on(tmp_path, ("one", "two")) as scheduler:
        cluster, first = scheduler.cluster, scheduler.start()
        agent = scheduler.agent_of(first)
        agent.kill()
        agent.start()
        scheduler.wait_for_reports(LEASE_S + 2)
        cluster.kill()
        scheduler.wait_for_reports(2 * LEASE_S)
        assert scheduler.history.writers() == [first.writer]

        (partner,) = set(cluster.agents) - {agent}
        with paused(partner):
            scheduler.wait_until_silent()
            wait_until(lambda: not has_containers(agent), "the pod is stopped")
        cluster.restart()
        assert scheduler.history.wait_for_next(besides=first.writer).address == first.address
        (name,) = cluster.objects.list(PODS)
        cluster.wait_for_event(name, "Fenced: Stopped the pod, since its fence had closed")


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_a_drain_hands_a_singleton_over(tmp_path: Path) -> None:
    with scheduler_on(tmp_path, ("one", "two")) as scheduler:
        cluster, first = scheduler.cluster, scheduler.start()
        node = scheduler.agent_of(first).directory.name
        logged_in(cluster, "cluster-admin").succeed("drain", node, "--yes")
        assert scheduler.history.wait_for_next(besides=first.writer).address != first.address
        assert "Fenced" not in cluster.kubectl("get", "events")


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_singleton_of_a_compose_file_leaves_a_lost_node(tmp_path: Path) -> None:
    with scheduler_on(tmp_path, ("one", "two", "three")) as scheduler:
        history, cli, file = scheduler.history, scheduler.cli, tmp_path / "compose.yaml"
        service = {
            "image": IMAGE,
            "command": ["sh", "-c", scheduler.script.replace("$", "$$")],
            "stop_grace_period": "1s",
            "x-decube": {"singleton": True},
        }
        file.write_text(json.dumps({"name": "default", "services": {"cron": service}}))
        cli.succeed("deploy", "-f", str(file))
        rejection = cli("apps", "scale", "cron=2", "--name", "default").stderr
        assert "because it is a singleton" in rejection
        first = history.wait_for_next()

        agent, began_s = scheduler.agent_of(first), time.monotonic()
        cut_power(agent)
        second = history.wait_for_next(besides=first.writer, limit_s=120)
        print(f"power cut: {second.received_s - began_s:.1f} s")  # noqa: T201 - shown with -s
        restore_power(agent)

        # Its agent hangs, and its node's packets reach only the test.
        agent, server = scheduler.agent_of(second), scheduler.cluster.network
        assert agent.machine is not None
        assert server is not None
        peers = [other.machine.address for other in scheduler.cluster.agents if other.machine]
        with paused(agent):
            agent.machine.cut_to({server.address, *peers} - {second.address})
            third = history.wait_for_next(besides=second.writer, limit_s=120)
            agent.machine.heal()
        assert third.address != second.address
        wait_until(lambda: not has_containers(agent), "the old pod is stopped")
        scheduler.wait_for_reports(3)
