"""Reserves the cluster IPs and node ports of Services, and the pod ranges of nodes.

That happens in the transaction that writes the object. A reservation is a key that only one can
create. So two servers never give the same address.

    /decube/kubernetes/reserved/cluster-ips/10.96.71.5    default/web
    /decube/kubernetes/reserved/node-ports/30080          default/web
    /decube/kubernetes/reserved/pod-ranges/10.240.3.0     worker-1

The first try takes numbers that follow from the id of the Service, without reading others. If one
is taken, the next try reads all reservations.
"""

from __future__ import annotations

import uuid
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.errors import StatusError, internal_error, invalid
from decube.parts.orchestrator.model.field_errors import FieldErrors
from decube.parts.orchestrator.model.kinds import IP_ADDRESSES, NODES, SERVICES
from decube.parts.orchestrator.model.networks import CLUSTER_IPS, NODE_PORTS
from decube.parts.orchestrator.registry.storage.rows import encode
from decube.parts.orchestrator.registry.storage.transactions import (
    NO_EXTRA_OPERATIONS,
    ExtraOperations,
    revision_equals,
)
from decube.store.types import Delete, KeyRange, Put, RangeRequest

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.model.networks import AllocationRange
    from decube.store.protocol import Store
    from decube.store.types import Operation

_ROOT: Final = "/decube/kubernetes/reserved/"
_NEW_MAX: Final = 118
"""The reservations of one write: etcd allows 128 operations in a transaction."""


async def reserve(
    store: Store, kind: ResourceKind, item: Object, before: Object | None, *, is_sure: bool
) -> tuple[Object, ExtraOperations]:
    """Return a Service with all its numbers, and what else its transaction must do.

    Other kinds stay as they are. With `is_sure`, the reservations of others are read before. Raises
    `StatusError`.
    """
    if kind is NODES:
        return item, _range_of_pods(item, before)
    if kind is not SERVICES:
        return item, NO_EXTRA_OPERATIONS
    own = _claims(before) if before else set()
    search = _Search(item, own, await _taken(store) if is_sure else set())
    search.fill(is_new=before is None)
    new, old = sorted(search.new), sorted(own - _claims(search.item))
    _limit(len(new) + len(old))
    place = "{namespace}/{name}".format_map(item["metadata"]).encode()
    addresses = _addresses(new)
    keys = (*map(_key, new), *map(address_key, addresses))
    writes = (
        *(Put(_key(name), place) for name in new),
        *(put_address(address, item) for address in addresses),
        *_releases(old),
    )
    return search.item, ExtraOperations(tuple(revision_equals(key, 0) for key in keys), writes)


def _limit(reservations: int) -> None:
    if reservations > _NEW_MAX:
        raise StatusError(
            "BadRequest", f"a Service can have at most {_NEW_MAX} new or old node ports"
        )


def released(kind: ResourceKind, item: Object) -> ExtraOperations:
    """Return what the transaction that deletes an object must do."""
    if kind is NODES:
        key = _range_key(item)
        return ExtraOperations((), (Delete(KeyRange(key)),)) if key else NO_EXTRA_OPERATIONS
    return (
        ExtraOperations((), _releases(sorted(_claims(item))))
        if kind is SERVICES
        else NO_EXTRA_OPERATIONS
    )


async def released_by_name(
    store: Store, kind: ResourceKind, place: tuple[str, str]
) -> ExtraOperations:
    """Return the same for an unreadable row: the reservations themselves name their holder."""
    if kind not in (NODES, SERVICES):
        return NO_EXTRA_OPERATIONS
    holder = "/".join(filter(None, place)).encode()
    found = await store.range(RangeRequest(range=KeyRange.prefix(_ROOT.encode())))
    names = [_name_of(row.key) for row in found.kvs if row.value == holder]
    return ExtraOperations((), _releases(names[:_NEW_MAX]))


def _name_of(key: bytes) -> str:
    return key.decode(errors="replace").removeprefix(_ROOT)


def _range_of_pods(node: Object, before: Object | None) -> ExtraOperations:
    """Return what reserves the range of a node that has just got one."""
    key = _range_key(node)
    if not key or (before is not None and _range_key(before)):
        return NO_EXTRA_OPERATIONS
    return ExtraOperations(
        (revision_equals(key, 0),), (Put(key, node["metadata"]["name"].encode()),)
    )


def _range_key(node: Object) -> bytes:
    network = node.get("spec", {}).get("podCIDR", "")
    return _key(f"pod-ranges/{network.partition('/')[0]}") if network else b""


def _releases(names: list[str]) -> tuple[Operation, ...]:
    keys = (*map(_key, names), *map(address_key, _addresses(names)))
    return tuple(Delete(KeyRange(key)) for key in keys)


def _addresses(names: list[str]) -> list[str]:
    """Return the addresses among reservations."""
    start = CLUSTER_IPS.key("")
    return [name.removeprefix(start) for name in names if name.startswith(start)]


def _key(name: str) -> bytes:
    return f"{_ROOT}{name}".encode()


async def _taken(store: Store) -> set[str]:
    """Return the names of all reservations."""
    everything = RangeRequest(range=KeyRange.prefix(_ROOT.encode()), keys_only=True)
    found = await store.range(everything)
    names = {_name_of(row.key) for row in found.kvs}
    return names | {CLUSTER_IPS.key(address) for address in await used_addresses(store)}


def _claims(service: Object) -> set[str]:
    """Return the names of the reservations that a Service has."""
    spec = service["spec"]
    ports = [port.get("nodePort") for port in spec.get("ports", ())]
    return {
        *(CLUSTER_IPS.key(address) for address in spec.get("clusterIPs", ()) if address != "None"),
        *(NODE_PORTS.key(port) for port in (*ports, spec.get("healthCheckNodePort")) if port),
    }


