"""Allocates the cluster IPs and node ports of Services, and reserves the pod CIDRs of nodes.

A reservation is a key that is created in the same transaction as its object, so two servers never
allocate the same value:

    /decube/kubernetes/reserved/cluster-ips/10.96.71.5    default/web
    /decube/kubernetes/reserved/node-ports/30080          default/web
    /decube/kubernetes/reserved/pod-ranges/10.240.3.0     worker-1

Prepare chooses the values (`AddressAllocator`). Commit reserves those that the object gains, and
releases those that it loses (the functions `plan_*`).

The first attempt derives its values from the Service's uid and reads nothing. After a collision,
and in a dry run, each chosen value is looked up until all are free. Only if a range is crowded are
all reservations read.

Each cluster IP also gets an IPAddress object. An address for which a client has created an
IPAddress is not allocated, nor is an address or port of `reserved_addresses.py`.

Cluster IPs come from the cluster's own Service network. ServiceCIDRs are read only if that is full,
or if a Service asks for an address outside of it.
"""

from __future__ import annotations

import uuid
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, cast

import msgspec

from decube.kit.net.ip_families import ip_family_of
from decube.kube.errors import StatusError, conflict, internal_error, invalid
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import IP_ADDRESSES, NODES, SERVICES, ResourceKind
from decube.kube.metadata import Object, ObjectKey, key_of, name_of, uid_of
from decube.kube.networks import (
    CLUSTER_IPS,
    NODE_LOCAL_SERVICES,
    NODE_PORTS,
    ClusterIpOrNodePortRange,
    allocates_node_ports,
    needs_health_check_node_port,
)
from decube.registry.cluster_ip_ranges import ClusterIpRanges
from decube.registry.reservation_keys import (
    KEY_PREFIX,
    canonical_ip,
    cluster_ips_and_node_ports_in_spec,
    cluster_ips_of_reservations,
    ip_or_port_reservation_key,
    pod_cidr_reservation_keys,
    reserved_ip_or_port_from_key,
)
from decube.registry.storage.rows import encode_for_storage, read_row
from decube.registry.storage.transactions import NO_EXTRA_OPERATIONS, ExtraTxnOperations
from decube.store import pages
from decube.store.types import Delete, KeyRange, KeyValue, Operation, Put, RangeRequest, is_absent

if TYPE_CHECKING:
    from collections.abc import Callable, Container

    from decube.kube.api import Node, Service, ServiceSpec
    from decube.model.cluster_networks import ClusterNetworks
    from decube.registry.options import WriteOptions
    from decube.registry.reserved_addresses import ReservedAddressLister
    from decube.store.protocol import Store

RESERVING_KINDS: Final = (NODES, SERVICES)
TEAMS_VERSION_KEY: Final = f"{KEY_PREFIX}teams".encode()
"""Written with each change of a team, so that a claim of a host name can require that none came."""
_RESERVATIONS_MAX: Final = 118
"""The most reservations that one write can change: etcd allows 128 operations in a transaction."""
_LOOKUP_ROUNDS_MAX: Final = 16


