"""The names of the services of Compose files."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tests.support.orchestrator.cluster_names import (
    ask,
    endpoint,
    endpoint_slice,
    question,
    service,
    texts,
    zone_of,
)

from decube.agent.dns.compose_names import compose_records_by_name
from decube.agent.dns.messages import NXDOMAIN, DnsResponse
from decube.kube.docker.compose_networks import INTERNAL, NAMES, SHARED_NAMES

if TYPE_CHECKING:
    from decube.agent.dns.zone import ClusterDnsZone

ADDRESS, POD = "10.96.0.7", "10.244.1.2"
SUFFIX = ".default.svc.cluster.local"


def zone_with_db(*, has_all_ports: bool = True, is_internal: bool = False) -> ClusterDnsZone:
    slices: Any = [endpoint_slice(endpoint(POD), endpoint("10.244.1.3", ready=False))]
    zone = zone_of((service("db", clusterIP="None"), slices))
    address: Any = service("db-address", clusterIP=ADDRESS, clusterIPs=[ADDRESS])
    address["metadata"]["annotations"] = {NAMES: "db,my_db,a.b.test", SHARED_NAMES: "sql.bus"}
    address["metadata"]["annotations"] |= {INTERNAL: "true"} if is_internal else {}
    records = compose_records_by_name(address, slices, zone.domain, has_all_ports=has_all_ports)
    zone.replace_service_records(("default", "db-address"), records)
    return zone


def test_all_names_have_the_lasting_address() -> None:
    zone = zone_with_db()
    for name in (f"db{SUFFIX}", f"My_DB{SUFFIX}", f"a.b.test{SUFFIX}", "sql.bus.net.cluster.local"):
        assert texts(ask(zone, name)) == [ADDRESS]
    # If it existed, musl would not search on for the public name.
    assert texts(ask(zone, f"b.test{SUFFIX}")) == ["NXDOMAIN"]


def test_a_node_that_cannot_forward_all_ports_answers_with_the_ready_pods() -> None:
    zone = zone_with_db(has_all_ports=False)
    assert [texts(ask(zone, name + SUFFIX)) for name in ("db", "my_db")] == [[POD], [POD]]


def test_only_the_pods_of_an_application_need_no_search_domain() -> None:
    zone = zone_with_db()
    assert zone.lookup_for_client(question("db"), POD) == zone.lookup(question(f"db{SUFFIX}"))
    assert zone.lookup_for_client(question("sql"), POD) == zone.lookup(question(f"db{SUFFIX}"))
    assert zone.lookup_for_client(question("example.com"), POD) is None
    assert zone.lookup_for_client(question("db"), "10.244.9.9") is None


def test_a_pod_with_only_internal_networks_resolves_no_public_name() -> None:
    """Its queries were forwarded, so data could leave in them."""
    zone = zone_with_db(is_internal=True)
    assert zone.lookup_for_client(question("example.com"), POD) == DnsResponse(NXDOMAIN)
    assert zone.lookup_for_client(question("db"), POD) == zone.lookup(question(f"db{SUFFIX}"))
    assert zone.lookup_for_client(question("example.com"), "10.244.9.9") is None