def _allocated(numbers: AllocationRange) -> str:
    return f"provided {numbers.noun} is already allocated"


class _Search:
    """Reserves what one Service wants, and chooses what it leaves open."""

    def __init__(self, item: Object, own: set[str], taken: set[str]) -> None:
        spec = item["spec"]
        if "ports" in spec:
            spec = {**spec, "ports": [dict(port) for port in spec["ports"]]}
        else:
            spec = dict(spec)
        self.item = {**item, "spec": spec}
        self.new: set[str] = set()
        self._own = own
        self._taken = taken
        self._start = uuid.UUID(item["metadata"]["uid"]).int

    def fill(self, *, is_new: bool) -> None:
        """Reserve all numbers. Raises `StatusError`."""
        spec = self.item["spec"]
        if spec["type"] == "ExternalName":
            return
        if "clusterIPs" not in spec:
            text = f'failed to allocate a serviceIP for Service "{self._name}": range is full'
            spec["clusterIP"] = self._any(CLUSTER_IPS, text)
            spec["clusterIPs"] = [spec["clusterIP"]]
        elif spec["clusterIPs"] != ["None"]:
            self._request_addresses(spec["clusterIPs"])
        if spec["type"] in ("NodePort", "LoadBalancer"):
            self._fill_ports(spec, is_new=is_new)
        if spec["type"] == "LoadBalancer" and spec.get("externalTrafficPolicy") == "Local":
            self._fill_health_port(spec)

    @property
    def _name(self) -> str:
        name: str = self.item["metadata"]["name"]
        return name

    def _request_addresses(self, addresses: list[str]) -> None:
        for address in addresses:
            fault = self._request(CLUSTER_IPS, address)
            if fault:
                text = f"failed to allocate IP {address}: {fault}"
                self._refuse("spec.clusterIPs", addresses, text)

    def _fill_ports(self, spec: Object, *, is_new: bool) -> None:
        ports = spec.get("ports", [])
        for number, port in enumerate(ports):
            if port.get("nodePort") and (fault := self._request(NODE_PORTS, port["nodePort"])):
                self._refuse(f"spec.ports[{number}].nodePort", port["nodePort"], fault)
        if spec["type"] == "LoadBalancer" and not spec.get("allocateLoadBalancerNodePorts"):
            return
        # The protocols of one port, such as TCP and UDP of DNS, share the node port.
        shared = {port["port"]: port["nodePort"] for port in ports if port.get("nodePort")}
        for port in ports:
            if not port.get("nodePort"):
                _limit(len(self.new))  # each search skips all earlier results
                found = shared.get(port["port"]) if is_new else None
                text = "failed to allocate a nodePort: range is full"
                port["nodePort"] = found or int(self._any(NODE_PORTS, text))
                shared[port["port"]] = port["nodePort"]

    def _fill_health_port(self, spec: Object) -> None:
        """Reserve the port at which a load balancer asks whether a node has endpoints."""
        port = spec.get("healthCheckNodePort")
        if not port:
            text = "failed to allocate a HealthCheck NodePort 0: range is full"
            spec["healthCheckNodePort"] = int(self._any(NODE_PORTS, text))
            return
        is_used = any(port == one.get("nodePort") for one in spec.get("ports", ()))
        if fault := _allocated(NODE_PORTS) if is_used else self._request(NODE_PORTS, port):
            text = f"failed to allocate requested HealthCheck NodePort {port}: {fault}"
            raise internal_error(text)

    def _request(self, numbers: AllocationRange, text: str | int) -> str:
        """Reserve a number that the client wants, and return why that is impossible."""
        name = numbers.key(text)
        if name in self._own or name in self.new:
            return ""
        if not numbers.contains(text):
            return numbers.out_of_range_message
        if name in self._taken:
            return _allocated(numbers)
        self.new.add(name)
        return ""

    def _any(self, numbers: AllocationRange, fault: str) -> str:
        """Reserve a free number. Raises `StatusError`."""
        text = numbers.next_free(self._start, self._taken | self._own | self.new)
        if text is None:
            raise internal_error(fault)
        self.new.add(numbers.key(text))
        return text

    def _refuse(self, field: str, value: object, text: str) -> None:
        causes = FieldErrors()
        causes.invalid(field, value, text)
        raise invalid(SERVICES, self._name, causes)


# MERGED The IPAddress objects that show which Service has an address.
# MERGED
# MERGED They are written with the Service, next to the reservation of the address. An address for which a
# MERGED client has made an object is not given to Services.

_LABELS: Final = {
    "ipaddress.kubernetes.io/ip-family": "IPv4",
    "ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io",
}


def address_key(address: str) -> bytes:
    """Return the key of the object of an address."""
    return IP_ADDRESSES.key("", address)


def put_address(address: str, service: Object) -> Put:
    """Return what writes the object of a Service's address."""
    metadata = service["metadata"]
    parent = {"resource": "services", "namespace": metadata["namespace"], "name": metadata["name"]}
    item = {
        "metadata": {
            "name": address,
            "uid": str(uuid.uuid5(uuid.UUID(metadata["uid"]), address)),
            "creationTimestamp": metadata["creationTimestamp"],
            "labels": _LABELS,
        },
        "spec": {"parentRef": parent},
    }
    return Put(address_key(address), encode(IP_ADDRESSES, item))


async def used_addresses(store: Store) -> set[str]:
    """Return all addresses that have an object."""
    everything = KeyRange.prefix(IP_ADDRESSES.key_prefix.encode())
    found = await store.range(RangeRequest(range=everything, keys_only=True))
    return {IP_ADDRESSES.parse_key(row.key)[1] for row in found.kvs}