class AddressAllocator:
    """Chooses the cluster IPs and node ports of Services. It reserves nothing."""

    def __init__(
        self, store: Store, networks: ClusterNetworks, reserved: ReservedAddressLister | None
    ) -> None:
        self.networks = networks
        self._store = store
        self._reserved = reserved

    async def allocate(
        self,
        kind: ResourceKind,
        item: Object,
        old: Object | None,
        options: WriteOptions,
        *,
        is_retry: bool,
    ) -> tuple[Object, ExtraTxnOperations]:
        """Return an object with its allocated values, and the conditions on their ServiceCIDRs.

        Raises `StatusError` if a value that it asks for is taken, or none is free.
        """
        if kind is SERVICES:
            service, old_service = cast("Service", item), cast("Service | None", old)
            read_taken = is_retry or options.is_dry_run
            return await self._allocate_for_service(service, old_service, read_taken=read_taken)
        if kind is NODES and is_retry:
            await self._require_free_pod_cidrs(cast("Node", item), cast("Node | None", old))
        return item, NO_EXTRA_OPERATIONS

    async def _allocate_for_service(
        self, service: Service, old: Service | None, *, read_taken: bool
    ) -> tuple[Object, ExtraTxnOperations]:
        store, is_new = self._store, old is None
        held = await _ips_and_ports_allocated_to_service(store, old) if old else set()
        ranges = ClusterIpRanges(self.networks)
        requested = _newly_requested_cluster_ips(service, held)
        if read_taken or not ranges.contains_all_addresses(requested):
            await ranges.load_service_cidrs(store)
        excluded = _excluded_values(service, self._reserved)
        new_allocator = partial(_ServiceIpAndPortAllocator, service, ranges, held, excluded)
        taken = await _find_collisions(store, new_allocator, is_new=is_new) if read_taken else set()
        allocator = new_allocator(taken)
        allocator.allocate(is_new=is_new)
        changed = held ^ cluster_ips_and_node_ports_in_spec(allocator.service)
        _reject_too_many_node_ports(len(changed))
        addresses = cluster_ips_of_reservations(sorted(allocator.reserved))
        conditions = ExtraTxnOperations(ranges.service_cidr_preconditions(addresses))
        return cast("Object", allocator.service), conditions

    async def _require_free_pod_cidrs(self, node: Node, old: Node | None) -> None:
        for is_free in _operations_to_reserve_pod_cidrs(node, old).compares:
            if await read_row(self._store, is_free.range.key):
                reason = f"another node has the pod CIDR {' or '.join(node['spec']['podCIDRs'])}"
                raise conflict(NODES, name_of(node), reason)


async def plan_ip_and_port_reservations(
    store: Store, kind: ResourceKind, item: Object, old_item: Object | None
) -> ExtraTxnOperations:
    """Return the operations that make the reservations of a Service or Node match its spec."""
    if kind is NODES:
        return _operations_to_reserve_pod_cidrs(cast("Node", item), cast("Node | None", old_item))
    service, old = cast("Service", item), cast("Service | None", old_item)
    held = await _ips_and_ports_allocated_to_service(store, old) if old else set()
    needed = cluster_ips_and_node_ports_in_spec(service)
    added, removed = sorted(needed - held), sorted(held - needed)
    holder = "/".join(key_of(service)).encode()
    addresses = cluster_ips_of_reservations(added)
    puts = (
        *(Put(ip_or_port_reservation_key(name), holder) for name in added),
        *(_operation_to_create_ip_address(address, service) for address in addresses),
    )
    compares = tuple(is_absent(put.key) for put in puts)
    return ExtraTxnOperations(compares, (*puts, *_operations_to_delete_reservations(removed)))


def _excluded_values(service: Service, reserved: ReservedAddressLister | None) -> set[str]:
    """Return the cluster IPs and node ports that belong to the cluster or to its machines."""
    if reserved is None or key_of(service) in NODE_LOCAL_SERVICES:
        return set()
    names = {f"{CLUSTER_IPS}/{ip}" for ip in reserved.without_nodes().whole_ips}
    if service["spec"]["type"] in ("NodePort", "LoadBalancer"):
        ports = range(NODE_PORTS.first, NODE_PORTS.first + NODE_PORTS.size)
        names.update(map(NODE_PORTS.allocation_key, reserved.current().ports_of_machines_in(ports)))
    return names


async def _find_collisions(
    store: Store, new_allocator: Callable[[set[str]], _ServiceIpAndPortAllocator], *, is_new: bool
) -> set[str]:
    """Return at least those taken IPs and ports that the allocation for a Service would choose."""
    taken: set[str] = set()
    for _ in range(_LOOKUP_ROUNDS_MAX):
        allocator = new_allocator(taken)
        with suppress(StatusError):  # An earlier value may be taken, whose error comes first.
            allocator.allocate(is_new=is_new)
        if len(names := list(allocator.reserved)) > _RESERVATIONS_MAX:
            break
        if not (collisions := await _read_taken_ips_and_ports(store, names)):
            return taken
        taken |= collisions
    return await _read_reserved_ips_and_ports(store)


async def _read_taken_ips_and_ports(store: Store, names: list[str]) -> set[str]:
    """Return those of `names` that have a reservation or an IPAddress."""
    names_by_key = {
        key: name
        for name in names
        for key in (
            ip_or_port_reservation_key(name),
            *map(_ip_address_storage_key, cluster_ips_of_reservations([name])),
        )
    }
    requests = [RangeRequest(range=KeyRange(key), keys_only=True) for key in names_by_key]
    results = await pages.read_ranges(store, requests)
    return {names_by_key[row.key] for result in results for row in result.kvs}


