"""The frontends of Services get the right endpoints on one node."""

from __future__ import annotations

import pytest
from tests.support.orchestrator.services import (
    ADDRESS,
    Object,
    changes,
    endpoint,
    node,
    service,
    slice_of,
)

from decube.agent.service_proxy.desired_state import DesiredProxyState
from decube.agent.service_proxy.frontends import DROPPING_FRONTEND, ServiceFrontend
from decube.client.kubernetes.informer import Change
from decube.kit.net.ip_families import IPV4, IPV6

WEB = f"{ADDRESS} . 6 . 80"
OWN, OTHER = "10.244.1.2", "10.244.2.2"


@pytest.fixture
def desired() -> DesiredProxyState:
    made = DesiredProxyState("one")
    made.update_node(changes(node("one", "10.99.0.1", "10.244.1.0/24")))
    made.update_endpoint_slices(
        changes(slice_of("web", endpoint(OWN, "one"), endpoint(OTHER, "two")))
    )
    return made


def test_only_changed_addresses_are_reported(desired: DesiredProxyState) -> None:
    desired.update_services(changes(service(), service("other", "10.96.0.11")))
    assert desired.recompute_next_batch_of_changed_services() == {WEB, "10.96.0.11 . 6 . 80"}
    assert desired.frontends[WEB].endpoints == (f"{OWN} . 8080", f"{OTHER} . 8080")
    desired.update_services(changes(service()))
    assert not desired.recompute_next_batch_of_changed_services()
    desired.update_endpoint_slices([Change(("default", "web-a"), None)])
    assert desired.recompute_next_batch_of_changed_services() == {WEB}
    assert desired.frontends[WEB] == ServiceFrontend(())
    desired.update_services([Change(("default", "web"), None)])
    assert desired.recompute_next_batch_of_changed_services() == {WEB}
    assert WEB not in desired.frontends


@pytest.mark.parametrize(
    "made",
    [
        service(address="None"),
        service(address="", type="ExternalName"),
        service("kubernetes", "10.96.0.1"),
    ],
)
def test_some_services_need_no_rules(desired: DesiredProxyState, made: dict[str, object]) -> None:
    desired.update_services(changes(made))
    assert not desired.recompute_next_batch_of_changed_services()


def test_endpoints_of_several_slices_and_named_ports_are_joined(desired: DesiredProxyState) -> None:
    ports = [{"name": "a", "port": 80}, {"name": "b", "port": 81}]
    first, second = slice_of("web", endpoint(OWN)), slice_of("web", endpoint(OTHER), suffix="b")
    first["ports"] = [{"name": "a", "port": 1}, {"name": "b", "port": 2}]
    second["ports"] = [{"name": "a", "port": 3}]
    desired.update_endpoint_slices(changes(first, second))
    desired.update_services(changes(service(ports=ports)))
    desired.recompute_next_batch_of_changed_services()
    found = {address: frontend.endpoints for address, frontend in desired.frontends.items()}
    assert found == {
        f"{ADDRESS} . 6 . 80": (f"{OWN} . 1", f"{OTHER} . 3"),
        f"{ADDRESS} . 6 . 81": (f"{OWN} . 2",),
    }


def test_an_address_belongs_to_the_older_of_two_services(desired: DesiredProxyState) -> None:
    shared = "192.0.2.1 . 6 . 80"
    old, new = (service(name, ADDRESS, externalIPs=["192.0.2.1"]) for name in ("web", "new"))
    new["spec"] |= {"clusterIP": "10.96.0.11", "clusterIPs": ["10.96.0.11"]}
    new["metadata"]["creationTimestamp"] = "2026-01-02T00:00:00Z"
    desired.update_services(changes(new, old))
    desired.recompute_next_batch_of_changed_services()
    assert desired.frontends[shared].endpoints
    desired.update_services([Change(("default", "web"), None)])
    assert desired.recompute_next_batch_of_changed_services() == {WEB, shared}
    assert desired.recompute_next_batch_of_changed_services() == {shared}
    assert desired.frontends[shared] == ServiceFrontend(())
    assert not desired.is_dirty


