"""Deletes everything in a deleted namespace, pods first, and then the namespace itself.

A namespace that is being deleted takes no new objects, so what was found once is all.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.controllers.runtime.controller import OwnChanges
from decube.parts.orchestrator.controllers.runtime.plan import (
    Plan,
    Remove,
    change_of,
    status_change,
)
from decube.parts.orchestrator.model import conditions
from decube.parts.orchestrator.model.kinds import NAMESPACES, PODS
from decube.parts.orchestrator.model.metadata import name_of
from decube.store.types import Revision

if TYPE_CHECKING:
    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.plan import Guard, Step
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.owner_graph import GraphNode, OwnerGraph
    from decube.parts.orchestrator.registry.service import Registry

FINALIZER: Final = "kubernetes"
_AT_ONCE: Final = 1000
_AGAIN_S: Final = 0.2
# Conditions with their reason and text while there is no problem.
_FINE: Final = {
    "NamespaceDeletionDiscoveryFailure": (
        "ResourcesDiscovered",
        "All resources successfully discovered",
    ),
    "NamespaceDeletionGroupVersionParsingFailure": (
        "ParsedGroupVersions",
        "All legacy kube types successfully parsed",
    ),
    "NamespaceDeletionContentFailure": (
        "ContentDeleted",
        "All content successfully deleted, may be waiting on finalization",
    ),
    "NamespaceContentRemaining": ("ContentRemoved", "All content successfully removed"),
    "NamespaceFinalizersRemaining": (
        "ContentHasNoFinalizers",
        "All content-preserving finalizers finished",
    ),
}


class Namespaces(OwnChanges):
    """Empties namespaces."""

    kind = NAMESPACES

    def __init__(self, relations: OwnerGraph) -> None:
        self._relations = relations

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the deletion of the content, or of the namespace if it is empty."""
        finalizers = item.get("spec", {}).get("finalizers", [])
        if not item["metadata"].get("deletionTimestamp") or FINALIZER not in finalizers:
            return Plan()
        content = list(self._relations.in_namespace(name_of(item)))
        if not content:
            return Plan([change_of(item, _finished, "finalize", self._is_empty(item))], _AGAIN_S)
        pods = [entry for entry in content if self._relations.kind_of_key(entry.row.key) is PODS]
        steps: list[Step] = [
            self._removal(entry) for entry in pods or content if not entry.view.is_terminating
        ]
        if not steps:
            status = {
                **item.get("status", {}),
                "conditions": self._conditions(item, content, world),
            }
            if status != item.get("status"):
                steps = [status_change(item, status)]
        return Plan(steps[:_AT_ONCE], _AGAIN_S)

    def _is_empty(self, item: Object) -> Guard:
        """Return the guard that nothing was created just before the deletion."""

        async def check(_: Registry) -> bool:
            await self._relations.wait_until(Revision(int(item["metadata"]["resourceVersion"])))
            return not any(self._relations.in_namespace(name_of(item)))

        return check

    def _removal(self, entry: Entry[GraphNode]) -> Remove:
        kind = self._relations.kind_of_key(entry.row.key)
        return Remove(kind, *kind.parse_key(entry.row.key), entry.view.uid, is_cleanup=True)

    def _conditions(
        self, item: Object, content: list[Entry[GraphNode]], world: Snapshot
    ) -> list[dict[str, Any]]:
        """Return the conditions that say what a namespace waits for."""
        kinds = Counter(self._relations.kind_of_key(entry.row.key) for entry in content)
        finalizers = Counter(name for entry in content for name in entry.view.finalizers)
        remaining = sorted(
            f"{kind.resource}.{kind.group} has {number} resource instances"
            for kind, number in kinds.items()
        )
        text = f"Some resources are remaining: {', '.join(remaining)}"
        found = {"NamespaceContentRemaining": ("SomeResourcesRemain", text)}
        if finalizers:
            held = ", ".join(
                f"{name} in {number} resource instances"
                for name, number in sorted(finalizers.items())
            )
            text = f"Some content in the namespace has finalizers remaining: {held}"
            found["NamespaceFinalizersRemaining"] = ("SomeFinalizersRemain", text)
        before = item.get("status", {}).get("conditions", [])
        return [_condition(kind, found, before, world) for kind in _FINE]


def _condition(
    kind: str, found: dict[str, tuple[str, str]], before: list[dict[str, Any]], world: Snapshot
) -> dict[str, Any]:
    reason, message = found.get(kind, _FINE[kind])
    status, old = "True" if kind in found else "False", conditions.find_condition(before, kind)
    since = old["lastTransitionTime"] if old.get("status") == status else world.timestamp
    return {
        "type": kind,
        "status": status,
        "lastTransitionTime": since,
        "reason": reason,
        "message": message,
    }


def _finished(item: Object) -> Object:
    kept = [one for one in item["spec"].get("finalizers", ()) if one != FINALIZER]
    return {**item, "spec": {**item["spec"], "finalizers": kept}}