def _newly_requested_cluster_ips(service: Service, held: set[str]) -> list[str]:
    """Return the cluster IPs in a Service's spec that are not yet reserved for it."""
    return cluster_ips_of_reservations(sorted(cluster_ips_and_node_ports_in_spec(service) - held))


def _reject_too_many_node_ports(count: int) -> None:
    if count > _RESERVATIONS_MAX:
        raise StatusError(
            "BadRequest", f"a Service can have at most {_RESERVATIONS_MAX} new or old node ports"
        )


async def plan_ip_and_port_release(
    store: Store, kind: ResourceKind, item: Object
) -> ExtraTxnOperations:
    """Return the writes that free the IPs, ports or pod CIDR of a deleted Service or node."""
    if kind is NODES:
        keys = pod_cidr_reservation_keys(cast("Node", item))
        return ExtraTxnOperations((), tuple(Delete(KeyRange(key)) for key in keys))
    names = sorted(await _ips_and_ports_allocated_to_service(store, cast("Service", item)))
    return ExtraTxnOperations((), _operations_to_delete_reservations(names))


async def plan_ip_and_port_release_if_unreadable(
    store: Store, key: ObjectKey
) -> ExtraTxnOperations:
    """Return the writes that free the IPs, ports or pod CIDR of an undecodable Service or node."""
    names = await _read_ips_and_ports_allocated_to(store, key)
    return ExtraTxnOperations((), _operations_to_delete_reservations(names))


async def _ips_and_ports_allocated_to_service(store: Store, service: Service) -> set[str]:
    """Return the cluster IPs and node ports that are allocated to a stored Service."""
    spec = service["spec"]
    names_node_ports = any("nodePort" in port for port in spec.get("ports", ()))
    if spec.get("type") == "ExternalName" and names_node_ports:
        # Earlier releases kept these reserved if the Service had another type before.
        return set(await _read_ips_and_ports_allocated_to(store, key_of(service)))
    return cluster_ips_and_node_ports_in_spec(service)


async def _read_ips_and_ports_allocated_to(store: Store, key: ObjectKey) -> list[str]:
    holder = "/".join(filter(None, key)).encode()
    result = await store.range(RangeRequest(range=KeyRange.prefix(KEY_PREFIX.encode())))
    names = [reserved_ip_or_port_from_key(row.key) for row in result.kvs if row.value == holder]
    return names[:_RESERVATIONS_MAX]


async def find_leaked_ip_and_port_allocations(
    store: Store, deleted: Container[bytes]
) -> list[KeyValue]:
    """Return the IP, port and pod CIDR allocations and IPAddresses whose Service or Node is gone.

    Objects whose storage keys are in `deleted` count as gone.
    """
    prefix = KeyRange.prefix(KEY_PREFIX.encode())
    orphans = {row.key: row async for row in pages.read_all(store, prefix)}
    orphans.pop(TEAMS_VERSION_KEY, None)
    holders: set[bytes] = set()
    for kind in (SERVICES, NODES):
        async for row in pages.read_all(store, KeyRange.prefix(kind.key_prefix.encode())):
            if row.key not in deleted:
                holders.add(row.key.removeprefix(kind.key_prefix.encode()))
                # A damaged reservation no longer names its holder.
                for key in _allocation_keys_of_service_or_node(kind, row):
                    orphans.pop(key, None)
    found: list[KeyValue] = []
    for key, row in orphans.items():
        if row.value in holders:
            continue
        addresses = cluster_ips_of_reservations([reserved_ip_or_port_from_key(key)])
        rows: list[KeyValue] = []
        for related in (*map(_ip_address_storage_key, addresses), key):
            rows += (await store.range(RangeRequest(range=KeyRange(related)))).kvs
        if row in rows:  # Otherwise a running server has released it during this search.
            found += rows
    return [row for row in found if row.key not in deleted]


def _allocation_keys_of_service_or_node(kind: ResourceKind, row: KeyValue) -> list[bytes]:
    """Return the keys that reserve a Service's or Node's IPs, ports or CIDRs; `[]` if corrupt."""
    try:
        item = msgspec.json.decode(row.value)
        if kind is NODES:
            return pod_cidr_reservation_keys(item)
        return list(map(ip_or_port_reservation_key, cluster_ips_and_node_ports_in_spec(item)))
    except ValueError, LookupError, TypeError, AttributeError, msgspec.DecodeError:
        return []


