"""The devices that drivers publish: ResourceSlices, merged into pools and grouped by node.

Only the newest generation of a pool counts, and only once all its slices are there. Any node may
publish under the name of another's pool. So, as in upstream's `GatherPools`, a node looks at the
slices of other nodes only if its own are incomplete. Nodes that can use the same devices share a
`NodeGroup`, so that one search serves all of them.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kube.devices.claims import does_rule_select_device
from decube.kube.node_affinity import NodeSelectorMatcher
from decube.kube.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Hashable, Iterable, Iterator, Sequence

    from decube.kube.api import NodeSelector
    from decube.kube.metadata import Object
    from decube.scheduler.cache.node_arrays import NodeMask
    from decube.scheduler.cache.node_table import NodeTable

PoolId = tuple[str, str]
"""The driver and the name of a pool."""
DeviceId = tuple[str, str, str]
"""The driver, the pool and the name of a device."""
CounterId = tuple[str, str]
"""The names of a counter set and of one of its counters."""
_NODE_FIELDS: Final = ("nodeName", "nodeSelector", "allNodes")


@dataclass(slots=True, eq=False, weakref_slot=True)
class Device:
    """A device of a ResourceSlice."""

    id: DeviceId
    spec: Object
    nodes: Object
    """Its `nodeName`, `nodeSelector` or `allNodes`, or that of its slice."""
    counters: dict[CounterId, int]
    """What it consumes of its pool's shared counters, in billionths."""
    is_shareable: bool
    taints: list[Object] = field(default_factory=list)
    """Its own, and those of DeviceTaintRules."""
    cel_value: Any = None


class _Slice:
    def __init__(self, spec: Object) -> None:
        self.spec = spec
        self.pool_id: PoolId = spec["driver"], spec["pool"]["name"]
        self.generation: int = spec["pool"].get("generation", 0)
        self.slice_count: int = spec["pool"].get("resourceSliceCount", 0)
        self.nodes = _node_fields(spec)
        self.counter_sets = [
            (item["name"], _parse_counters(item["name"], item))
            for item in spec.get("sharedCounters") or ()
        ]
        self.devices = [self._new_device(device) for device in spec.get("devices") or ()]

    def _new_device(self, device: Object) -> Device:
        counters: dict[CounterId, int] = {}
        for consumption in device.get("consumesCounters") or ():
            counters |= _parse_counters(consumption["counterSet"], consumption)
        nodes = _node_fields(device) if self.spec.get("perDeviceNodeSelection") else self.nodes
        is_shareable = bool(device.get("allowMultipleAllocations"))
        return Device((*self.pool_id, device["name"]), device, nodes, counters, is_shareable)


@dataclass(slots=True, eq=False)
class _PoolPart:
    """The devices of a pool that the same nodes can use."""

    pool: Pool
    nodes: Object
    devices: list[Device]


class Pool:
    """One generation of a pool. `problem` says why none of its devices can be allocated."""

    def __init__(self, slices: Sequence[_Slice], rules: Iterable[Object]) -> None:
        self.id = slices[0].pool_id
        self.devices = [device for item in slices for device in item.devices]
        sets = [counter_set for item in slices for counter_set in item.counter_sets]
        self.counters = {name: value for _, counters in sets for name, value in counters.items()}
        self.problem = ""
        if len(slices) != slices[0].slice_count:
            self.problem = "is currently being updated"
        elif (
            len({device.id for device in self.devices}) < len(self.devices)
            or len(dict(sets)) < len(sets)
            or any(device.counters.keys() - self.counters.keys() for device in self.devices)
        ):
            self.problem = "is currently invalid"
        self.has_binding_conditions = any(
            device.spec.get("bindingConditions") for device in self.devices
        )
        parts: dict[bytes, _PoolPart] = {}
        for nodes in (item.nodes for item in slices):
            parts.setdefault(msgspec.json.encode(nodes), _PoolPart(self, nodes, []))
        for device in self.devices:
            added = [
                rule["spec"]["taint"] for rule in rules if does_rule_select_device(rule, device.id)
            ]
            device.taints = [*(device.spec.get("taints") or ()), *added]
            key = msgspec.json.encode(device.nodes)
            parts.setdefault(key, _PoolPart(self, device.nodes, [])).devices.append(device)
        self.parts = list(parts.values())


