"""Evictions: deletions of pods that respect disruption budgets.

A budget counts the disruptions that it still allows. An eviction takes one of them first, with the
pod's name, so that two evictions cannot use the same one. Its controller counts again when the pod
is gone. A pod that is not ready costs none, because it does not count as healthy.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.model.label_selector import LabelSelector
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.model import conditions
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import POD_DISRUPTION_BUDGETS, PODS
from decube.parts.orchestrator.model.nodes import ready_status
from decube.parts.orchestrator.model.pods import is_record
from decube.parts.orchestrator.registry.deletion import check_preconditions
from decube.parts.orchestrator.registry.options import DeleteOptions, WriteOptions
from decube.parts.orchestrator.registry.storage.listing import ListQuery, read_page
from decube.parts.orchestrator.registry.storage.rows import decode
from decube.parts.orchestrator.registry.storage.selection import SelectionPredicate
from decube.parts.orchestrator.registry.storage.unreadable import unreadable_message

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.service import Registry
    from decube.store.protocol import Store

_NOT_RUNNING: Final = ("Pending", "Succeeded", "Failed")
_EVICTED: Final = {
    "type": "DisruptionTarget",
    "status": "True",
    "reason": "EvictionByEvictionAPI",
    "message": "Eviction API: evicting",
}
"""Jobs can ignore the failures of pods with this condition."""


async def evict(
    store: Store, resources: Registry, clock: Clock, pod: Object, options: DeleteOptions
) -> None:
    """Delete a pod, if all of its budgets allow it. Raises `StatusError`."""
    metadata = pod["metadata"]
    if is_record(pod):
        # Clients that drain a node then continue, as if the pod had ended.
        text = f'pods "{metadata["name"]}" not found on a node: it is only a record, so delete it'
        raise StatusError("NotFound", text, name=metadata["name"], kind="pods")
    options.preconditions.setdefault("uid", metadata["uid"])
    check_preconditions(PODS, pod, options)
    options.preconditions.pop("resourceVersion", None)  # the condition changes it
    now = rfc3339(clock.now())
    status = WriteOptions(subresource="status", is_dry_run=bool(options.dry_run))
    if pod.get("status", {}).get("phase") not in _NOT_RUNNING and not metadata.get(
        "deletionTimestamp"
    ):
        budgets = await _budgets_of(store, pod)
        if len(budgets) > 1:
            text = (
                "This pod has more than one PodDisruptionBudget, which the eviction subresource "
                "does not support."
            )
            raise StatusError("InternalError", text)
        for budget in (one for one in budgets if not _is_free(pod, one)):
            place = (metadata["namespace"], budget["metadata"]["name"])
            change = partial(_disrupted, pod=metadata["name"], now=now)
            await resources.update(POD_DISRUPTION_BUDGETS, place, change, status)

    def mark(item: Object) -> Object:
        check_preconditions(PODS, item, options)
        old, new = item.get("status", {}), conditions.pod_condition(_EVICTED, now)
        found = conditions.with_condition(old.get("conditions"), new)
        return {**item, "status": {**old, "conditions": found}}

    await resources.update(PODS, (metadata["namespace"], metadata["name"]), mark, status)
    # The eviction was reviewed, not the deletion.
    await resources.delete(PODS, metadata["namespace"], metadata["name"], options, None)


def _is_free(pod: Object, budget: Object) -> bool:
    """Return whether a pod can go without a disruption, because it is not ready."""
    if ready_status(pod) == "True":
        return False
    status = budget.get("status") or {}
    is_met: bool = status.get("currentHealthy", 0) >= status.get("desiredHealthy", 0) > 0
    return is_met or budget["spec"].get("unhealthyPodEvictionPolicy") == "AlwaysAllow"


async def _budgets_of(store: Store, pod: Object) -> list[Object]:
    """Return the budgets that select a pod."""
    metadata = pod["metadata"]
    query = ListQuery(
        namespace=metadata["namespace"], selection=SelectionPredicate(POD_DISRUPTION_BUDGETS)
    )
    page = await read_page(store, POD_DISRUPTION_BUDGETS, query)
    for key, reason in page.unreadable.items():  # it may protect this pod
        raise StatusError("InternalError", unreadable_message(POD_DISRUPTION_BUDGETS, key, reason))
    budgets = [decode(POD_DISRUPTION_BUDGETS, row.value, row.mod_revision) for row in page.rows]
    return [one for one in budgets if _selects(one, metadata.get("labels", {}))]


def _selects(budget: Object, labels: dict[str, str]) -> bool:
    selector = budget["spec"].get("selector")
    if selector is None:
        return False
    return msgspec.convert(selector, LabelSelector).selector().matches(labels)


def _disrupted(budget: Object, pod: str, now: str) -> Object:
    """Return a budget after it allowed a disruption. Raises `StatusError`."""
    status: dict[str, Any] = budget.get("status") or {}
    name = budget["metadata"]["name"]
    is_counted = status.get("observedGeneration", 0) >= budget["metadata"].get("generation", 0)
    allowed = status.get("disruptionsAllowed", 0)
    if not is_counted or allowed < 1:
        healthy, wanted = status.get("currentHealthy", 0), status.get("desiredHealthy", 0)
        text = (
            f"The disruption budget {name} needs {wanted} healthy pods and has {healthy} currently"
            if is_counted
            else f"The disruption budget {name} is still being processed by the server."
        )
        raise StatusError(
            "TooManyRequests",
            "Cannot evict pod as it would violate the pod's disruption budget.",
            causes=[{"reason": "DisruptionBudget", "message": text}],
            retryAfterSeconds=0 if is_counted else 10,
        )
    disrupted = {**(status.get("disruptedPods") or {}), pod: now}
    status = {**status, "disruptionsAllowed": allowed - 1, "disruptedPods": disrupted}
    return {**budget, "status": status}
