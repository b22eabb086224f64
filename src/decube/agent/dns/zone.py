"""The cluster's DNS zone, with the records of Kubernetes' DNS specification 1.1.

A name without records exists if there are names below it (an empty non-terminal). The difference
to NXDOMAIN matters: musl's resolver stops its search at a name that exists, and glibc's goes on.
"""

from __future__ import annotations

import struct
from collections import Counter
from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.dns.messages import (
    AAAA,
    ANY,
    CNAME,
    NOERROR,
    NS,
    NXDOMAIN,
    PTR,
    SERVFAIL_RESPONSE,
    SOA,
    SRV,
    TXT,
    A,
    DnsQuery,
    DnsRecord,
    DnsResponse,
    encode_domain_name,
    encode_subdomain_name,
)
from decube.kit.errors import Invalid
from decube.kit.net.ip_families import IP_FAMILIES, first_of_family

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from decube.kube.api import DiscoveryV1EndpointPort, EndpointSlice, Service, ServicePort
    from decube.kube.metadata import ObjectKey

type RecordsByName = dict[bytes, tuple[DnsRecord, ...]]
type _NamedRecord = tuple[bytes, DnsRecord]
TTL_S: Final = 5
"""Short, because the endpoints of headless Services change."""
OVERRIDE_SUFFIX: Final = b"\xff"
"""Follows a name in the key of records that take precedence over a Service's ordinary ones."""
CLIENT_SUFFIX: Final = b"\xfe"
"""Follows a pod's IP in the key of records whose data are the domains that are searched for it."""
INTERNAL_SUFFIX: Final = b"\xfd"
"""Follows a pod's IP in the key of a record that says that its queries are not forwarded."""
_SPECIFICATION_VERSION: Final = b"1.1.0"
_SOA_NUMBERS: Final = struct.pack("!5I", 1, 7200, 1800, 86400, TTL_S)
"""Serial, refresh, retry, expire, and the TTL of negative responses."""
_SRV_HEADER: Final = struct.Struct("!HHH")
_SRV_PRIORITY, _SRV_WEIGHT = 0, 100
_STATIC_RECORDS_KEY: Final = ("", "")


