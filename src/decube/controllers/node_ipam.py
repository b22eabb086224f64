"""The node IPAM controller: allocates the `podCIDRs` of each node from the pod networks."""

from __future__ import annotations

from ipaddress import ip_network
from typing import TYPE_CHECKING, Final, override

import msgspec

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.plan import ReconcilePlan, plan_update
from decube.controllers.runtime.snapshot import CacheSnapshot, new_partial_object_decoder
from decube.controllers.runtime.watches import (
    Watch,
    map_object_to_own_key,
    spec_labels_or_owners_changed,
)
from decube.kube.api import Node, NodeSpec
from decube.kube.kinds import NODES
from decube.kube.metadata import annotations_of, name_of, with_metadata
from decube.kube.nodes import has_pod_cidr_outside
from decube.kube.pod_tunnel import TUNNEL_MODE_ANNOTATION
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks, node_prefix_length
from decube.registry.upgrade_marks import POD_CIDR

if TYPE_CHECKING:
    from collections.abc import Iterator
    from datetime import datetime


_RETRY_S: Final = 1.0
_AGENT_POLL_S: Final = 5.0
_RESCAN_S: Final = 60.0
"""The minimum interval between scans of all nodes for free CIDRs."""


class _PartialNodeSpec(msgspec.Struct):
    pod_cidrs: tuple[str, ...] = msgspec.field(default=(), name="podCIDRs")


class _PartialNode(msgspec.Struct):
    spec: _PartialNodeSpec = msgspec.field(default_factory=_PartialNodeSpec)


_NODE_CIDRS: Final = new_partial_object_decoder(_PartialNode)


class NodeIpamController(Controller[Node]):
    """Assigns `spec.podCIDRs` to each node that has none, like `rangeAllocator`.

    Hands out the subnets of the cluster CIDRs in order, one per IP family. It lists all nodes to
    find freed subnets only when it has run out. A node that an upgrade has marked with `POD_CIDR`
    first loses its CIDRs.
    """

    name = "node-ipam-controller"
    kind = NODES
    watches = (Watch(NODES, map_object_to_own_key, spec_labels_or_owners_changed),)

    def __init__(self, networks: ClusterNetworks = DEFAULT_NETWORKS) -> None:
        self._pod_networks = networks.pod_cidrs
        self._taken_cidrs: set[str] = set()
        self._free_cidrs: Iterator[tuple[str, ...]] = iter(())
        self._reserved_cidrs: dict[str, tuple[str, ...]] = {}
        self._last_scan: datetime | None = None

    @override
    def plan(self, node: Node, snapshot: CacheSnapshot) -> ReconcilePlan:
        name = name_of(node)
        if node["spec"].get("podCIDR"):
            self._taken_cidrs.update(node["spec"].get("podCIDRs", ()))
            if POD_CIDR in annotations_of(node):
                return self._plan_release(node, snapshot)
            self._reserved_cidrs.pop(name, None)
            return ReconcilePlan()
        if snapshot.last_rejection:
            # Another node has registered with a reserved CIDR.
            self._reserved_cidrs.pop(name, None)
        cidrs = self._reserved_cidrs.get(name) or self._next_free_pod_cidrs(snapshot)
        if not cidrs:
            return ReconcilePlan(requeue_after_s=_RESCAN_S)
        self._reserved_cidrs[name] = cidrs

        def mutate(current: Node) -> Node:
            if current["spec"].get("podCIDR"):
                return current
            spec: NodeSpec = {**current["spec"], "podCIDR": cidrs[0], "podCIDRs": list(cidrs)}
            return {**current, "spec": spec}

        return ReconcilePlan([plan_update(node, mutate)], _RETRY_S)

    def _plan_release(self, node: Node, snapshot: CacheSnapshot) -> ReconcilePlan:
        """Remove CIDRs that are outside of the pod network, as soon as others can replace them."""
        name = name_of(node)
        if has_pod_cidr_outside(node, self._pod_networks):
            if not _needs_routed_pod_cidrs(node, snapshot):
                return ReconcilePlan(requeue_after_s=_AGENT_POLL_S)
            if not (cidrs := self._reserved_cidrs.get(name) or self._next_free_pod_cidrs(snapshot)):
                return ReconcilePlan(requeue_after_s=_RESCAN_S)
            self._reserved_cidrs[name] = cidrs

        def release(current: Node) -> Node:
            annotations, spec = dict(annotations_of(current)), current["spec"].copy()
            is_marked = annotations.pop(POD_CIDR, None) is not None
            if is_marked and has_pod_cidr_outside(current, self._pod_networks):
                spec.pop("podCIDR", None)
                spec.pop("podCIDRs", None)
            return {**with_metadata(current, {"annotations": annotations}), "spec": spec}

        return ReconcilePlan([plan_update(node, release)], _RETRY_S)

    def _next_free_pod_cidrs(self, snapshot: CacheSnapshot) -> tuple[str, ...]:
        """Return an unallocated pod CIDR of each IP family, or () if a cluster CIDR is full."""
        if cidrs := next(self._free_cidrs, ()):
            return cidrs
        if self._last_scan and (snapshot.now - self._last_scan).total_seconds() < _RESCAN_S:
            return ()
        self._last_scan = snapshot.now
        assigned = {
            node.name: node.decode_selected_fields(_NODE_CIDRS).spec.pod_cidrs
            for node in snapshot.list_undecoded_objects(NODES)
        }
        snapshot.decode_count += len(assigned)
        self._reserved_cidrs = {
            name: cidrs for name, cidrs in self._reserved_cidrs.items() if name in assigned
        }
        self._taken_cidrs = set().union(*assigned.values(), *self._reserved_cidrs.values())
        self._free_cidrs = zip(*map(self._unallocated_pod_cidrs, self._pod_networks), strict=False)
        return next(self._free_cidrs, ())

    def _unallocated_pod_cidrs(self, pod_network: str) -> Iterator[str]:
        subnets = ip_network(pod_network).subnets(new_prefix=node_prefix_length(pod_network))
        return (cidr for cidr in map(str, subnets) if cidr not in self._taken_cidrs)


def _needs_routed_pod_cidrs(node: Node, snapshot: CacheSnapshot) -> bool:
    """Return whether a node has no agent yet, or a current one that needs routes from its peers.

    Older agents do not follow a change, and third-party CNI plugins have their own routes. Neither
    reports a tunnel mode.
    """
    if not node.get("status", {}).get("nodeInfo", {}).get("kubeletVersion"):
        return True
    return TUNNEL_MODE_ANNOTATION in annotations_of(node) and any(
        other.name != name_of(node) for other in snapshot.list_undecoded_objects(NODES)
    )
