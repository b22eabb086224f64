"""Keeps the number of pods that a ReplicationController wants: the older form of a ReplicaSet."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.model.selector import Selector
from decube.parts.orchestrator.controllers.replica_set import ReplicaSets
from decube.parts.orchestrator.model.kinds import kind_of

if TYPE_CHECKING:
    from decube.parts.orchestrator.controllers.runtime.plan import Plan
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.metadata import Object


class _Spec(msgspec.Struct):
    selector: dict[str, str] = {}


class _Selecting(msgspec.Struct):
    spec: _Spec


_DECODER: Final = msgspec.json.Decoder(_Selecting)


class ReplicationControllers(ReplicaSets):
    """Creates and deletes pods. Its selector has only labels."""

    kind = kind_of("v1", "ReplicationController")
    counts_ending = False

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return what a ReplicaSet with the same labels needs."""
        spec = {**item["spec"], "selector": {"matchLabels": item["spec"]["selector"]}}
        return super().plan({**item, "spec": spec}, world)

    def selector_in(self, value: bytes) -> Selector:
        """Return the selector of a stored object."""
        return Selector.equal_to(_DECODER.decode(value).spec.selector)
