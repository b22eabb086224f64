"""The records of a Service that stands for a service of a Compose file.

They are kept in the zone and its file, under keys that no query can name. So `api.example.com` in a
namespace does not make `example.com` exist there, which would end the search of musl's resolver.
"""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING

from decube.agent.dns.messages import TXT, DnsRecord, encode_subdomain_name
from decube.agent.dns.zone import (
    CLIENT_SUFFIX,
    INTERNAL_SUFFIX,
    OVERRIDE_SUFFIX,
    TTL_S,
    a_or_aaaa_record,
)
from decube.kit.errors import Invalid
from decube.kube.docker.compose_networks import (
    INTERNAL,
    NAMES,
    SHARED_DOMAIN,
    SHARED_NAMES,
    names_in,
)
from decube.kube.metadata import annotations_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.agent.dns.zone import RecordsByName
    from decube.kube.api import Endpoint, EndpointSlice, Service


def compose_records_by_name(
    service: Service, slices: Iterable[EndpointSlice], domain: bytes, *, has_all_ports: bool
) -> RecordsByName:
    """Return the records of a Service's names, and the domains that its pods search.

    `has_all_ports` is whether this node's proxy can forward all ports. Raises `ValueError`.
    """
    endpoints = [
        endpoint
        for endpoint_slice in slices
        if endpoint_slice["addressType"] != "FQDN"
        for endpoint in endpoint_slice.get("endpoints") or ()
    ]
    names, shared = names_in(service, NAMES), names_in(service, SHARED_NAMES)
    ips = [ip for ip in service["spec"].get("clusterIPs") or () if ip != "None"]
    if ips and not has_all_ports:
        ips, names = [], names[1:]  # The first name is that of an ordinary Service.
    addresses = tuple(map(a_or_aaaa_record, dict.fromkeys(ips or _ips_of_pods(endpoints))))
    namespace = f"{service['metadata']['namespace']}.svc"
    records: RecordsByName = {}
    for scope, scoped in ((namespace, names), (SHARED_DOMAIN, shared)):
        for name in scoped if addresses else ():
            with suppress(Invalid):  # No client could ask for it.
                key = encode_subdomain_name(f"{name}.{scope}", domain)
                records[key + OVERRIDE_SUFFIX] = addresses
    networks = (f"{name.rpartition('.')[2]}.{SHARED_DOMAIN}" for name in shared)
    searched = tuple(
        DnsRecord(b"", TXT, TTL_S, encode_subdomain_name(scope, domain))
        for scope in dict.fromkeys((namespace, *networks))
    )
    for endpoint in endpoints:
        client = str(ip_address(endpoint["addresses"][0])).encode()
        records[client + CLIENT_SUFFIX] = searched
        if INTERNAL in annotations_of(service):
            records[client + INTERNAL_SUFFIX] = searched[:1]
    return records


def _ips_of_pods(endpoints: list[Endpoint]) -> list[str]:
    """Return the IPs of the ready pods, or else of those that are starting."""
    running = [item for item in endpoints if not item.get("conditions", {}).get("terminating")]
    ready = [item for item in running if item.get("conditions", {}).get("ready") is not False]
    return [endpoint["addresses"][0] for endpoint in ready or running]