@pytest.mark.parametrize("step", [1, -1])
def test_a_cluster_ip_stays_with_its_service(desired: DesiredProxyState, step: int) -> None:
    """An older Service, stored before `externalIPs` needed a permission, took it."""
    greedy = service("greedy", "10.96.0.11", externalIPs=[ADDRESS])
    greedy["metadata"]["creationTimestamp"] = "2025-01-01T00:00:00Z"
    desired.update_services(changes(*[greedy, service()][::step]))
    desired.recompute_next_batch_of_changed_services()
    assert desired.service_owning_address(WEB) == ("default", "web")


def test_a_recreated_service_loses_a_shared_address(desired: DesiredProxyState) -> None:
    """If its deletion and creation came as one change, it kept the address of an older Service."""
    shared = "192.0.2.1 . 6 . 80"
    for name, ip, day in (("web", ADDRESS, 1), ("other", "10.96.0.11", 2), ("web", ADDRESS, 3)):
        made = service(name, ip, externalIPs=["192.0.2.1"])
        made["metadata"]["creationTimestamp"] = f"2026-01-0{day}T00:00:00Z"
        desired.update_services(changes(made))
        while desired.is_dirty:
            desired.recompute_next_batch_of_changed_services()
    assert desired.service_owning_address(shared) == ("default", "other")
    assert desired.frontends[shared] == ServiceFrontend(())


def test_the_ips_of_removed_local_endpoints_are_forgotten(desired: DesiredProxyState) -> None:
    """Each sync iterated over the IPs of all pods that the node had ever had."""
    desired.update_services(changes(service()))
    desired.recompute_next_batch_of_changed_services()
    desired.update_endpoint_slices(changes(slice_of("web", endpoint("10.244.1.3", "one"))))
    desired.recompute_next_batch_of_changed_services()
    assert list(desired.local_ips) == ["10.244.1.3"]


def test_a_node_address_with_a_zone_is_ignored() -> None:
    """The API accepts any text as an address, and this one crashed the proxy."""
    desired, made = DesiredProxyState("one", IPV6), node("one", "fd00::1", "fd00:1::/64")
    made["status"]["addresses"].append({"type": "ExternalIP", "address": "fe80::1%eth0"})
    desired.update_node(changes(made))
    assert desired.node.addresses == ("fd00::1",)


def test_a_new_address_of_the_node_moves_node_ports(desired: DesiredProxyState) -> None:
    ports = [{"port": 80, "nodePort": 30080}]
    desired.update_services(changes(service(type="NodePort", ports=ports)))
    assert desired.recompute_next_batch_of_changed_services() == {WEB, "10.99.0.1 . 6 . 30080"}
    desired.update_node(changes(node("one", "10.99.0.7", "10.244.1.0/24")))
    assert desired.recompute_next_batch_of_changed_services() == {
        "10.99.0.1 . 6 . 30080",
        "10.99.0.7 . 6 . 30080",
    }


def hints(zone: str = "", node_name: str = "") -> Object:
    named = {"forZones": zone, "forNodes": node_name}
    return {"hints": {kind: [{"name": name}] for kind, name in named.items() if name}}


@pytest.mark.parametrize(
    ("all_hints", "expected"),
    [
        pytest.param([hints("a"), hints("a"), hints("b")], [0, 1], id="the same zone"),
        pytest.param([hints("a", "x"), hints("a", "one"), hints("b", "y")], [1], id="this node"),
        pytest.param([hints("a", "x"), hints("b", "y")], [0], id="no endpoint for this node"),
        pytest.param([hints("a", "one"), hints("a"), hints("b")], [0, 1], id="one lacks a node"),
        pytest.param([hints("b"), hints("c")], [0, 1], id="no endpoint for this zone"),
        pytest.param([hints("a"), {}], [0, 1], id="one has no hints"),
        pytest.param([hints("a"), hints("b"), {"conditions": {"ready": False}}], [0], id="unready"),
    ],
)
def test_hints_narrow_the_endpoints(
    desired: DesiredProxyState, all_hints: list[Object], expected: list[int]
) -> None:
    endpoints = (endpoint(f"10.244.3.{index}") | extra for index, extra in enumerate(all_hints))
    desired.update_endpoint_slices(changes(slice_of("web", *endpoints)))
    desired.update_services(changes(service()))
    desired.recompute_next_batch_of_changed_services()
    own = node("one", "10.99.0.1", "10.244.1.0/24")
    own["metadata"]["labels"] = {"topology.kubernetes.io/zone": "a"}
    desired.update_node(changes(own))
    desired.recompute_next_batch_of_changed_services()
    assert desired.frontends[WEB].endpoints == tuple(f"10.244.3.{at} . 8080" for at in expected)


