"""All names of the cluster, in memory.

A name without records exists if there are names below it. The difference matters: resolvers of musl
end their search at a name that exists, and those of glibc go on.
"""

from __future__ import annotations

import struct
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from decube.kit.errors import Invalid
from decube.parts.orchestrator.dns.messages import (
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
    DnsResponse,
    Query,
    Record,
    encode_name,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from decube.parts.orchestrator.model.metadata import Object, ObjectKey

_VERSION: Final = b"1.1.0"
_TIMES: Final = struct.pack("!5I", 1, 7200, 1800, 86400, TTL_S)
"""The serial number, three intervals of secondary servers, and the lifetime of "no such name"."""
_BUILT_IN: Final = ("", "")


class Zone:
    """The names of a domain, and those of its addresses. `address` is that of the name server."""

    def __init__(self, domain: str, address: str) -> None:
        self.domain = encode_name(domain)
        self.is_complete = False
        """Whether a name that is not here does not exist."""
        self._records: Names = {}
        self._below: dict[bytes, int] = {}
        self._names: dict[ObjectKey, Names] = {}
        self._pods = encode_name("pod")[:-1] + self.domain
        server = encode_name("ns.dns")[:-1] + self.domain
        start = server + encode_name("hostmaster")[:-1] + self.domain + _TIMES
        self._start = (Record(self.domain, SOA, TTL_S, start),)
        version = Record(b"", TXT, TTL_S, bytes([len(_VERSION)]) + _VERSION)
        built_in: Names = {
            self.domain: (*self._start, Record(b"", NS, TTL_S, server)),
            self._pods: (),
            encode_name("dns-version")[:-1] + self.domain: (version,),
            server: (address_record(address),),
        }
        self.replace(_BUILT_IN, built_in)

    def replace(self, key: ObjectKey, names: Names) -> None:
        """Let a service have these names instead of its former ones."""
        for name, records in self._names.pop(key, {}).items():
            # Two services can have a pod's address in common.
            others = tuple(one for one in self._records.pop(name) if one not in records)
            if others:
                self._records[name] = others
            else:
                self._count(name, -1)
        for name, records in names.items():
            if name not in self._records:
                self._count(name, 1)
            self._records[name] = self._records.get(name, ()) + records
        if names:
            self._names[key] = names

    def find(self, question: Query) -> DnsResponse | None:
        """Return the answer to a question, None if only other servers can know it."""
        name, kind = question.key, question.kind
        records = self._records.get(name)
        if not name.endswith(self.domain):
            return (
                DnsResponse(NOERROR, records, is_authoritative=True)
                if records and kind == PTR
                else None
            )
        if records is None and name.endswith(self._pods):
            records = _pod_records(name.removesuffix(self._pods))
        if records is None:
            if not self.is_complete:
                return SERVFAIL_RESPONSE
            code = NOERROR if name in self._below else NXDOMAIN
            return DnsResponse(code, (), self._start, is_authoritative=True)
        found = tuple([one for one in records if one.kind in (kind, CNAME) or kind == ANY])
        return DnsResponse(NOERROR, found, () if found else self._start, is_authoritative=True)

    def _count(self, name: bytes, change: int) -> None:
        """Count a name for all names above it, up to the domain."""
        while name.endswith(self.domain) and name != self.domain:
            name = name[name[0] + 1 :]
            self._below[name] = self._below.get(name, 0) + change
            if not self._below[name]:
                del self._below[name]


def _pod_records(labels: bytes) -> tuple[Record, ...] | None:
    """Return the address in a name like `10-244-1-2.default`."""
    length = labels[0]
    address, namespace = labels[1 : length + 1].decode("ascii", "replace"), labels[length + 1 :]
    if not namespace:
        return ()
    if len(namespace) != namespace[0] + 1:
        return None
    separator = "." if address.count("-") == 3 and "--" not in address else ":"  # noqa: PLR2004
    try:
        return (address_record(str(ip_address(address.replace("-", separator)))),)
    except ValueError:
        return None


# MERGED The records of a service, by Kubernetes' DNS specification 1.1.

Names: TypeAlias = dict[bytes, tuple[Record, ...]]
"""Names with their records."""
_Named: TypeAlias = tuple[bytes, Record]
TTL_S: Final = 5
"""Short, because the endpoints of headless services change."""
_SRV: Final = struct.Struct("!HHH")
_PRIORITY, _WEIGHT = 0, 100


class _Endpoint(NamedTuple):
    name: bytes
    address: str
    has_hostname: bool
    ports: Sequence[Object]


def service_records(service: Object, slices: Iterable[Object], domain: bytes) -> Names:
    """Return the names of a service with these EndpointSlices."""
    found: dict[bytes, dict[Record, None]] = {}
    for name, record in _records_of(service, slices, domain):
        found.setdefault(name, {})[record] = None
    return {name: tuple(records) for name, records in found.items()}


def _records_of(service: Object, slices: Iterable[Object], domain: bytes) -> list[_Named]:
    metadata, spec = service["metadata"], service["spec"]
    name = encode_name(f"{metadata['name']}.{metadata['namespace']}.svc")[:-1] + domain
    if spec.get("type") == "ExternalName":
        return _external(name, spec.get("externalName", ""))
    endpoints = list(
        _endpoints(name, slices, are_all_ready=spec.get("publishNotReadyAddresses", False))
    )
    if spec.get("clusterIP") == "None":
        found = [(name, address_record(endpoint.address)) for endpoint in endpoints]
        for endpoint in endpoints:
            found += _service_records(name, endpoint.name, endpoint.ports)
    else:
        addresses = spec.get("clusterIPs") or filter(None, [spec.get("clusterIP")])
        found = _service_records(name, name, spec.get("ports") or ())
        for address in addresses:
            found += [(name, address_record(address)), (reverse_name(address), _pointer(name))]
        # Pods can have a hostname below any service, and others are not asked for by name.
        endpoints = [endpoint for endpoint in endpoints if endpoint.has_hostname]
    for endpoint in endpoints:
        found.append((endpoint.name, address_record(endpoint.address)))
        if endpoint.has_hostname:
            found.append((reverse_name(endpoint.address), _pointer(endpoint.name)))
    return found


def address_record(address: str) -> Record:
    """Return the A or AAAA record of an address."""
    packed = ip_address(address).packed
    return Record(b"", A if len(packed) == 4 else AAAA, TTL_S, packed)  # noqa: PLR2004 - bytes


def reverse_name(address: str) -> bytes:
    """Return the name that has an address's PTR record."""
    return encode_name(ip_address(address).reverse_pointer)


def _external(name: bytes, target: str) -> list[_Named]:
    try:
        ip_address(target)
    except ValueError:
        try:
            return [(name, Record(b"", CNAME, TTL_S, encode_name(target)))]
        except Invalid:
            return []
    return []  # Kubernetes has no records for an address.


def _endpoints(
    name: bytes, slices: Iterable[Object], *, are_all_ready: bool
) -> Iterator[_Endpoint]:
    for found in slices:
        if found["addressType"] == "FQDN":
            continue
        for endpoint in found.get("endpoints") or ():
            if endpoint.get("conditions", {}).get("ready") is False and not are_all_ready:
                continue
            hostname = endpoint.get("hostname", "")
            for address in endpoint["addresses"]:
                own = encode_name(hostname or address.replace(".", "-").replace(":", "-"))
                yield _Endpoint(own[:-1] + name, address, bool(hostname), found.get("ports") or ())


def _service_records(name: bytes, target: bytes, ports: Iterable[Object]) -> list[_Named]:
    """Return the SRV records of the ports that have a name."""
    return [
        (
            encode_name(f"_{port['name']}._{port.get('protocol', 'TCP')}")[:-1] + name,
            Record(b"", SRV, TTL_S, _SRV.pack(_PRIORITY, _WEIGHT, port["port"]) + target),
        )
        for port in ports
        if port.get("name") and port.get("port")
    ]


def _pointer(target: bytes) -> Record:
    return Record(b"", PTR, TTL_S, target)
