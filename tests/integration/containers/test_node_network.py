"""Services work across two machines, and a node shows when its network does not."""

from __future__ import annotations

import json
import socket
import subprocess
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.nodes.containerd import private_containerd
from tests.support.nodes.faulty_nft import FaultyNft
from tests.support.nodes.machines import cluster_of_machines, create, deployment
from tests.support.waiting import wait_until
from tools.servers import DECUBE

from decube.agent.node_services.handover import stop_standby_dns_and_api_proxy
from decube.kube.kinds import NODES

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.support.nodes.agent import Cluster
    from tests.support.nodes.containerd import Containerd

TRAFFIC = {"pod to pod", "pod to Service", "pod to DNS", "pod to API"}
DROP_FORWARDED = (
    "table ip firewall { chain closed { type filter hook forward priority 0; policy drop; }; }"
)


@pytest.fixture(scope="module")
def nft(tmp_path_factory: pytest.TempPathFactory) -> Iterator[FaultyNft]:
    with pytest.MonkeyPatch.context() as patch:
        yield FaultyNft(tmp_path_factory.mktemp("nft"), patch)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, nft: FaultyNft) -> Iterator[Cluster]:  # noqa: ARG001 - the agents use it
    with cluster_of_machines(
        tmp_path_factory.mktemp("cluster"), ("one", "two"), DECUBE_ORCHESTRATOR_POD_TUNNEL="vxlan"
    ) as running:
        yield running


def run(machine: Containerd, *command: str) -> str:
    with machine.network.entered():
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def failed_checks(machine: Containerd) -> dict[str, str]:
    """Run `decube agent check`, and return what is wrong."""
    command = [DECUBE, "agent", "check", "-o", "json", "--containerd", machine.socket]
    with machine.network.entered():
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    rows = json.loads(done.stdout)["requirements"]
    assert {row["name"] for row in rows} >= TRAFFIC, rows
    failed = {row["name"]: row["found"] for row in rows if not row["ok"]}
    assert done.returncode == bool(failed)
    return failed


def state_of(machine: Containerd) -> list[Any]:
    links = json.loads(run(machine, "ip", "-json", "link"))
    reserved = [path.name for path in machine.directory.rglob("addresses/*/10.*")]
    # A table that the agent replaces moves to the end.
    rules = sorted(run(machine, "nft", "list", "ruleset").split("table "))
    return [[link["ifname"] for link in links], reserved, rules, machine.pods()]


def has_set_up_network(machine: Containerd) -> bool:
    """Return whether the agent has loaded its tables and, later, learned of its peer."""
    tables = set(run(machine, "nft", "list", "tables").split())
    has_tunnel = "dev decube1" in run(machine, "ip", "route", "show", "proto", "77")
    return has_tunnel and tables >= {"decube_pods", "decube_policies", "decube_services"}


def problems_of(node: dict[str, Any]) -> dict[str, str]:
    """Return the reasons of the conditions that are True, without `Ready`, which must be."""
    found = {
        condition["type"]: condition["reason"]
        for condition in node["status"]["conditions"]
        if condition["status"] == "True"
    }
    assert found.pop("Ready")
    return found


def test_a_check_of_a_node_sends_traffic_and_leaves_nothing(cluster: Cluster) -> None:
    """It only started a pod without a network, and passed on a node where no Service worked."""
    agent = cluster.agents[0]
    machine = agent.containerd
    wait_until(lambda: has_set_up_network(machine), "the agent has its rules and its tunnel")
    addresses = agent.directory / "data" / "addresses"
    before, reserved = state_of(machine), set(addresses.glob("*/10.*"))
    assert not failed_checks(machine)
    assert state_of(machine) == before
    assert set(addresses.glob("*/10.*")) == reserved


def test_changed_tables_of_policies_are_replaced(cluster: Cluster) -> None:
    """Only a flush of one chain was noticed."""
    machine = cluster.agents[0].containerd

    def is_intact() -> bool:
        rules = run(machine, "nft", "list", "ruleset")
        return "192.0.2.9" not in rules and "vmap @leaving" in rules and "between_pods" in rules

    wait_until(is_intact, "it has rules")
    for damage in (
        "insert rule ip decube_policies from_pods ip saddr 192.0.2.9 accept",
        "delete table ip6 decube_policies",
    ):
        run(machine, "nft", damage)
        wait_until(is_intact, f"the agent has undone: {damage}")


def test_a_check_before_joining_finds_a_firewall_and_a_taken_port() -> None:
    with private_containerd() as machine:
        before = state_of(machine)
        assert not failed_checks(machine)
        assert state_of(machine) == before
        run(machine, "nft", DROP_FORWARDED)
        with machine.network.entered(), socket.create_server(("", 443)):
            failed = failed_checks(machine)
        assert failed.keys() == TRAFFIC - {"pod to DNS"}
        assert "address already in use" in failed["pod to API"]