class ClusterDnsZone:
    """The records of the cluster domain, and the PTR records of its IPs."""

    def __init__(self, domain: str, server_ip: str) -> None:
        self.domain = encode_domain_name(domain)
        self.has_synced = False
        """Whether all Services are loaded. Until then, unknown names get SERVFAIL, not NXDOMAIN."""
        self._records: RecordsByName = {}
        self.records_by_service: dict[ObjectKey, RecordsByName] = {}
        self._descendant_counts: dict[bytes, int] = {}
        self._pod_domain = encode_subdomain_name("pod", self.domain)
        server = encode_subdomain_name("ns.dns", self.domain)
        soa = server + encode_subdomain_name("hostmaster", self.domain) + _SOA_NUMBERS
        self._soa = (DnsRecord(self.domain, SOA, TTL_S, soa),)
        version = bytes([len(_SPECIFICATION_VERSION)]) + _SPECIFICATION_VERSION
        static_records: RecordsByName = {
            self.domain: (*self._soa, DnsRecord(b"", NS, TTL_S, server)),
            self._pod_domain: (),
            encode_subdomain_name("dns-version", self.domain): (
                DnsRecord(b"", TXT, TTL_S, version),
            ),
            server: (a_or_aaaa_record(server_ip),),
        }
        self.replace_service_records(_STATIC_RECORDS_KEY, static_records)
        del self.records_by_service[_STATIC_RECORDS_KEY]  # They are never replaced.

    def replace_service_records(self, service: ObjectKey, new: RecordsByName) -> None:
        """Replace all records of a Service."""
        for name, records in self.records_by_service.pop(service, {}).items():
            # Two Services can each have a record for the same pod IP, even an equal one.
            remaining = Counter(self._records.pop(name)) - Counter(records)
            if remaining:
                self._records[name] = tuple(remaining.elements())
            else:
                self._update_subdomain_counts(name, -1)
        for name, records in new.items():
            if name not in self._records:
                self._update_subdomain_counts(name, 1)
            self._records[name] = self._records.get(name, ()) + records
        if new:
            self.records_by_service[service] = new

    def lookup(self, query: DnsQuery) -> DnsResponse | None:
        """Return the authoritative response, or None if the query must be forwarded."""
        name, qtype = query.lower_name, query.qtype
        records = self._records.get(name + OVERRIDE_SUFFIX) or self._records.get(name)
        if not name.endswith(self.domain):
            if records and qtype == PTR:
                return DnsResponse(NOERROR, records, is_authoritative=True)
            return None
        if records is None and name.endswith(self._pod_domain):
            records = _resolve_ip_based_pod_name(name.removesuffix(self._pod_domain))
        if records is None:
            if not self.has_synced:
                return SERVFAIL_RESPONSE
            rcode = NOERROR if name in self._descendant_counts else NXDOMAIN
            return DnsResponse(rcode, (), self._soa, is_authoritative=True)
        if qtype == SRV and name in self._records:
            records = self._records[name]
        if qtype != ANY:
            rtypes = qtype, CNAME
            records = tuple([record for record in records if record.rtype in rtypes])
        return DnsResponse(NOERROR, records, () if records else self._soa, is_authoritative=True)

    def lookup_for_client(self, query: DnsQuery, client_ip: str) -> DnsResponse | None:
        """Answer a pod of a Compose file that asks for a service's name without a search domain.

        nginx and HAProxy do that, because Docker's resolver needs none. For a pod with only
        internal networks, no other name exists.
        """
        for searched in self._records.get(client_ip.encode() + CLIENT_SUFFIX, ()):
            name = query.lower_name[:-1] + searched.data
            if name + OVERRIDE_SUFFIX in self._records:
                return self.lookup(query._replace(lower_name=name))
        is_internal = client_ip.encode() + INTERNAL_SUFFIX in self._records
        return DnsResponse(NXDOMAIN) if is_internal else None

    def _update_subdomain_counts(self, name: bytes, delta: int) -> None:
        """Update the number of DNS names below each parent domain of an added or removed name."""
        counts = self._descendant_counts
        while name.endswith(self.domain) and name != self.domain:
            name = name[name[0] + 1 :]
            counts[name] = counts.get(name, 0) + delta
            if not counts[name]:
                del counts[name]


class _ServiceEndpoint(NamedTuple):
    """An endpoint's DNS name in wire format, IP and ports, and whether it has a `hostname`."""

    name: bytes
    ip: str
    has_hostname: bool
    ports: Sequence[DiscoveryV1EndpointPort]


def service_dns_records_by_name(
    service: Service, slices: Iterable[EndpointSlice], domain: bytes
) -> RecordsByName:
    """Return the A, AAAA, SRV, PTR and CNAME records of a Service and its endpoints."""
    unique: dict[bytes, dict[DnsRecord, None]] = {}
    for name, record in _build_service_records(service, slices, domain):
        unique.setdefault(name, {})[record] = None
    return {name: tuple(records) for name, records in unique.items()}


def _build_service_records(
    service: Service, slices: Iterable[EndpointSlice], domain: bytes
) -> list[_NamedRecord]:
    metadata, spec = service["metadata"], service["spec"]
    name = encode_subdomain_name(f"{metadata['name']}.{metadata['namespace']}.svc", domain)
    if spec.get("type") == "ExternalName":
        return _external_name_cname_records(name, spec.get("externalName", ""))
    include_unready = spec.get("publishNotReadyAddresses", False)
    endpoints = list(_endpoints_of_slices(name, slices, include_unready=include_unready))
    if spec.get("clusterIP") == "None":
        records = [(name, a_or_aaaa_record(endpoint.ip)) for endpoint in endpoints]
        for endpoint in endpoints:
            records += _srv_records_for_ports(name, endpoint.name, endpoint.ports)
    else:
        records = _srv_records_for_ports(name, name, spec.get("ports") or ())
        ips = spec.get("clusterIPs") or [spec.get("clusterIP", "")]
        # Earlier releases accepted several IPv4 addresses. Only the first is proxied.
        for ip in filter(None, (first_of_family(ips, family) for family in IP_FAMILIES)):
            records += [(name, a_or_aaaa_record(ip)), _ptr_record_for_ip(ip, name)]
        # Behind a cluster IP, only endpoints with a `hostname` get their own name.
        endpoints = [endpoint for endpoint in endpoints if endpoint.has_hostname]
    for endpoint in endpoints:
        records.append((endpoint.name, a_or_aaaa_record(endpoint.ip)))
        records.append(_ptr_record_for_ip(endpoint.ip, endpoint.name))
    return records