def _operations_to_reserve_pod_cidrs(node: Node, old: Node | None) -> ExtraTxnOperations:
    """Return the operations that reserve a node's newly assigned `spec.podCIDRs`."""
    if old is not None and old.get("spec", {}).get("podCIDR"):
        return NO_EXTRA_OPERATIONS
    keys = pod_cidr_reservation_keys(node)
    return ExtraTxnOperations(
        tuple(is_absent(key) for key in keys),
        tuple(Put(key, name_of(node).encode()) for key in keys),
    )


def _operations_to_delete_reservations(names: list[str]) -> tuple[Operation, ...]:
    keys = (
        *map(ip_or_port_reservation_key, names),
        *map(_ip_address_storage_key, cluster_ips_of_reservations(names)),
    )
    return tuple(Delete(KeyRange(key)) for key in keys)


async def _read_reserved_ips_and_ports(store: Store) -> set[str]:
    """Read all reserved cluster IPs, node ports and pod CIDRs, including IPAddress objects."""
    everything = RangeRequest(range=KeyRange.prefix(KEY_PREFIX.encode()), keys_only=True)
    result = await store.range(everything)
    names = {reserved_ip_or_port_from_key(row.key) for row in result.kvs}
    return names | {
        f"{CLUSTER_IPS}/{address}" for address in await _read_ip_address_object_names(store)
    }


def _already_allocated_message(pool: ClusterIpOrNodePortRange) -> str:
    return f"provided {pool.noun} is already allocated"


