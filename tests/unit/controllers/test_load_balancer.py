"""Services of the type LoadBalancer have the addresses of the nodes that lead to them."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of

from decube.controllers.load_balancer import NodeIpLoadBalancerController
from decube.controllers.runtime.plan import FIELD_MANAGER, UpdateStep

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def service(*addresses: str, manager: str = FIELD_MANAGER, **spec: object) -> Json:
    balancer = {"ingress": [{"ip": address} for address in addresses]} if addresses else {}
    written = {"manager": manager, "fieldsV1": {"f:status": {"f:loadBalancer": {}}}}
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "namespace": "default",
            "name": "web",
            "uid": "s",
            "managedFields": [written] if addresses else [],
        },
        "spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Cluster", **spec},
        "status": {"loadBalancer": balancer},
    }


def node(name: str, address: str, *taints: str, **labels: str) -> Json:
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": labels},
        "spec": {"taints": [{"key": f"node.kubernetes.io/{key}"} for key in taints]},
        "status": {"addresses": [{"type": "InternalIP", "address": address}]},
    }


def addresses(item: Json, *others: Json) -> list[str]:
    """Return the addresses after the plan."""
    for step in NodeIpLoadBalancerController().plan(item, snapshot_of(NOW, item, *others)).steps:
        assert isinstance(step, UpdateStep)
        item = step.mutate(item)
    return [address["ip"] for address in item["status"]["loadBalancer"].get("ingress", ())]


def test_all_nodes_that_work_pass_connections_on() -> None:
    nodes = node("a", "10.0.0.2"), node("b", "10.0.0.1"), node("c", "10.0.0.3", "unreachable")
    assert addresses(service(), *nodes) == ["10.0.0.1", "10.0.0.2"]
    assert addresses(service("10.0.0.3"), nodes[2]) == []


def test_only_nodes_with_endpoints_serve_local_traffic() -> None:
    endpoints = [
        {"addresses": ["10.240.0.1"], "conditions": {"ready": True}, "nodeName": "a"},
        {"addresses": ["10.240.1.1"], "conditions": {"ready": False}, "nodeName": "b"},
    ]
    part = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "namespace": "default",
            "name": "web-1",
            "labels": {"kubernetes.io/service-name": "web"},
        },
        "endpoints": endpoints,
    }
    nodes = node("a", "10.0.0.1"), node("b", "10.0.0.2")
    assert addresses(service(externalTrafficPolicy="Local"), part, *nodes) == ["10.0.0.1"]


@pytest.mark.parametrize(
    "item",
    [
        pytest.param(service("192.0.2.1", manager="speaker"), id="it has written its address"),
        pytest.param(service("192.0.2.1", loadBalancerClass="example.com/one"), id="by its class"),
    ],
)
def test_the_addresses_of_another_program_stay(item: Json) -> None:
    assert addresses(item, node("a", "10.0.0.1")) == ["192.0.2.1"]


def test_a_service_has_only_the_addresses_of_its_ip_families() -> None:
    dual = node("a", "fd00::1")
    dual["status"]["addresses"].append({"type": "InternalIP", "address": "10.0.0.1"})
    assert addresses(service(ipFamilies=["IPv4"]), dual, node("b", "fd00::2")) == ["10.0.0.1"]
    assert addresses(service(ipFamilies=["IPv6", "IPv4"]), dual) == ["fd00::1", "10.0.0.1"]


def test_a_service_whose_ports_an_older_one_has_gets_no_address() -> None:
    """Both showed the nodes' addresses, and the clients of one silently reached the other."""

    def created(name: str, year: int, *ports: int, **spec: Json) -> Json:
        item = service(ports=[{"port": port} for port in ports], **spec)
        item["metadata"] |= {"name": name, "creationTimestamp": f"{year}-01-01T00:00:00Z"}
        return item

    old, new, worker = created("old", 2024, 80), created("new", 2025, 80), node("a", "10.0.0.1")
    assert addresses(new, old, worker) == []
    assert addresses(old, new, worker) == ["10.0.0.1"]
    for spec in ({"type": "ClusterIP"}, {"loadBalancerClass": "a"}, {"ipFamilies": ["IPv6"]}):
        assert addresses(new, created("old", 2024, 80, **spec), worker) == ["10.0.0.1"]
    partly = created("new", 2025, 80, 443)
    assert addresses(partly, old, worker) == ["10.0.0.1"]
    (event,) = NodeIpLoadBalancerController().plan(partly, snapshot_of(NOW, partly, old)).events
    assert "default/old has port 80/TCP" in event.message
