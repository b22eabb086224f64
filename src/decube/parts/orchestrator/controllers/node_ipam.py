"""Gives each node a range of addresses for its pods."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.parts.orchestrator.controllers.runtime.controller import OwnChanges
from decube.parts.orchestrator.controllers.runtime.plan import Plan, change_of
from decube.parts.orchestrator.model.kinds import NODES
from decube.parts.orchestrator.model.metadata import name_of
from decube.parts.orchestrator.model.networks import POD_NETWORK

if TYPE_CHECKING:
    from datetime import datetime

    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.metadata import Object

_LENGTH: Final = 24
_AGAIN_S: Final = 1.0
_FULL_S: Final = 60.0
"""The time after which a node without a range is planned again, if all ranges are taken."""


class _Spec(msgspec.Struct):
    range: str = msgspec.field(default="", name="podCIDR")


class _Ranged(msgspec.Struct):
    """What is read of all nodes together. To read each completely would delay other requests."""

    spec: _Spec = msgspec.field(default_factory=_Spec)


_DECODER: Final = msgspec.json.Decoder(_Ranged)


class PodRanges(OwnChanges):
    """Keeps the ranges. Those that nodes bring with them stay.

    It remembers which ranges are free: to look at all nodes for each new one would take minutes
    for thousands of them.
    """

    kind = NODES
    specs_only = (NODES,)

    def __init__(self) -> None:
        self._free: dict[str, None] = {}
        self._chosen: dict[str, str] = {}
        self._looked: datetime | None = None

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the range for a node without one."""
        name = name_of(item)
        if present := item["spec"].get("podCIDR"):
            self._free.pop(present, None)
            self._chosen.pop(name, None)
            return Plan()
        if world.refusal:
            # Another node has brought this range with it.
            self._chosen.pop(name, None)
        if name not in self._chosen:
            self._look(world)
            if not self._free:
                return Plan(requeue_after_s=_FULL_S)
            self._chosen[name], _ = self._free.popitem()
        chosen = self._chosen[name]

        def change(node: Object) -> Object:
            if node["spec"].get("podCIDR"):
                return node
            return {**node, "spec": {**node["spec"], "podCIDR": chosen, "podCIDRs": [chosen]}}

        return Plan([change_of(item, change)], _AGAIN_S)

    def _look(self, world: Snapshot) -> None:
        """Find the free ranges when none is known, but not for each of many nodes."""
        is_recent = self._looked and (world.now - self._looked).total_seconds() < _FULL_S
        if self._free or is_recent:
            return
        self._looked = world.now
        nodes = {
            NODES.parse_key(entry.row.key)[1]: _DECODER.decode(entry.row.value).spec.range
            for entry in world.entries(NODES)
        }
        world.decoded += len(nodes)
        self._chosen = {name: one for name, one in self._chosen.items() if name in nodes}
        taken = {*nodes.values(), *self._chosen.values()}
        free = [
            str(one) for one in POD_NETWORK.subnets(new_prefix=_LENGTH) if str(one) not in taken
        ]
        self._free = dict.fromkeys(reversed(free))
