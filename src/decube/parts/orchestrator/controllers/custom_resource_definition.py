"""Accepts the names of CustomResourceDefinitions, and deletes their objects before them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.controllers.runtime.plan import (
    Plan,
    Remove,
    change_of,
    status_change,
    without_finalizer,
)
from decube.parts.orchestrator.model import conditions
from decube.parts.orchestrator.model.kinds import CUSTOM_RESOURCE_DEFINITIONS
from decube.parts.orchestrator.model.metadata import name_of, uid_of
from decube.parts.orchestrator.registry.strategies.custom_resource_definitions import (
    CLEANUP_FINALIZER,
)
from decube.store.types import Revision

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.plan import Guard
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.cache.owner_graph import GraphNode, OwnerGraph
    from decube.parts.orchestrator.registry.service import Registry
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

_AT_ONCE: Final = 1000
_AGAIN_S: Final = 0.2
_NAMES: Final = (("plural", "Plural"), ("singular", "Singular"), ("shortNames", "ShortNames"))
_KINDS: Final = (("kind", "Kind"), ("listKind", "ListKind"))


class CustomResourceDefinitions:
    """Decides which definitions are served."""

    kind = CUSTOM_RESOURCE_DEFINITIONS
    uses: tuple[ResourceKind, ...] = ()
    specs_only: tuple[ResourceKind, ...] = ()

    def __init__(self, relations: OwnerGraph) -> None:
        self._relations = relations

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return all definitions of the group: a name can be free now."""
        group = name_of(world.read(kind, entry)).partition(".")[2]
        for other in world.entries(kind):
            _, name = kind.parse_key(other.row.key)
            if name.partition(".")[2] == group:
                yield "", name

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the new status, or the deletion of the objects."""
        if item["metadata"].get("deletionTimestamp"):
            return self._end(item, world)
        status = _with_names(item, world)
        return Plan([status_change(item, status)] if status != item["status"] else [])

    def _end(self, item: Object, world: Snapshot) -> Plan:
        if CLEANUP_FINALIZER not in item["metadata"].get("finalizers", ()):
            return Plan()
        content = list(self._content(item))
        if not content:
            change = without_finalizer(CLEANUP_FINALIZER, uid_of(item))
            return Plan([change_of(item, change, guard=self._is_empty(item))], _AGAIN_S)
        text = "CustomResource deletion is in progress"
        new = _condition("Terminating", "True", "InstanceDeletionInProgress", text, world)
        listed = conditions.with_condition(item["status"].get("conditions") or [], new)
        status = {**item["status"], "conditions": listed}
        steps = [status_change(item, status)] if status != item["status"] else []
        removals = [self._removal(entry) for entry in content if not entry.view.is_terminating]
        return Plan([*steps, *removals[:_AT_ONCE]], _AGAIN_S)

    def _content(self, item: Object) -> Iterator[Entry[GraphNode]]:
        """Return the objects of a definition."""
        spec = item["spec"]
        return self._relations.of_kind(spec["group"], spec["names"]["plural"])

    def _is_empty(self, item: Object) -> Guard:
        """Return the guard that nothing was created just before the deletion."""

        async def check(resources: Registry) -> bool:
            await self._relations.wait_until(Revision(await resources.revision()))
            return not any(self._content(item))

        return check

    def _removal(self, entry: Entry[GraphNode]) -> Remove:
        kind = self._relations.kind_of_key(entry.row.key)
        return Remove(kind, *kind.parse_key(entry.row.key), entry.view.uid, is_cleanup=True)


def _with_names(item: Object, world: Snapshot) -> Object:
    """Return the status with all names that no other definition of the group has."""
    spec, status = item["spec"], item["status"]
    wanted, accepted = spec["names"], {**status["acceptedNames"]}
    others = [
        other["status"]["acceptedNames"]
        for other in world.all(CUSTOM_RESOURCE_DEFINITIONS)
        if other["spec"]["group"] == spec["group"] and name_of(other) != name_of(item)
    ]
    refusal = ("", "")
    for fields in (_NAMES, _KINDS):
        taken = {name for other in others for field, _ in fields for name in _listed(other, field)}
        for field, title in fields:
            used = [name for name in _listed(wanted, field) if name in taken]
            if used:
                texts = ", ".join(f'"{name}" is already in use' for name in used)
                refusal = (f"{title}Conflict", f"[{texts}]" if len(used) > 1 else texts)
            elif field in wanted:
                accepted[field] = wanted[field]
            else:
                accepted.pop(field, None)
    accepted.pop("categories", None)
    if wanted.get("categories"):
        accepted["categories"] = wanted["categories"]
    reason, message = refusal
    found = status.get("conditions") or []
    if reason:
        found = _set(found, _condition("NamesAccepted", "False", reason, message, world))
        if not conditions.find_condition(found, "Established"):
            text = "not all names are accepted"
            found = _set(found, _condition("Established", "False", "NotAccepted", text, world))
    else:
        text = "no conflicts found"
        found = _set(found, _condition("NamesAccepted", "True", "NoConflicts", text, world))
        text = "the initial names have been accepted"
        found = _set(found, _condition("Established", "True", "InitialNamesAccepted", text, world))
    return {**status, "acceptedNames": accepted, "conditions": found}


def _listed(names: Object, field: str) -> list[str]:
    value = names.get(field) or []
    return value if isinstance(value, list) else [value]


def _set(found: list[dict[str, Any]], new: dict[str, Any]) -> list[dict[str, Any]]:
    return conditions.with_condition(found, new)


def _condition(
    kind: str, status: str, reason: str, message: str, world: Snapshot
) -> dict[str, Any]:
    return {
        "type": kind,
        "status": status,
        "lastTransitionTime": world.timestamp,
        "reason": reason,
        "message": message,
    }
