"""How many pods of a PodDisruptionBudget can be evicted now.

Evictions take from this number, and list their pods until these are being deleted.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from decube.model.label_selector import read_selector
from decube.parts.orchestrator.controllers.portions import portion
from decube.parts.orchestrator.controllers.runtime.plan import Plan, change_of
from decube.parts.orchestrator.model import conditions
from decube.parts.orchestrator.model.kinds import (
    DEPLOYMENTS,
    POD_DISRUPTION_BUDGETS,
    PODS,
    REPLICA_SETS,
    REPLICATION_CONTROLLERS,
    STATEFUL_SETS,
)
from decube.parts.orchestrator.model.metadata import is_terminating, name_of
from decube.parts.orchestrator.model.pods import is_ready, is_record
from decube.parts.orchestrator.registry.scale import scale_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.objects.cache_entries import Entry
    from decube.parts.orchestrator.controllers.runtime.snapshot import Snapshot
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object, ObjectKey
    from decube.parts.orchestrator.registry.cache.catalogue import Catalogue
    from decube.parts.orchestrator.registry.storage.selection import ObjectView

_SCALED: Final = {one.kind: one for one in (REPLICA_SETS, STATEFUL_SETS, REPLICATION_CONTROLLERS)}
_CUSTOM_S: Final = 5.0
"""The interval of looks at custom controllers, whose changes are not followed."""
_EVICTION: Final = timedelta(minutes=2)
"""The time after which an eviction that did not delete its pod does not count any more."""


class DisruptionBudgets:
    """Keeps the status of budgets."""

    kind = POD_DISRUPTION_BUDGETS
    uses = (PODS, DEPLOYMENTS, *_SCALED.values())
    specs_only = (DEPLOYMENTS, *_SCALED.values())

    def __init__(self, catalogue: Catalogue | None = None) -> None:
        """With a `catalogue`, pods can also belong to custom objects that have a scale."""
        self._catalogue = catalogue

    def concerns(
        self, kind: ResourceKind, entry: Entry[ObjectView], world: Snapshot
    ) -> Iterable[ObjectKey]:
        """Return the budgets of a pod, and all of a namespace for what scales pods."""
        namespace, name = kind.parse_key(entry.row.key)
        if kind is POD_DISRUPTION_BUDGETS:
            yield namespace, name
            return
        for one in world.entries_in(POD_DISRUPTION_BUDGETS, namespace):
            budget = world.read(POD_DISRUPTION_BUDGETS, one) if kind is PODS else None
            if budget is None or _selects(budget, entry.view.labels):
                yield POD_DISRUPTION_BUDGETS.parse_key(one.row.key)

    def plan(self, item: Object, world: Snapshot) -> Plan:
        """Return the new status."""
        selector = item["spec"].get("selector")
        pods = []
        if selector is not None:
            namespace = item["metadata"]["namespace"]
            found = world.selected(PODS, namespace, read_selector(selector))
            pods = [pod for pod in found if not is_record(pod)]
        custom = self._custom_scales(pods, world)
        scale = _scale(pods, world) + sum(one or 0 for one in custom)
        expected, needed = _numbers(item["spec"], len(pods), 0 if None in custom else scale)
        evicted, requeue_after_s = _evicted(item, pods, world)
        if custom:
            requeue_after_s = min(requeue_after_s or _CUSTOM_S, _CUSTOM_S)
        healthy = sum(
            is_ready(pod) and not is_terminating(pod) and name_of(pod) not in evicted
            for pod in pods
        )
        allowed = max(0, healthy - needed) if expected else 0
        status = {
            "observedGeneration": item["metadata"]["generation"],
            **({"disruptedPods": evicted} if evicted else {}),
            "disruptionsAllowed": allowed,
            "currentHealthy": healthy,
            "desiredHealthy": needed,
            "expectedPods": expected,
            "conditions": [_condition(item, world, is_allowed=allowed > 0)],
        }
        if status == item.get("status"):
            return Plan([], requeue_after_s)
        revision = item["metadata"]["resourceVersion"]

        def change(current: Object) -> Object:
            """Change only this version: an eviction may have taken from the number."""
            is_same = current["metadata"]["resourceVersion"] == revision
            return {**current, "status": status} if is_same else current

        return Plan([change_of(item, change, "status")], requeue_after_s)

    def _custom_scales(self, pods: list[Object], world: Snapshot) -> list[int | None]:
        """Return how many pods each custom controller wants; None while it is not known."""
        owners = {
            (
                one["apiVersion"].partition("/")[0],
                one["kind"],
                pod["metadata"]["namespace"],
                one["name"],
            )
            for pod in pods
            for one in pod["metadata"].get("ownerReferences", ())
            if one.get("controller")
        }
        scales: list[int | None] = []
        for group, title, namespace, name in owners:
            kind = self._catalogue and self._catalogue.find_by_kind(group, title)
            if kind and kind.custom is not None and kind.custom.scale is not None:
                found = world.get(kind, namespace, name)
                scales.append(
                    None if found is None else scale_of(found, kind.custom)["spec"]["replicas"]
                )
        return scales


def _selects(budget: Object, labels: dict[str, str]) -> bool:
    selector = budget["spec"].get("selector")
    return selector is not None and read_selector(selector).matches(labels)


def _numbers(spec: dict[str, Any], present: int, scale: int) -> tuple[int, int]:
    """Return how many pods there should be, and how many must work."""
    least, most_missing = spec.get("minAvailable"), spec.get("maxUnavailable")
    if most_missing is not None:
        return scale, max(0, scale - portion(most_missing, scale, round_up=True))
    if isinstance(least, str):
        return scale, portion(least, scale, round_up=True)
    return present, least or 0


def _scale(pods: list[Object], world: Snapshot) -> int:
    """Return how many pods the controllers of these pods want."""
    scales: dict[str, int] = {}
    for pod in pods:
        owners = pod["metadata"].get("ownerReferences", ())
        owner = next((one for one in owners if one.get("controller")), None)
        if owner is None or owner["uid"] in scales or owner["kind"] not in _SCALED:
            continue
        namespace = pod["metadata"]["namespace"]
        found = world.get(_SCALED[owner["kind"]], namespace, owner["name"])
        if found is None:
            continue
        for above in found["metadata"].get("ownerReferences", ()):
            if above["kind"] == "Deployment":
                found = world.get(DEPLOYMENTS, namespace, above["name"]) or found
        scales[owner["uid"]] = 0
        scales[found["metadata"]["uid"]] = found["spec"].get("replicas", 1)
    return sum(scales.values())


def _evicted(
    item: Object, pods: list[Object], world: Snapshot
) -> tuple[dict[str, str], float | None]:
    """Return the evicted pods that are not being deleted yet, and when to look again."""
    listed = item.get("status", {}).get("disruptedPods", {})
    found: dict[str, str] = {}
    waits = []
    for pod in pods:
        since = listed.get(name_of(pod))
        if since is None or is_terminating(pod):
            continue
        left_s = (datetime.fromisoformat(since) + _EVICTION - world.now).total_seconds()
        if left_s >= 0:
            found[name_of(pod)] = since
            waits.append(left_s + 1)
    return found, min(waits, default=None)


def _condition(item: Object, world: Snapshot, *, is_allowed: bool) -> dict[str, Any]:
    kind, status = "DisruptionAllowed", "True" if is_allowed else "False"
    before = conditions.find_condition(item.get("status", {}).get("conditions"), kind)
    since = before["lastTransitionTime"] if before.get("status") == status else world.timestamp
    return {
        "type": kind,
        "status": status,
        "observedGeneration": item["metadata"]["generation"],
        "lastTransitionTime": since,
        "reason": "SufficientPods" if is_allowed else "InsufficientPods",
        "message": "",
    }