def test_a_deployment_responds_by_the_name_of_its_service_on_both_machines(
    cluster: Cluster,
) -> None:
    """With nft 1.0.6, Linux 7 rejected the whole table of Services."""
    script = "mkdir /www; hostname > /www/name; exec httpd -f -p 8080 -h /www"
    # The resolver of this machine: busybox has none that works.
    paths = {path.strip("/"): path for path in ("/usr", "/lib", "/lib64")}
    volumes = [{"name": name, "hostPath": {"path": path}} for name, path in paths.items()]
    web = deployment("web", 2, script, volumes=volumes)
    web["spec"]["template"]["spec"]["containers"][0] |= {
        "env": [{"name": "PATH", "value": "/bin:/usr/bin"}],
        "volumeMounts": [
            {"name": name, "mountPath": path, "readOnly": True} for name, path in paths.items()
        ],
    }
    create(cluster, web)
    cluster.kubectl("expose", "deployment", "web", "--port=80", "--target-port=8080")
    pods = json.loads(cluster.kubectl("get", "pods", "-l", "app=web", "-o", "json"))["items"]
    assert {pod["spec"]["nodeName"] for pod in pods} == {"one", "two"}
    names = {pod["metadata"]["name"] for pod in pods}
    request = 'printf "GET /name HTTP/1.0\\r\\n\\r\\n" | nc -w 3 "$1" 80 | tail -n 1'
    requests = f"set -- $(getent ahostsv4 web); for i in $(seq 10); do {request}; done"
    for name in names:
        command = ("exec", name, "--", "sh", "-c", requests)
        wait_until(
            lambda command=command: set(cluster.kubectl(*command).split()) == names,
            f"both pods respond to {name}",
        )
    assert not problems_of(cluster.objects.get(NODES, "one"))


def test_the_setting_selects_the_tunnel(cluster: Cluster) -> None:
    def set_mode(mode: str) -> None:
        patch = json.dumps({"data": {"tunnel": mode}})
        cluster.kubectl("patch", "-n", "kube-system", "configmap/decube-pod-network", "-p", patch)

    def routes() -> str:
        return run(cluster.agents[0].containerd, "ip", "route", "show", "proto", "77")

    wait_until(lambda: "dev decube1" in routes(), "a node in the same subnet is behind the tunnel")
    set_mode("direct")
    expected = {"NetworkDegraded": "TunnelModeInvalid"}
    cluster.objects.wait_for(NODES, "one", lambda node: problems_of(node) == expected, "it says so")
    assert "dev decube1" in routes()
    set_mode("auto")
    wait_until(lambda: "dev decube1" not in routes(), "the route is direct")
    cluster.objects.wait_for(NODES, "one", lambda node: not problems_of(node), "it has recovered")
    set_mode("vxlan")
    wait_until(lambda: "dev decube1" in routes(), "the tunnel is back")


def test_failures_are_conditions_and_events_until_they_are_repaired(
    cluster: Cluster, nft: FaultyNft
) -> None:
    """They were only logged, and a taken port 443 ended the proxy and DNS."""
    agent = cluster.agents[1]
    agent.stop()
    with ExitStack() as faults:
        nft.reject("decube_services", "decube_policies")
        faults.callback(nft.reject)
        run(agent.containerd, "nft", "flush", "ruleset")
        with agent.containerd.network.entered():
            stop_standby_dns_and_api_proxy()  # It has these ports while the node has pods.
            for port in (53, 443):
                faults.enter_context(socket.create_server(("", port)))
        agent.start()
        expected = {
            "ServiceProxyDegraded": "ServiceRulesFailed",
            "NetworkPolicyDegraded": "PolicyRulesFailed",
            "DNSDegraded": "DNSNotListening",
            "NetworkDegraded": "APIAddressUnavailable",
        }
        cluster.objects.wait_for(
            NODES, "two", lambda node: problems_of(node) == expected, "the node has conditions"
        )
        events = ("get", "events", "--field-selector=involvedObject.name=two,type=Warning")
        wait_until(
            lambda: all(reason in cluster.kubectl(*events) for reason in expected.values()),
            "the node has events",
        )
        # A pod without a policy needs none of these rules.
        cluster.run_pod("plain", nodeName="two")
        cluster.wait_for_ready_pods("plain")
        assert failed_checks(agent.containerd).keys() == {"nftables rules", *TRAFFIC} - {
            "pod to pod"
        }
    cluster.objects.wait_for(
        NODES, "two", lambda node: not problems_of(node), "the conditions are False"
    )
    cluster.wait_for_event("two", "ProblemResolved")
    assert "ProblemResolved" in cluster.kubectl("describe", "node", "two")
