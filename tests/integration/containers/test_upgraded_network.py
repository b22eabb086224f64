"""Nodes of a9347073 stay connected through their upgrade."""

from __future__ import annotations

import json
import subprocess
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING

import pytest
from tests.support.network.shell import shell
from tests.support.network.switch import Switch
from tests.support.node import DECUBE, QuickEtcd
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import private_containerd
from tests.support.old_release import extract_old_program
from tests.support.waiting import wait_until

from decube.kube.kinds import NODES

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900), pytest.mark.requires("nft")]
OUTSIDE = "10.50.0.0/24"
SERVE = "mkdir /www; echo served > /www/index.html; exec httpd -f -h /www"
SECURITY_GROUP = """nft 'table bridge cloud { chain check {
    type filter hook forward priority 0; udp dport 4789 drop
}; }'"""


@pytest.fixture
def cluster(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Return a server and two nodes of the old release. The second has its own `podCIDR`."""
    old = extract_old_program(tmp_path_factory.mktemp("old"))
    with ExitStack() as ending:
        switch = ending.enter_context(closing(Switch()))
        own = switch.add()
        ending.enter_context(switch.entered())
        with own.entered():
            etcd = ending.enter_context(QuickEtcd(tmp_path))
            etcd.ensure_started()
            store = {"DECUBE_STORE_BACKEND": "etcd", "DECUBE_STORE_ENDPOINTS": etcd.etcd_address}
            server = Cluster(tmp_path, own.address, **store)
            server.network, server.command[0] = own, str(old)
            ending.enter_context(server).ensure_started()
        for name in ("one", "two"):
            machine = switch.add()
            containerd = ending.enter_context(private_containerd(machine))
            containerd.set_network(has_pods=False)
            agent = Agent(server, containerd, name, machine.address)
            agent.program = old
            agent.start()
            ending.callback(agent.stop)
            server.agents.append(agent)
        agent.stop()
        with machine.entered():
            shell("ip link delete decube0")  # The old agent would keep its former address.
        server.kubectl("delete", "node/two")
        spec = {"podCIDR": OUTSIDE, "podCIDRs": [OUTSIDE]}
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "two"}, "spec": spec}
        server.kubectl("create", "-f", "-", given=json.dumps(node))
        agent.start()
        for name in ("one", "two"):
            server.run_pod(name, "sh", "-c", SERVE, nodeName=name, terminationGracePeriodSeconds=1)
        server.wait_for_ready_pods("one", "two")
        yield server


def findings(cluster: Cluster) -> set[tuple[str, str]]:
    """Return what a dry run on the first node says about nodes."""
    command = [DECUBE, "upgrade", "--dry-run", "--kubeconfig", cluster.kubeconfig, "-o", "json"]
    with cluster.agents[0].containerd.network.entered():
        plan = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
    return {(entry["object"], entry["migration"]) for entry in plan["objects"]}


def wait_for_traffic(cluster: Cluster) -> None:
    def responds() -> bool:
        ip = cluster.pod("two")["status"].get("podIP", "")
        script = rf"printf 'GET / HTTP/1.0\r\n\r\n' | nc -w 2 {ip} 80 || :"
        return "served" in cluster.kubectl("exec", "one", "--", "sh", "-c", script)

    wait_until(responds, "the pods reach each other")


def pod_cidr(cluster: Cluster) -> str:
    return cluster.objects.get(NODES, "two")["spec"].get("podCIDR", "")


def test_nodes_stay_connected_with_a_closed_port_and_a_foreign_pod_cidr(cluster: Cluster) -> None:
    """The second node lost its routes for good."""
    wait_for_traffic(cluster)
    assert findings(cluster) == {("node/two", "pod-cidrs")}
    shell(SECURITY_GROUP)

    for agent in cluster.agents:
        agent.stop()
    cluster.stop()
    cluster.command[0] = str(DECUBE)
    assert cluster.network is not None
    with cluster.network.entered():
        cluster.ensure_started()
    wait_until(lambda: "pod-cidr" in cluster.kubectl("describe", "node/two"), "the mark")
    assert pod_cidr(cluster) == OUTSIDE, "it stays until the node's agent is upgraded"
    release = '{"spec": {"podCIDR": null, "podCIDRs": null}}'
    patch = ("patch", "node/two", "--type=merge", "-p", release)
    assert "may not change podCIDR" in cluster.kubectl(*patch, is_ok=False)

    for agent in cluster.agents:
        agent.program = DECUBE
        agent.start()
    wait_until(lambda: pod_cidr(cluster).startswith("10.240."), "the node has a valid podCIDR")
    wait_until(
        lambda: cluster.pod("two")["status"].get("podIP", "").startswith("10.240."), "its IP"
    )
    wait_for_traffic(cluster)
    assert not findings(cluster)
    assert "upgrade.decube.io" not in cluster.kubectl("describe", "node/two")
