"""Negative responses, truncation and updates of the zone."""

from __future__ import annotations

import dns.flags
import pytest
from tests.support.orchestrator.cluster_names import (
    ask,
    endpoint,
    endpoint_slice,
    question,
    service,
    texts,
    zone_of,
)

from decube.agent.dns.zone import service_dns_records_by_name

WEB = service("web", {"name": "http", "port": 80}, clusterIP="10.96.0.7")


@pytest.mark.parametrize(
    ("name", "code"),
    [
        ("web.default.svc", "NOERROR"),
        ("_tcp.web.default.svc", "NOERROR"),
        ("default.svc", "NOERROR"),
        ("svc", "NOERROR"),
        ("default.pod", "NOERROR"),
        ("web.other.svc", "NXDOMAIN"),
        ("example.com", "NXDOMAIN"),
    ],
)
def test_negative_responses_have_the_soa(name: str, code: str) -> None:
    answer = ask(zone_of((WEB, [])), f"{name}.cluster.local", "MX")
    assert texts(answer) == ([] if code == "NOERROR" else [code])
    (start,) = answer.authority
    assert start.to_text().startswith("cluster.local. 5 IN SOA ns.dns.cluster.local.")
    assert answer.flags & dns.flags.AA


def test_names_have_any_case() -> None:
    answer = ask(zone_of((WEB, [])), "Web.DEFAULT.svc.Cluster.Local")
    assert answer.answer[0].to_text() == "Web.DEFAULT.svc.Cluster.Local. 5 IN A 10.96.0.7"


def test_a_name_ends_with_its_service() -> None:
    zone = zone_of((WEB, []))
    zone.replace_service_records(("default", "web"), {})
    for name in ("web.default.svc", "default.svc", "_http._tcp.web.default.svc"):
        assert texts(ask(zone, f"{name}.cluster.local")) == ["NXDOMAIN"], name
    assert zone.lookup(question("7.0.96.10.in-addr.arpa", "PTR")) is None


def test_services_can_have_a_pod_in_common() -> None:
    """The address lost its name when one of the services went."""
    slices = [endpoint_slice(endpoint("10.244.1.2", "cat"))]
    zone = zone_of(*((service(name, clusterIP="None"), slices) for name in ("a", "b")))
    zone.replace_service_records(("default", "b"), {})
    answer = ask(zone, "2.1.244.10.in-addr.arpa", "PTR")
    assert texts(answer) == ["cat.a.default.svc.cluster.local."]


def test_a_name_is_only_missing_once_all_are_known() -> None:
    zone = zone_of((WEB, []))
    zone.has_synced = False
    assert texts(ask(zone, "other.default.svc.cluster.local")) == ["SERVFAIL"]
    assert texts(ask(zone, "web.default.svc.cluster.local")) == ["10.96.0.7"]


def test_large_responses_are_truncated_to_the_size_of_the_client() -> None:
    slices = [endpoint_slice(*(endpoint(f"10.244.1.{number}") for number in range(200)))]
    item = service("many", clusterIP="None")
    zone = zone_of((item, slices))
    for payload, count in ((0, 29), (800, 46), (9000, 73)):
        answer = ask(zone, "many.default.svc.cluster.local", "A", payload)
        assert answer.flags & dns.flags.TC
        assert len(answer.answer[0]) == count
    assert len(service_dns_records_by_name(item, slices, zone.domain)) == 401


def test_the_name_of_an_endpoint_does_not_end_with_a_hyphen() -> None:
    """It was no valid hostname, and not the one that CoreDNS has."""
    slices = [endpoint_slice(endpoint("fd00:1::"))]
    zone = zone_of((service("a", clusterIP="None"), slices))
    assert texts(ask(zone, "fd00-1--0.a.default.svc.cluster.local", "AAAA")) == ["fd00:1::"]