class _PoolSlices:
    """All slices with the same `PoolId`, and the pools that nodes see in them."""

    def __init__(self, slices: list[_Slice], rules: Iterable[Object]) -> None:
        self.slices = slices
        self.newest = _newest_generation(slices)
        self.are_consistent = len(self.newest) == len(slices) and all(
            len(slices) <= item.slice_count == slices[0].slice_count for item in slices
        )
        """Whether all nodes see the same pool."""
        self._rules = rules
        self._pools: dict[tuple[_Slice, ...], Pool] = {}

    def pool_seen_in(self, own: Sequence[_Slice]) -> Pool | None:
        """Return the pool of a node that some of the slices select; None if they are outdated."""
        slices = _newest_generation(own)
        if len(slices) == slices[0].slice_count:
            return self._pool_of(slices)
        is_outdated = slices[0].generation < self.newest[0].generation
        return None if is_outdated else self.whole

    @cached_property
    def whole(self) -> Pool:
        """The pool of all the newest slices."""
        return self._pool_of(self.newest)

    def _pool_of(self, slices: tuple[_Slice, ...]) -> Pool:
        if slices not in self._pools:
            self._pools[slices] = Pool(slices, self._rules)
        return self._pools[slices]


def _newest_generation(slices: Sequence[_Slice]) -> tuple[_Slice, ...]:
    generation = max(item.generation for item in slices)
    return tuple(item for item in slices if item.generation == generation)


class NodeGroup:
    """Nodes that can use the same devices."""

    def __init__(self, parts: tuple[_PoolPart, ...]) -> None:
        self._parts = parts
        self.pools = {part.pool.id: part.pool for part in parts}
        self.rows: list[int] = []
        self.results: dict[Hashable, Any] = {}
        """The plugin's memoized searches."""

    @cached_property
    def devices(self) -> list[Device]:
        """The devices of the usable pools, in the order in which to try them."""
        return [device for part in self._parts if not part.pool.problem for device in part.devices]


class DeviceInventory:
    """ResourceSlices and DeviceTaintRules. Pools and groups are rebuilt when they are needed."""

    def __init__(self, nodes: NodeTable) -> None:
        self._nodes = nodes
        self._slices: dict[str, _Slice] = {}
        self._slice_names: dict[PoolId, set[str]] = {}
        self._rules: dict[str, Object] = {}
        self._pools: dict[PoolId, _PoolSlices] = {}
        self._stale_pools: set[PoolId] = set()
        self._groups: dict[tuple[_PoolPart, ...], NodeGroup] = {}
        self._nodes_version = -1

    def set_slice(self, name: str, item: Object | None) -> None:
        """Add or replace a slice, or remove it for None. A malformed one is removed, and raises."""
        if (old := self._slices.pop(name, None)) is not None:
            self._slice_names[old.pool_id].remove(name)
            self._stale_pools.add(old.pool_id)
        if item is not None:
            new = self._slices[name] = _Slice(item["spec"])
            self._slice_names.setdefault(new.pool_id, set()).add(name)
            self._stale_pools.add(new.pool_id)

    def set_taint_rule(self, name: str, rule: Object | None) -> None:
        """Add or replace a DeviceTaintRule, or remove it for None."""
        old = self._rules.pop(name, None)
        if rule is not None:
            self._rules[name] = rule
        if old is None or rule is None or old["spec"] != rule["spec"]:
            self._stale_pools.update(self._slice_names)

    def node_groups(self) -> Iterable[NodeGroup]:
        """Return the groups, which together have all nodes."""
        if self._stale_pools or self._nodes_version != self._nodes.version:
            self._rebuild_stale_pools()
            self._rebuild_groups()
            self._nodes_version = self._nodes.version
        return self._groups.values()

    def _rebuild_stale_pools(self) -> None:
        while self._stale_pools:
            pool_id = self._stale_pools.pop()
            self._pools.pop(pool_id, None)
            if names := self._slice_names[pool_id]:
                slices = [self._slices[name] for name in sorted(names)]
                self._pools[pool_id] = _PoolSlices(slices, self._rules.values())
            else:
                del self._slice_names[pool_id]

    def _rebuild_groups(self) -> None:
        parts_by_row: dict[int, list[_PoolPart]] = {row: [] for row in self._nodes.exists.rows()}
        # Devices that are ready at once come first.
        pools = sorted(
            (seen for slices in self._pools.values() for seen in self._pools_with_rows(slices)),
            key=lambda seen: (seen[0].has_binding_conditions, seen[0].id),
        )
        for part, rows in ((part, rows) for pool, rows in pools for part in pool.parts):
            for row in self._rows_selected_by(part.nodes):
                if row in parts_by_row and (rows is None or row in rows):
                    parts_by_row[row].append(part)
        old, self._groups = self._groups, {}
        for row, parts in parts_by_row.items():
            if (group := self._groups.get(key := tuple(parts))) is None:
                group = self._groups[key] = old.get(key) or NodeGroup(key)
                group.rows = []
            group.rows.append(row)

    def _pools_with_rows(self, slices: _PoolSlices) -> Iterator[tuple[Pool, set[int] | None]]:
        """Yield each pool in the slices with the nodes that see it, or None for all nodes."""
        if slices.are_consistent:
            yield slices.whole, None
            return
        own_by_row: dict[int, list[_Slice]] = {}
        for item in slices.slices:
            selections = [item.nodes] if item.nodes else [device.nodes for device in item.devices]
            for row in {row for nodes in selections for row in self._rows_selected_by(nodes)}:
                own_by_row.setdefault(row, []).append(item)
        rows_by_pool: dict[Pool, set[int]] = {}
        for row, own in own_by_row.items():
            if pool := slices.pool_seen_in(own):
                rows_by_pool.setdefault(pool, set()).add(row)
        yield from rows_by_pool.items()

    def _rows_selected_by(self, nodes: Object) -> Iterable[int]:
        if "nodeName" in nodes:
            return (self._nodes.rows.get(nodes["nodeName"], -1),)
        if "nodeSelector" in nodes:
            return nodes_matching_selector(self._nodes, nodes["nodeSelector"]).rows()
        return self._nodes.exists.rows() if nodes else ()