class _ServiceIpAndPortAllocator:
    """Reserves the IPs and ports that a Service specifies, and picks the missing ones.

    `held` are the Service's existing reservations, and `taken` the known ones of all Services.
    `excluded` values are never picked.
    """

    def __init__(
        self,
        service: Service,
        ranges: ClusterIpRanges,
        held: set[str],
        excluded: set[str],
        taken: set[str],
    ) -> None:
        spec = service["spec"].copy()
        if "ports" in spec:
            spec["ports"] = [port.copy() for port in spec["ports"]]
        self.service: Service = {**service, "spec": spec}
        self.reserved: set[str] = set()
        self._ranges = ranges
        self._held = held
        self._excluded = excluded
        self._taken = taken
        self._start_offset = uuid.UUID(uid_of(service)).int

    def allocate(self, *, is_new: bool) -> None:
        """Reserve the Service's cluster IPs and all its node ports. Raises `StatusError`."""
        spec = self.service["spec"]
        if spec["type"] == "ExternalName":
            return
        if spec.get("clusterIPs") != ["None"]:
            self._allocate_cluster_ips(spec)
        if spec["type"] in ("NodePort", "LoadBalancer"):
            self._allocate_node_ports(spec, is_new=is_new)
        if needs_health_check_node_port(spec):
            self._allocate_health_check_port(spec)

    def _allocate_cluster_ips(self, spec: ServiceSpec) -> None:
        """Reserve a cluster IP for each of `ipFamilies`: the specified one, or a free one."""
        addresses = list(spec.get("clusterIPs", ()))
        for index, family in enumerate(spec["ipFamilies"]):
            pools = self._ranges.ranges_of_ip_family(family)
            if index == len(addresses):
                name = name_of(self.service)
                message = f'failed to allocate a serviceIP for Service "{name}": range is full'
                addresses.append(self._reserve_free_ip_or_port(pools, message))
                continue
            address = canonical_ip(addresses[index])
            pool = next((pool for pool in pools if pool.contains(address)), pools[0])
            if problem := self._reserve_requested_ip_or_port(pool, address):
                message = f"failed to allocate IP {addresses[index]}: {problem}"
                self._raise_invalid_field("spec.clusterIPs", addresses, message)
        spec["clusterIP"], spec["clusterIPs"] = addresses[0], addresses

    def _allocate_node_ports(self, spec: ServiceSpec, *, is_new: bool) -> None:
        ports = spec.get("ports", [])
        port_by_node_port: dict[int, int] = {}
        for index, port in enumerate(ports):
            if not (node_port := port.get("nodePort")):
                continue
            problem = self._reserve_requested_ip_or_port(NODE_PORTS, node_port)
            if is_new and port_by_node_port.setdefault(node_port, port["port"]) != port["port"]:
                problem = _already_allocated_message(NODE_PORTS)
            if problem:
                self._raise_invalid_field(f"spec.ports[{index}].nodePort", node_port, problem)
        if not allocates_node_ports(spec):
            return
        # The protocols of one port, such as TCP and UDP of DNS, share the node port.
        shared = {port["port"]: port["nodePort"] for port in ports if port.get("nodePort")}
        for port in ports:
            if not port.get("nodePort"):
                _reject_too_many_node_ports(
                    len(self.reserved)
                )  # each search skips all earlier results
                same_port = shared.get(port["port"]) if is_new else None
                message = "failed to allocate a nodePort: range is full"
                port["nodePort"] = same_port or int(
                    self._reserve_free_ip_or_port([NODE_PORTS], message)
                )
                shared[port["port"]] = port["nodePort"]

    def _allocate_health_check_port(self, spec: ServiceSpec) -> None:
        """Reserve the `healthCheckNodePort`, or pick one."""
        port = spec.get("healthCheckNodePort")
        if not port:
            message = "failed to allocate a HealthCheck NodePort 0: range is full"
            spec["healthCheckNodePort"] = int(self._reserve_free_ip_or_port([NODE_PORTS], message))
            return
        is_used = any(port == entry.get("nodePort") for entry in spec.get("ports", ()))
        problem = (
            _already_allocated_message(NODE_PORTS)
            if is_used
            else self._reserve_requested_ip_or_port(NODE_PORTS, port)
        )
        if problem:
            message = f"failed to allocate requested HealthCheck NodePort {port}: {problem}"
            raise internal_error(message)

    def _reserve_requested_ip_or_port(
        self, pool: ClusterIpOrNodePortRange, value: str | int
    ) -> str:
        """Reserve a specific IP or port. Return "" on success, else the reason for the failure."""
        name = pool.allocation_key(value)
        if name in self._held or name in self.reserved:
            return ""
        if not pool.contains(value):
            return pool.out_of_range_message
        # Admission rejects an excluded port, and says what it is for.
        if name in self._taken or (name in self._excluded and pool is not NODE_PORTS):
            return _already_allocated_message(pool)
        self.reserved.add(name)
        return ""

    def _reserve_free_ip_or_port(
        self, pools: list[ClusterIpOrNodePortRange], full_message: str
    ) -> str:
        """Reserve and return a free IP or port. Raises `StatusError` if all ranges are full."""
        unavailable = self._taken | self._excluded | self._held | self.reserved
        for pool in pools:
            if (value := pool.next_free_ip_or_port(self._start_offset, unavailable)) is not None:
                self.reserved.add(pool.allocation_key(value))
                return value
        raise internal_error(full_message)

    def _raise_invalid_field(self, field: str, value: object, message: str) -> None:
        errors = FieldErrorList()
        errors.invalid(field, value, message)
        raise invalid(SERVICES, name_of(self.service), errors)


def _ip_address_storage_key(address: str) -> bytes:
    """Return the storage key of an IPAddress object."""
    return IP_ADDRESSES.key("", address)


def _operation_to_create_ip_address(address: str, service: Service) -> Put:
    """Return the write that creates the IPAddress object for a Service's cluster IP."""
    metadata = service["metadata"]
    parent = {"resource": "services", "namespace": metadata["namespace"], "name": metadata["name"]}
    item = {
        "metadata": {
            "name": address,
            "uid": str(uuid.uuid5(uuid.UUID(metadata["uid"]), address)),
            "creationTimestamp": metadata["creationTimestamp"],
            "labels": {
                "ipaddress.kubernetes.io/ip-family": ip_family_of(address),
                "ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io",
            },
        },
        "spec": {"parentRef": parent},
    }
    return Put(_ip_address_storage_key(address), encode_for_storage(IP_ADDRESSES, item))


async def _read_ip_address_object_names(store: Store) -> set[str]:
    """Read the addresses of all IPAddress objects."""
    everything = KeyRange.prefix(IP_ADDRESSES.key_prefix.encode())
    result = await store.range(RangeRequest(range=everything, keys_only=True))
    return {IP_ADDRESSES.parse_key(row.key)[1] for row in result.kvs}
