"""The records of a service, by Kubernetes' DNS specification 1.1."""

from __future__ import annotations

import struct
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from decube.kit.errors import Invalid
from decube.parts.orchestrator.dns.messages import AAAA, CNAME, PTR, SRV, A, Record, name_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from decube.parts.orchestrator.model.metadata import Object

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


def names_of(service: Object, slices: Iterable[Object], domain: bytes) -> Names:
    """Return the names of a service with these EndpointSlices."""
    found: dict[bytes, dict[Record, None]] = {}
    for name, record in _records_of(service, slices, domain):
        found.setdefault(name, {})[record] = None
    return {name: tuple(records) for name, records in found.items()}


def _records_of(service: Object, slices: Iterable[Object], domain: bytes) -> list[_Named]:
    metadata, spec = service["metadata"], service["spec"]
    name = name_of(f"{metadata['name']}.{metadata['namespace']}.svc")[:-1] + domain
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
    return name_of(ip_address(address).reverse_pointer)


def _external(name: bytes, target: str) -> list[_Named]:
    try:
        ip_address(target)
    except ValueError:
        try:
            return [(name, Record(b"", CNAME, TTL_S, name_of(target)))]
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
                own = name_of(hostname or address.replace(".", "-").replace(":", "-"))
                yield _Endpoint(own[:-1] + name, address, bool(hostname), found.get("ports") or ())


def _service_records(name: bytes, target: bytes, ports: Iterable[Object]) -> list[_Named]:
    """Return the SRV records of the ports that have a name."""
    return [
        (
            name_of(f"_{port['name']}._{port.get('protocol', 'TCP')}")[:-1] + name,
            Record(b"", SRV, TTL_S, _SRV.pack(_PRIORITY, _WEIGHT, port["port"]) + target),
        )
        for port in ports
        if port.get("name") and port.get("port")
    ]


def _pointer(target: bytes) -> Record:
    return Record(b"", PTR, TTL_S, target)
