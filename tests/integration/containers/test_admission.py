"""An agent rejects new pods as a kubelet does, but none that runs."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, Containerd
from tests.support.waiting import wait_until

from decube.kube.conditions import is_condition_true

if TYPE_CHECKING:
    from collections.abc import Iterator

CORES = os.cpu_count() or 1
SETTING = "--allowed-unsafe-sysctls"


@pytest.fixture(scope="module")
def cluster(containerd: Containerd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with containerd.network.entered(), Cluster(tmp_path_factory.mktemp("cluster")) as running:
        running.ensure_started()
        agent = Agent(running, containerd, "one", "127.0.0.1")
        agent.set_option(SETTING, "net.core.somaxconn,kernel.msg*")
        running.agents.append(agent)
        agent.start()
        yield running
        agent.stop()
        containerd.remove_pods()


def using(cpu: str) -> list[dict[str, Any]]:
    return [{"name": "main", "image": IMAGE, "resources": {"requests": {"cpu": cpu}}}]


def write_static_pod(agent: Agent, name: str, **spec: object) -> None:
    spec["terminationGracePeriodSeconds"] = 0
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    (agent.static_pods / f"{name}.json").write_text(json.dumps(pod))


def outcome(cluster: Cluster, name: str) -> str:
    """Wait until a pod runs or has failed. Return its reason, or else its phase."""
    status = cluster.wait_for_phase(name, "Running", "Failed")
    return str(status.get("reason", status["phase"]))


def test_unsafe_sysctls_need_a_setting(cluster: Cluster) -> None:
    for name, sysctl in (("forbidden", "kernel.shmmni"), ("allowed", "kernel.msgmax")):
        cluster.run_pod(name, securityContext={"sysctls": [{"name": sysctl, "value": "5000"}]})
    assert outcome(cluster, "forbidden") == "SysctlForbidden"
    assert outcome(cluster, "allowed") == "Running"
    assert cluster.kubectl("exec", "allowed", "--", "cat", "/proc/sys/kernel/msgmax") == "5000\n"
    assert "SysctlForbidden" in cluster.kubectl("get", "pod", "forbidden")
    cluster.wait_for_event("forbidden", "not allowlisted")
    cluster.delete_pods("forbidden", "allowed")


def test_extended_resources_in_the_capacity_become_allocatable(cluster: Cluster) -> None:
    """Pods that requested one stayed `Pending`."""
    name, patch = "example.com/dongle", ("patch", "node", "one", "--subresource=status", "-p")
    container = {"name": "main", "image": IMAGE, "resources": {"limits": {name: "1"}}}
    cluster.run_pod("user", containers=[container])
    cluster.kubectl(*patch, json.dumps({"status": {"capacity": {name: "1"}}}))
    assert outcome(cluster, "user") == "Running"
    cluster.delete_pods("user")
    cluster.kubectl(*patch, json.dumps({"status": {"capacity": {name: None}}}))
    allocatable = ("get", "node", "one", "-o", "jsonpath={.status.allocatable}")
    wait_until(lambda: name not in cluster.kubectl(*allocatable), "the resource is gone")


def test_a_new_reservation_stops_no_pod(cluster: Cluster, containerd: Containerd) -> None:
    """As after the upgrade of a full server, and after its next boot."""
    (agent,) = cluster.agents

    def container() -> dict[str, Any]:
        return dict(cluster.pod("full")["status"]["containerStatuses"][0])

    cluster.run_pod("full", nodeName="one", containers=using(str(CORES)), restartPolicy="Always")
    assert outcome(cluster, "full") == "Running"
    first = container()["containerID"]
    agent.stop()
    agent.set_option("--system-reserved", "cpu=100m,memory=0,pid=0")
    agent.start()
    cluster.run_pod("late", nodeName="one", containers=using("1m"))
    assert outcome(cluster, "late") == "OutOfcpu"
    assert f"capacity: {CORES * 1000 - 100}" in cluster.pod("late")["status"]["message"]
    assert (outcome(cluster, "full"), container()["containerID"]) == ("Running", first)

    agent.stop()
    containerd.remove_pods()
    agent.start()
    wait_until(lambda: container().get("containerID", first) != first, "the pod runs again")
    assert outcome(cluster, "full") == "Running"
    cluster.delete_pods("full", "late")
    agent.stop()
    agent.set_option("--system-reserved", None)
    agent.start()


def test_a_full_node_rejects_only_new_pods(cluster: Cluster) -> None:
    (agent,) = cluster.agents
    sysctls = {"sysctls": [{"name": "net.core.somaxconn", "value": "5000"}]}
    cluster.run_pod("first", nodeName="one", containers=using(str(CORES)), securityContext=sysctls)
    cluster.run_pod("second", nodeName="one", containers=using("1m"))
    assert outcome(cluster, "first") == "Running"
    assert outcome(cluster, "second") == "OutOfcpu"
    cluster.run_pod("bound", schedulerName="other", containers=using("1m"))
    binding = {"metadata": {"name": "bound"}, "target": {"name": "one"}}
    path = "/api/v1/namespaces/default/pods/bound/binding"
    cluster.kubectl("create", f"--raw={path}", "-f-", given=json.dumps(binding))
    assert outcome(cluster, "bound") == "OutOfcpu"  # Another scheduler could overcommit the node.
    assert cluster.pod("bound")["status"]["observedGeneration"] == 1
    agent.stop()
    write_static_pod(agent, "static", containers=using(str(CORES + 1)))
    write_static_pod(agent, "unsafe", containers=using("0"), securityContext=sysctls)
    agent.set_option(SETTING, "kernel.msg*")
    agent.start()
    assert outcome(cluster, "static-one") == "Running"
    assert outcome(cluster, "first") == "Running"
    assert "OutOfcpu" in cluster.kubectl("get", "pod", "second")
    assert outcome(cluster, "unsafe-one") == "SysctlForbidden"
    assert len(agent.containerd.pods()) == 2

    write_static_pod(agent, "static", containers=using("1m"))
    status = cluster.wait_for_phase("first", "Failed")
    assert status["reason"] == "Preempting"
    assert "terminated" in status["containerStatuses"][0]["state"]
    assert is_condition_true(status["conditions"], "DisruptionTarget")
    for file in agent.static_pods.iterdir():
        file.unlink()


def test_a_node_checks_host_ports_and_the_operating_system(cluster: Cluster) -> None:
    """Two pods got the same port, and pods for Windows ran."""
    ports = [{"containerPort": 80, "hostPort": 21555}]
    containers = [{"name": "main", "image": IMAGE, "ports": ports}]
    for name, expected in (("owner", "Running"), ("rival", "NodePorts")):
        cluster.run_pod(name, nodeName="one", containers=containers)
        assert outcome(cluster, name) == expected
    cluster.run_pod("windows", os={"name": "windows"})
    assert outcome(cluster, "windows") == "PodOSNotSupported"
    cluster.delete_pods("owner", "rival", "windows")


def test_a_pod_that_must_run_once_does_not_start_again(
    cluster: Cluster, containerd: Containerd
) -> None:
    """After a restore, the API showed a removed pod as running, and its agent ran it again."""
    (agent,) = cluster.agents
    for name, policy in (("once", "Never"), ("always", "Always")):
        cluster.run_pod(name, nodeName="one", restartPolicy=policy)
        assert outcome(cluster, name) == "Running"

    def container_id(name: str) -> str:
        return str(cluster.pod(name)["status"]["containerStatuses"][0].get("containerID", ""))

    first = container_id("always")
    agent.stop()
    containerd.remove_pods()
    agent.start()
    wait_until(lambda: container_id("always") not in ("", first), "the other pod runs again")
    assert cluster.pod("always")["status"]["containerStatuses"][0]["restartCount"] == 1
    status = cluster.wait_for_phase("once", "Failed")
    assert status["reason"] == "ContainerStatusUnknown"
    assert status["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 137
    cluster.delete_pods("once", "always")
