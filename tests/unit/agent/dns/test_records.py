"""Names by Kubernetes' DNS specification."""

from __future__ import annotations

from typing import Any

import pytest
from tests.support.orchestrator.cluster_names import (
    ask,
    endpoint,
    endpoint_slice,
    service,
    texts,
    zone_of,
)

HTTP: dict[str, Any] = {"name": "http", "protocol": "TCP", "port": 80}
WEB = (
    service("web", HTTP, {"port": 81}, clusterIP="10.96.0.7", clusterIPs=["10.96.0.7", "fd00::7"]),
    [endpoint_slice(endpoint("10.244.1.5"), endpoint("10.244.1.6", "one"), ports=[HTTP])],
)
PETS = (
    service("pets", HTTP, clusterIP="None"),
    [
        endpoint_slice(
            endpoint("10.244.1.2", "cat"),
            endpoint("10.244.1.3", ready=None),
            endpoint("10.244.1.4", "dog", ready=False),
            ports=[{**HTTP, "port": 8080}],
        ),
        endpoint_slice(endpoint("10.244.2.2", "cat"), ports=[{**HTTP, "port": 8080}]),
    ],
)


@pytest.mark.parametrize(
    ("name", "kind", "expected"),
    [
        ("web.default.svc", "A", ["10.96.0.7"]),
        ("web.default.svc", "AAAA", ["fd00::7"]),
        ("_http._tcp.web.default.svc", "SRV", ["0 100 80 web.default.svc.cluster.local."]),
        ("_http._udp.web.default.svc", "SRV", ["NXDOMAIN"]),
        ("one.web.default.svc", "A", ["10.244.1.6"]),
        ("10-244-1-5.web.default.svc", "A", ["NXDOMAIN"]),
        ("pets.default.svc", "A", ["10.244.1.2", "10.244.1.3", "10.244.2.2"]),
        ("pets.default.svc", "AAAA", []),
        ("cat.pets.default.svc", "A", ["10.244.1.2", "10.244.2.2"]),
        ("10-244-1-3.pets.default.svc", "A", ["10.244.1.3"]),
        ("dog.pets.default.svc", "A", ["NXDOMAIN"]),
        (
            "_http._tcp.pets.default.svc",
            "SRV",
            [
                "0 100 8080 10-244-1-3.pets.default.svc.cluster.local.",
                "0 100 8080 cat.pets.default.svc.cluster.local.",
            ],
        ),
        ("10-244-9-9.default.pod", "A", ["10.244.9.9"]),
        ("fd00--9.default.pod", "AAAA", ["fd00::9"]),
        ("10-244-9.default.pod", "A", ["NXDOMAIN"]),
        ("dns-version", "TXT", ['"1.1.0"']),
        ("ns.dns", "A", ["10.96.0.10"]),
    ],
)
def test_names_of_services_and_pods(name: str, kind: str, expected: list[str]) -> None:
    assert texts(ask(zone_of(WEB, PETS), f"{name}.cluster.local", kind)) == expected


def test_addresses_have_names() -> None:
    zone = zone_of(WEB, PETS)

    def name_of(address: str) -> list[str]:
        return texts(ask(zone, f"{address}.in-addr.arpa", "PTR"))

    assert name_of("7.0.96.10") == ["web.default.svc.cluster.local."]
    assert name_of("2.1.244.10") == ["cat.pets.default.svc.cluster.local."]
    assert name_of("3.1.244.10") == ["10-244-1-3.pets.default.svc.cluster.local."]


def test_the_name_of_a_service_has_srv_records_for_all_ports() -> None:
    """It had none, so the members of a StatefulSet did not find their peers."""
    zone, suffix = zone_of(WEB, PETS), "default.svc.cluster.local"
    for name, targets in (
        ("web", ["80 web", "81 web"]),
        ("pets", ["8080 10-244-1-3.pets", "8080 cat.pets"]),
    ):
        expected = [f"0 100 {target}.{suffix}." for target in targets]
        assert texts(ask(zone, f"{name}.{suffix}", "SRV")) == expected


def test_pods_that_are_not_ready_have_names_if_the_service_wants_it() -> None:
    pets, slices = PETS
    pets = {**pets, "spec": {**pets["spec"], "publishNotReadyAddresses": True}}
    assert texts(ask(zone_of((pets, slices)), "dog.pets.default.svc.cluster.local")) == [
        "10.244.1.4"
    ]


def test_headless_service_without_ready_pods_does_not_exist() -> None:
    pets, _ = PETS
    assert texts(ask(zone_of((pets, [])), "pets.default.svc.cluster.local")) == ["NXDOMAIN"]


@pytest.mark.parametrize(
    ("target", "expected"),
    [("www.Example.com", ["www.example.com."]), ("192.0.2.1", ["NXDOMAIN"])],
)
def test_external_service_is_another_name(target: str, expected: list[str]) -> None:
    zone = zone_of((service("out", type="ExternalName", externalName=target), []))
    assert texts(ask(zone, "out.default.svc.cluster.local")) == expected


def test_a_port_name_that_is_too_long_for_a_label_loses_only_its_own_record() -> None:
    """With the underscore, a name of 63 characters is no DNS label. The Service had no names."""
    zone = zone_of((service("web", {**HTTP, "name": "a" * 63}, clusterIP="10.96.0.7"), []))
    assert texts(ask(zone, "web.default.svc.cluster.local", "A")) == ["10.96.0.7"]
    assert texts(ask(zone, "web.default.svc.cluster.local", "SRV")) == [
        "0 100 80 web.default.svc.cluster.local."
    ]
