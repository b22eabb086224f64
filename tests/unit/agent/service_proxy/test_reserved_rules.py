"""Stored Services lose their reserved addresses, and keep all others."""

from __future__ import annotations

from tests.support.orchestrator.services import ADDRESS, Object, changes, node, service

from decube.agent.service_proxy.desired_state import DesiredProxyState
from decube.kit.net.ip_families import ip_family_of
from decube.model.reserved_addresses import ReservedAddressSet, parse_reserved_address

OWN, PEER, DNS = "10.99.0.1", "10.99.0.2", "10.96.0.10"
KEY = ("default", "web")


def reserved(*texts: str) -> ReservedAddressSet:
    return ReservedAddressSet((parse_reserved_address(text, "it") for text in texts), [PEER])


def state(item: Object, *texts: str, own: str = OWN) -> DesiredProxyState:
    desired = DesiredProxyState("one", ip_family_of(own))
    desired.update_node(changes(node("one", own, "10.244.1.0/24")))
    desired.update_reserved_addresses(reserved(*texts))
    desired.update_services(changes(item))
    desired.recompute_next_batch_of_changed_services()
    return desired


def ips(desired: DesiredProxyState) -> set[str]:
    return {address.partition(" . ")[0] for address in desired.frontends}


def test_a_load_balancer_follows_the_set_at_the_addresses_of_all_nodes() -> None:
    item = service(type="LoadBalancer")
    item["status"]["loadBalancer"]["ingress"] = [{"ip": "10.99.0.3"}]
    desired = state(item, "80/udp")
    assert ips(desired) == {ADDRESS, OWN, "10.99.0.3"}
    desired.update_reserved_addresses(reserved("80/tcp"))
    assert f"{OWN} . 6 . 80" in desired.recompute_next_batch_of_changed_services()
    assert ips(desired) == {ADDRESS}
    assert desired.reserved_errors == {KEY: "10.99.0.3:80/TCP is reserved for it"}
    desired.update_reserved_addresses(reserved())
    desired.recompute_next_batch_of_changed_services()
    assert (len(desired.frontends), desired.reserved_errors) == (3, {})


def test_a_reserved_port_is_free_at_an_ip_that_no_machine_has() -> None:
    claimed = [OWN, PEER, DNS, "192.0.2.1"]
    forged = service(type="LoadBalancer", loadBalancerClass="other")
    forged["status"]["loadBalancer"]["ingress"] = [{"ip": ip} for ip in claimed]
    for item in (service(externalIPs=claimed), forged):
        assert ips(state(item, "80", DNS)) == {ADDRESS, "192.0.2.1"}


def test_cluster_ips_yield_only_to_single_addresses() -> None:
    assert not state(service(address=DNS), DNS).frontends
    assert ips(state(service(externalIPs=["10.1.1.1"]), "10.0.0.0/8")) == {ADDRESS}


def test_node_ports_and_health_ports_are_skipped_in_ipv6_too() -> None:
    ports = [{"port": 53, "protocol": "UDP", "nodePort": 30053}]
    item = service(address="fd00:96::20", type="NodePort", ports=ports)
    assert ips(state(item, "30053", own="fd00::1")) == {"fd00:96::20"}
    desired = state(service(type="LoadBalancer", healthCheckNodePort=30001), "30001")
    assert not desired.health_ports
    assert "healthCheckNodePort 30001" in desired.reserved_errors[KEY]