def _endpoints_of_slices(
    service_name: bytes, slices: Iterable[EndpointSlice], *, include_unready: bool
) -> Iterator[_ServiceEndpoint]:
    for endpoint_slice in slices:
        if endpoint_slice["addressType"] == "FQDN":
            continue
        ports = endpoint_slice.get("ports") or ()
        for endpoint in endpoint_slice.get("endpoints") or ():
            if endpoint.get("conditions", {}).get("ready") is False and not include_unready:
                continue
            hostname = endpoint.get("hostname", "")
            for ip in endpoint["addresses"]:
                # Like CoreDNS: a hostname must not end with a hyphen.
                padded_ip = f"{ip}0" if ip.endswith(":") else ip
                label = hostname or padded_ip.replace(".", "-").replace(":", "-")
                yield _ServiceEndpoint(
                    encode_subdomain_name(label, service_name), ip, bool(hostname), ports
                )


def a_or_aaaa_record(ip: str) -> DnsRecord:
    """Return the A or AAAA record for an IP."""
    packed = ip_address(ip).packed
    return DnsRecord(b"", A if len(packed) == 4 else AAAA, TTL_S, packed)  # noqa: PLR2004 - IPv4


def _ptr_record_for_ip(ip: str, target: bytes) -> _NamedRecord:
    return encode_domain_name(ip_address(ip).reverse_pointer), DnsRecord(b"", PTR, TTL_S, target)


def _external_name_cname_records(name: bytes, external_name: str) -> list[_NamedRecord]:
    try:
        ip_address(external_name)
    except ValueError:
        try:
            return [(name, DnsRecord(b"", CNAME, TTL_S, encode_domain_name(external_name)))]
        except Invalid:
            return []
    return []  # Kubernetes has no records for an `externalName` that is an IP.


def _srv_records_for_ports(
    name: bytes, target: bytes, ports: Iterable[ServicePort | DiscoveryV1EndpointPort]
) -> list[_NamedRecord]:
    """Return each port's SRV records: at the Service's name and, if named, at `_PORT._PROTO.NAME`.

    The Kubernetes DNS spec has only the latter. CoreDNS serves both, and peer discovery needs that.
    """
    records = []
    for port in ports:
        if number := port.get("port"):
            data = _SRV_HEADER.pack(_SRV_PRIORITY, _SRV_WEIGHT, number) + target
            records.append((name, record := DnsRecord(b"", SRV, TTL_S, data)))
            if port.get("name"):
                labels = f"_{port['name']}._{port.get('protocol', 'TCP')}"
                with suppress(Invalid):  # A name of 63 characters has no room for the underscore.
                    records.append((encode_subdomain_name(labels, name), record))
    return records


def _resolve_ip_based_pod_name(labels: bytes) -> tuple[DnsRecord, ...] | None:
    """Resolve a pod DNS name such as `10-244-1-2.default`, like CoreDNS with `pods insecure`."""
    length = labels[0]
    dashed_ip, namespace = labels[1 : length + 1].decode("ascii", "replace"), labels[length + 1 :]
    if not namespace:
        return ()
    if len(namespace) != namespace[0] + 1:
        return None
    is_ipv4 = dashed_ip.count("-") == 3 and "--" not in dashed_ip  # noqa: PLR2004 - four octets
    try:
        return (a_or_aaaa_record(dashed_ip.replace("-", "." if is_ipv4 else ":")),)
    except ValueError:
        return None