def test_each_family_has_its_own_frontends_and_source_ranges() -> None:
    own = node("one", "10.99.0.1", "10.244.1.0/24")
    own["status"]["addresses"].append({"type": "InternalIP", "address": "fd00:99::1"})
    both = service(type="LoadBalancer", loadBalancerSourceRanges=["192.0.2.0/24"])
    both["spec"] |= {"clusterIP": "fd00:96::20", "clusterIPs": ["fd00:96::20", ADDRESS]}
    single = service("single", "10.96.0.21", externalIPs=["2001:db8::1"])
    slices = slice_of("web", endpoint(OWN)), slice_of("web", endpoint("fd00:1::02"), suffix="b")
    frontends = {}
    for family in (IPV4, IPV6):
        desired = DesiredProxyState("one", family)
        desired.update_node(changes(own))
        desired.update_services(changes(both, single))
        desired.update_endpoint_slices(changes(*slices))
        desired.recompute_next_batch_of_changed_services()
        frontends[family] = desired.frontends
    assert frontends[IPV4].keys() == {WEB, "10.99.0.1 . 6 . 80", "10.96.0.21 . 6 . 80"}
    assert frontends[IPV4][WEB].endpoints == (f"{OWN} . 8080",)
    assert frontends[IPV6] == {
        "fd00:96::20 . 6 . 80": ServiceFrontend(("fd00:1::2 . 8080",), has_cluster_endpoints=True),
        "fd00:99::1 . 6 . 80": DROPPING_FRONTEND,
    }


def test_a_slice_that_is_labelled_as_headless_is_ignored(desired: DesiredProxyState) -> None:
    headless = slice_of("web", endpoint(OWN, "one"))
    headless["metadata"]["labels"]["service.kubernetes.io/headless"] = ""
    desired.update_services(changes(service()))
    desired.update_endpoint_slices(changes(headless))
    desired.recompute_next_batch_of_changed_services()
    assert desired.frontends[WEB] == ServiceFrontend(())


def test_two_services_can_give_up_an_address_at_once(desired: DesiredProxyState) -> None:
    """The proxy crashed if the owner was processed first."""
    ips = {"a": "10.96.0.11", "b": "10.96.0.12"}
    desired.update_services(changes(*(service(*item, type="LoadBalancer") for item in ips.items())))
    desired.recompute_next_batch_of_changed_services()
    desired.update_services([Change(("default", name), None) for name in ips])
    desired.recompute_next_batch_of_changed_services()
    assert not desired.frontends


def test_source_ranges_can_be_an_annotation(desired: DesiredProxyState) -> None:
    """It was ignored, so the load balancer was open. An allowed node may use its IP as a source."""
    made = service(type="LoadBalancer")
    made["status"]["loadBalancer"] = {"ingress": [{"ip": "192.0.2.1"}]}
    made["metadata"]["annotations"] = {
        "service.beta.kubernetes.io/load-balancer-source-ranges": "10.1.0.0/16, 10.99.0.0/24"
    }
    desired.update_services(changes(made))
    desired.recompute_next_batch_of_changed_services()
    ranges = desired.frontends["192.0.2.1 . 6 . 80"].source_ranges
    assert ranges == ("10.1.0.0/16", "10.99.0.0/24", "192.0.2.1")


@pytest.mark.parametrize("invalid", ["10.0.0.0/33", "office", "fe80::%eth0/64"])
def test_an_invalid_source_range_closes_only_the_load_balancer(
    desired: DesiredProxyState, invalid: str
) -> None:
    """The Service lost its cluster IP too."""
    made = service(type="LoadBalancer")
    made["metadata"]["annotations"] = {
        "service.beta.kubernetes.io/load-balancer-source-ranges": f"10.1.0.0/16,{invalid}"
    }
    desired.update_services(changes(made))
    desired.recompute_next_batch_of_changed_services()
    assert desired.frontends[WEB].endpoints
    assert desired.frontends["10.99.0.1 . 6 . 80"] == DROPPING_FRONTEND
    assert invalid in desired.invalid["default", "web"]
