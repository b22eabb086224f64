"""Admission keeps Services from reserved addresses, and from IPs that their user may not take."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

NODE, VIP = "192.0.2.1", "192.0.2.200"
FREE_NODE_PORTS = range(32760, 32768)
NEEDS_PERMISSION = 'cannot create resource "services/externalips" in API group "" at the cluster'


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    setting = {"DECUBE_ORCHESTRATOR_RESERVED_ADDRESSES": "30000-32759,198.51.100.0/24"}
    with Orchestrator(tmp_path_factory.mktemp("server"), **setting) as running:
        running.ensure_started()
        metadata = {"name": "one", "annotations": {"decube.io/reserved-ports": "2222/TCP,x,1-999"}}
        status = {
            "addresses": [{"type": "InternalIP", "address": ip} for ip in (NODE, "2001:db8::1")],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": 11250}},
        }
        node = {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status}
        running.kubectl("create", "-f", "-", given=json.dumps(node))
        # All rights, but in one namespace.
        running.kubectl("create", "rolebinding", "ann", "--clusterrole=cluster-admin", "--user=ann")
        yield running


def service(name: str, port: int = 80, protocol: str = "TCP", **spec: Any) -> str:  # noqa: ANN401
    ports = [{"name": "a", "port": port, "protocol": protocol}]
    if spec.get("type") == "LoadBalancer":
        spec["allocateLoadBalancerNodePorts"] = False
    item = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}}
    return json.dumps(item | {"spec": {"ports": ports, **spec}})


def create(server: Orchestrator, *items: str, user: str = "", is_ok: bool = True) -> str:
    arguments = ("create", "--validate=false", f"--as={user}", "-f", "-")
    return server.kubectl(*arguments, given="\n".join(items), is_ok=is_ok)


def patch(server: Orchestrator, name: str, body: object, *options: str, is_ok: bool = True) -> str:
    arguments = ("patch", "service", name, "-p", json.dumps(body), *options)
    return server.kubectl(*arguments, is_ok=is_ok)


def test_nobody_gets_a_reserved_address(server: Orchestrator) -> None:
    lb = "LoadBalancer"
    health = {"externalTrafficPolicy": "Local", "healthCheckNodePort": 30001}
    expected = {
        service("a", 22, type=lb): "spec.ports[0].port: port 22/TCP is reserved for SSH",
        service("b", 4789, "UDP", type=lb): "4789/UDP is reserved for the pod network's VXLAN",
        service("c", 11250, type=lb): "is reserved for the agent of the node one",
        service("d", 2222, type=lb): "is reserved for a program of the node one",
        service("e", 53, "UDP", externalIPs=["10.96.0.10"]): "reserved for the cluster's DNS",
        service("f", 22, externalIPs=["2001:DB8::1"]): "[2001:db8::1]:22/TCP is reserved",
        service("g", externalIPs=["198.51.100.7"]): "by orchestrator.reserved_addresses",
        service("h", type=lb, loadBalancerIP="10.96.0.1"): "reserved for the Kubernetes API",
        service("i", type="NodePort", ports=[{"port": 1, "nodePort": 30000}]): "nodePort: port 3",
        service("j", type=lb, **health): "spec.healthCheckNodePort: port 30001/TCP is reserved",
        service("k", clusterIP="10.96.0.10"): "already allocated",
    }
    errors = create(server, *expected, is_ok=False)
    assert "created" not in errors
    assert [message for message in expected.values() if message not in errors] == []


def test_a_reserved_port_is_free_elsewhere_until_an_update_moves_it(server: Orchestrator) -> None:
    create(
        server,
        service("inside", 22),
        service("vip", 22, externalIPs=[VIP]),
        service("udp", 22, "UDP", type="LoadBalancer"),
        service("no-range", 999, type="LoadBalancer"),
        service("classed", 22, type="LoadBalancer", loadBalancerClass="example.com/lb"),
    )
    for name, body, *options in (
        ("inside", {"spec": {"type": "LoadBalancer"}}),
        ("vip", {"spec": {"externalIPs": [NODE]}}),
        ("classed", ingress(NODE), "--subresource=status"),
    ):
        assert "reserved for SSH" in patch(server, name, body, *options, is_ok=False)


def test_an_older_service_cannot_add_the_port_of_another_namespace(server: Orchestrator) -> None:
    lb = "LoadBalancer"
    create(server, service("early", 443))
    server.kubectl("create", "namespace", "shop")
    others = service("web", 443, type=lb) + service("direct", type="NodePort")
    output = "-o=jsonpath={.spec.ports[0].nodePort}"
    node_port = int(server.kubectl("create", "-n=shop", output, "-f", "-", given=others))
    create(server, service("neighbour", 8443, type=lb))

    def expose(port: int, protocol: str = "TCP", *, is_ok: bool = True) -> str:
        item = service("early", port, protocol, type=lb)
        return server.kubectl("replace", "--as=ann", "-f", "-", given=item, is_ok=is_ok)

    assert "port 443/TCP belongs to the Service shop/web" in expose(443, is_ok=False)
    expose(443, "UDP")
    assert "belongs to the Service shop/direct" in expose(node_port, is_ok=False)
    expose(8443)
    create(server, service("waiting", 443, type=lb))


def test_leaving_the_pool_takes_no_port_of_another_namespace(tmp_path: Path) -> None:
    with Orchestrator(tmp_path, DECUBE_ORCHESTRATOR_LOAD_BALANCER_POOL=VIP) as server:
        server.ensure_started()
        create(server, service("early", 443, type="LoadBalancer"))
        wait_until(lambda: VIP in server.kubectl("get", "service", "early"), "it has an address")
        on_nodes = {"annotations": {"decube.io/load-balancer": "nodes"}}
        web = json.loads(service("web", 443, type="LoadBalancer"))
        web["metadata"] |= on_nodes | {"namespace": "kube-system"}
        create(server, json.dumps(web))
        refusal = patch(server, "early", {"metadata": on_nodes}, is_ok=False)
        assert "port 443/TCP belongs to the Service kube-system/web" in refusal
        patch(server, "early", {"metadata": {"labels": {"stays": "writable"}}})
        moved = {"ports": [{"port": 443, "$patch": "delete"}, {"name": "b", "port": 444}]}
        patch(server, "early", {"metadata": on_nodes, "spec": moved})


def ingress(ip: str) -> dict[str, Any]:
    return {"status": {"loadBalancer": {"ingress": [{"ip": ip}]}}}


def test_allocation_avoids_reserved_node_ports(server: Orchestrator) -> None:
    create(server, service("allocated", type="NodePort"))
    port = server.kubectl("get", "service", "allocated", "-o=jsonpath={.spec.ports[0].nodePort}")
    assert int(port) in FREE_NODE_PORTS


def test_external_ips_need_a_permission_for_the_cluster(server: Orchestrator) -> None:
    item = service("own", externalIPs=[VIP])
    assert NEEDS_PERMISSION in create(server, item, user="ann", is_ok=False)
    create(server, item)
    patch(server, "own", {"spec": {"selector": {"app": "new"}}}, "--as=ann")
    more_ports = {"spec": {"ports": [{"name": "b", "port": 81}]}}
    more_ips = {"spec": {"externalIPs": [VIP, "192.0.2.201"]}}
    for body in (more_ports, more_ips):
        assert NEEDS_PERMISSION in patch(server, "own", body, "--as=ann", is_ok=False)
    rule = ("--verb=create", "--resource=services/externalips", f"--resource-name={VIP}")
    server.kubectl("create", "clusterrole", "vip", *rule)
    server.kubectl("create", "clusterrolebinding", "vip", "--clusterrole=vip", "--user=ann")
    patch(server, "own", more_ports, "--as=ann")
    assert NEEDS_PERMISSION in patch(server, "own", more_ips, "--as=ann", is_ok=False)


def test_only_a_controller_of_the_cluster_assigns_ingress_ips(server: Orchestrator) -> None:
    create(server, service("forged", type="LoadBalancer", loadBalancerClass="example.com/lb"))
    status, body = "--subresource=status", ingress("203.0.113.9")
    assert NEEDS_PERMISSION in patch(server, "forged", body, status, "--as=ann", is_ok=False)
    server.kubectl("create", "clusterrole", "lb", "--verb=get,patch", "--resource=services/status")
    server.kubectl("create", "clusterrolebinding", "lb", "--clusterrole=lb", "--user=lb")
    patch(server, "forged", body, status, "--as=lb")


def test_the_set_is_served_to_those_who_may_list_nodes(server: Orchestrator) -> None:
    path = "/decube/v1/reserved-addresses"
    assert "cannot list" in server.kubectl("get", "--raw", path, "--as=ann", is_ok=False)
    found = json.loads(server.kubectl("get", "--raw", path))
    assert found["machines"] == [NODE, "2001:db8::1"]
    unchanged = server.kubectl("get", "--raw", f"{path}?version={found['version']}")
    assert json.loads(unchanged) == {"version": found["version"]}


def test_a_stored_service_stays_writable_and_says_why_it_is_pending(tmp_path: Path) -> None:
    with Orchestrator(tmp_path, DECUBE_ORCHESTRATOR_SSH_PORTS="2222") as server:
        server.ensure_started()
        create(server, service("git", 22, type="LoadBalancer"))
    with Orchestrator(tmp_path) as server:
        server.ensure_started()
        patch(server, "git", {"spec": {"ports": [{"name": "b", "port": 80}]}})
        wait_until(
            lambda: "port 22/TCP (IPv4) is reserved for SSH" in server.kubectl("get", "events"),
            "the Service has an event",
        )
        assert "SyncLoadBalancerFailed" in server.kubectl("get", "events")
        cli = logged_in(server, "view")
        problem = "has no load balancer on the port 22: it is reserved for SSH"
        why = cli("why", "svc/git")
        assert (why.returncode, problem in why.stdout) == (7, True), why.stdout
        assert problem in cli("doctor", "cluster").stdout
        patch(server, "git", {"spec": {"ports": [{"port": 80}]}}, "--type=merge")
        wait_until(lambda: cli("why", "svc/git").returncode == 0, "its old event does not count")
        server.kubectl("delete", "service", "git")