def nodes_matching_selector(nodes: NodeTable, selector: NodeSelector) -> NodeMask:
    """Return the nodes that a selector matches. None matches one that earlier releases stored."""
    try:
        matcher = NodeSelectorMatcher(selector)
    except LookupError:
        return nodes.new_node_mask(value=False)
    labeled = (nodes.node_names_with_label(*label) for label in matcher.required_labels)
    return nodes.mask_of_matching_nodes(
        lambda node: matcher.matches(node.metadata.name, node.metadata.labels),
        matcher.node_names or min(labeled, key=len, default=None),
    )


def _node_fields(owner: Object) -> Object:
    return {name: owner[name] for name in _NODE_FIELDS if owner.get(name)}


def _parse_counters(set_name: str, owner: Object) -> dict[CounterId, int]:
    counters = (owner.get("counters") or {}).items()
    return {(set_name, name): parse_quantity(item["value"]).nano for name, item in counters}


class DeviceUsage:
    """What allocations take of each device. Admin access takes nothing."""

    def __init__(self) -> None:
        self.exclusive: Counter[DeviceId] = Counter()
        self.shares: Counter[DeviceId] = Counter()
        self.capacity: Counter[tuple[DeviceId, str]] = Counter()
        """The consumed amount of each capacity of a shareable device, in billionths."""
        self.pool_versions: Counter[PoolId] = Counter()

    def is_in_use(self, device: DeviceId) -> bool:
        """Return whether a device, or a share of it, is allocated."""
        return device in self.exclusive or device in self.shares

    def count(self, results: Iterable[Object], delta: int) -> None:
        """Add (`delta` 1) or subtract (-1) the entries of `allocation.devices.results`."""
        for result in results:
            if result.get("adminAccess"):
                continue
            device = result["driver"], result["pool"], result["device"]
            _add(self.shares if "shareID" in result else self.exclusive, device, delta)
            for name, amount in (result.get("consumedCapacity") or {}).items():
                _add(self.capacity, (device, name), delta * parse_quantity(amount).nano)
            self.pool_versions[device[:2]] += 1


def _add(counts: Counter[Any], key: Hashable, delta: int) -> None:
    counts[key] += delta
    if not counts[key]:
        del counts[key]
