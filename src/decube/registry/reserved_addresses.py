"""Collects the cluster's reserved addresses from all running servers and from the Nodes.

Nothing is stored: each server derives the set anew, so it follows the settings at once, also on a
full store and after a restore. Admission, allocation, the load balancer controller and the agents
all use this one set.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kit.errors import Compacted
from decube.kit.net.addresses import PORT_MAX
from decube.kube.kinds import NODES
from decube.kube.networks import reserved_addresses_of_agents
from decube.kube.nodes import (
    RESERVED_PORTS_ANNOTATION,
    RESERVED_PORTS_MAX,
    is_simulated,
    kubelet_port_of,
    node_ips_of,
)
from decube.model.reserved_addresses import (
    ReservedAddressSet,
    canonical_ip_or_empty,
    parse_reserved_address,
    reserve_port,
)
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from decube.kube.api import Node
    from decube.model.cluster_networks import ClusterNetworks
    from decube.model.reserved_addresses import ReservedAddress, ReservedAddressFields
    from decube.registry.cache.watch_caches import WatchCacheManager

_IPS_PER_NODE_MAX: Final = 16


class _NodeAddresses(NamedTuple):
    """What a Node adds to the set. It can reserve ports only at its own IPs."""

    name: str
    ips: tuple[str, ...]
    kubelet_port: int
    annotated_ports: str


class ReservedAddressLister:
    """Returns the reserved addresses. The same object is returned until its sources change."""

    def __init__(
        self,
        watch_caches: WatchCacheManager,
        networks: ClusterNetworks,
        of_servers: Callable[[], Sequence[ReservedAddressFields]],
    ) -> None:
        self._watch_caches = watch_caches
        self._of_servers = of_servers
        self._built_in = reserved_addresses_of_agents(networks)
        self._servers: Sequence[ReservedAddressFields] = ()
        self._without_nodes = self._built_in
        self._nodes: dict[bytes, _NodeAddresses] = {}
        self._seen = -1, Revision(0)
        """The load and the revision of the cache that `_nodes` reflects."""
        self._complete: ReservedAddressSet | None = None

    def without_nodes(self) -> ReservedAddressSet:
        """Return the part of the set that does not depend on Nodes. It has all whole addresses."""
        if (servers := self._of_servers()) != self._servers:
            self._servers, self._complete = servers, None
            self._without_nodes = ReservedAddressSet.merge(self._built_in, *servers)
        return self._without_nodes

    async def wait_until_synced(self) -> None:
        """Wait until the Nodes are known, but only for a few seconds."""
        await self._watch_caches.wait_until_synced(NODES)

    def current(self) -> ReservedAddressSet:
        """Return the whole set."""
        common = self.without_nodes()
        self._refresh_nodes()
        if self._complete is None:
            nodes = sorted(self._nodes.values())
            self._complete = ReservedAddressSet(
                (*common.entries, *(entry for node in nodes for entry in _entries(node, common))),
                {*common.machines, *(ip for node in nodes for ip in node.ips)}
                - self._built_in.whole_ips.keys(),
            )
        return self._complete

    def _refresh_nodes(self) -> None:
        """Parse the Nodes that have changed. In a large cluster, some status always has."""
        cache = self._watch_caches.for_kind(NODES).cache
        (loads, revision), self._seen = self._seen, (cache.loads, cache.revision)
        keys = None
        if loads == cache.loads:
            with suppress(Compacted):
                changes = cache.changes_between(revision, cache.revision)
                keys = {e.row.key for change in changes for e in (change.before, change.after) if e}
        if keys is None:
            keys = {*self._nodes, *(entry.row.key for entry in cache.entries())}
        for key in keys:
            entry = cache.get(key)
            node = None if entry is None else _parse_node(entry.row.value)
            if node != self._nodes.pop(key, None):
                self._complete = None
            if node is not None:
                self._nodes[key] = node


def _parse_node(stored: bytes) -> _NodeAddresses | None:
    """Return None for a Node that is no machine, or is malformed."""
    with suppress(msgspec.DecodeError, LookupError, TypeError, AttributeError):
        node: Node = msgspec.json.decode(stored)
        if not is_simulated(node):
            ips = filter(None, map(canonical_ip_or_empty, node_ips_of(node)[:_IPS_PER_NODE_MAX]))
            ports = node["metadata"].get("annotations", {}).get(RESERVED_PORTS_ANNOTATION, "")
            name = node["metadata"]["name"]
            return _NodeAddresses(name, tuple(ips), int(kubelet_port_of(node)), str(ports))
    return None


def _entries(node: _NodeAddresses, common: ReservedAddressSet) -> Iterator[ReservedAddress]:
    """Yield the ports of a node that are not reserved on all machines anyway."""
    ports = []
    if 0 < node.kubelet_port <= PORT_MAX:
        ports.append(reserve_port(node.kubelet_port, "TCP", f"the agent of the node {node.name}"))
    for text in node.annotated_ports.split(",", RESERVED_PORTS_MAX)[:RESERVED_PORTS_MAX]:
        with suppress(ValueError):
            ports.append(parse_reserved_address(text, f"a program of the node {node.name}"))
    for entry in ports:
        first, last = entry.ports or (0, -1)
        if first == last and not common.find_on_all_machines(entry.protocol or "TCP", first):
            yield from (msgspec.structs.replace(entry, address=ip) for ip in node.ips)
