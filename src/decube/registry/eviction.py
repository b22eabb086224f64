"""The `eviction` subresource of pods, like `EvictionREST`: a deletion that respects PDBs.

An eviction first decrements `status.disruptionsAllowed` of the PodDisruptionBudget and adds the pod
to `status.disruptedPods`, so two evictions cannot use the same disruption. The disruption
controller recounts when the pod is gone. An unready pod does not count as healthy, so
`unhealthyPodEvictionPolicy` may let it be evicted without using a disruption.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.kube import conditions
from decube.kube.errors import StatusError
from decube.kube.kinds import POD_DISRUPTION_BUDGETS, PODS
from decube.kube.metadata import is_terminating, key_of, name_of
from decube.kube.pods import TERMINAL_PHASES, has_no_containers, is_ready
from decube.model.timestamps import rfc3339
from decube.registry.deletion import check_preconditions
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.storage.listing import ListParameters, read_list_page
from decube.registry.storage.rows import decode_stored_object
from decube.registry.storage.selection import SelectionPredicate, decode_label_selector
from decube.registry.storage.unreadable import unreadable_object_message

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.kube.api import Pod, PodDisruptionBudget
    from decube.registry.service import Registry
    from decube.store.protocol import Store

_NOT_RUNNING: Final = ("Pending", *TERMINAL_PHASES)
_DISRUPTION_TARGET: Final = conditions.disruption_target_condition(
    "EvictionByEvictionAPI", "Eviction API: evicting"
)


async def evict(
    store: Store, registry: Registry, clock: Clock, pod: Pod, options: DeleteOptions
) -> None:
    """Delete a pod if its PodDisruptionBudget allows it. Raises `StatusError`."""
    metadata = pod["metadata"]
    if has_no_containers(pod):
        # Clients that drain a node then continue, as if the pod were gone.
        message = (
            f'pods "{metadata["name"]}" not found on a node: it is only a record, so delete it'
        )
        raise StatusError("NotFound", message, name=metadata["name"], kind="pods")
    options.preconditions.setdefault("uid", metadata["uid"])
    check_preconditions(PODS, pod, options)
    options.preconditions.pop("resourceVersion", None)  # the condition changes it
    now = rfc3339(clock.now())
    status_write = WriteOptions(subresource="status", is_dry_run=bool(options.dry_run))
    is_charged = False
    if not can_ignore_pdb(pod):
        budgets = await _read_pdbs_for_pod(store, pod)
        if len(budgets) > 1:
            message = (
                "This pod has more than one PodDisruptionBudget, which the eviction subresource "
                "does not support."
            )
            raise StatusError("InternalError", message)
        if budgets and not can_evict_unhealthy_pod(pod, budgets[0]):
            change = partial(_decrement_disruptions_allowed, pod=metadata["name"], now=now)
            await registry.update(POD_DISRUPTION_BUDGETS, key_of(budgets[0]), change, status_write)
            is_charged = True

    def add_disruption_target_condition(current: Pod) -> Pod:
        check_preconditions(PODS, current, options)
        if not is_charged and _is_pod_healthy(current) and not _is_pod_healthy(pod):
            # A budget may count on it by now. Clients retry after this status.
            message = "Cannot evict pod as it became ready during the eviction."
            raise StatusError("TooManyRequests", message, retryAfterSeconds=1)
        status, condition = (
            current.get("status", {}),
            conditions.pod_condition_with_timestamps(_DISRUPTION_TARGET, now),
        )
        updated = conditions.with_condition(status.get("conditions"), condition)
        return {**current, "status": {**status, "conditions": updated}}

    status_write.is_admitted = True
    await registry.update(PODS, key_of(pod), add_disruption_target_condition, status_write)
    await registry.delete(PODS, *key_of(pod), options, WriteOptions(is_admitted=True))


def can_ignore_pdb(pod: Pod) -> bool:
    """Return whether a pod can be evicted whatever its budget says, like `canIgnorePDB`."""
    return pod.get("status", {}).get("phase") in _NOT_RUNNING or is_terminating(pod)


def _is_pod_healthy(pod: Pod) -> bool:
    return is_ready(pod) and not can_ignore_pdb(pod)


def can_evict_unhealthy_pod(pod: Pod, budget: PodDisruptionBudget) -> bool:
    """Return whether an unready pod may be evicted under `unhealthyPodEvictionPolicy`."""
    if is_ready(pod):
        return False
    status = budget.get("status") or {}
    is_met = status.get("currentHealthy", 0) >= status.get("desiredHealthy", 0) > 0
    return is_met or budget["spec"].get("unhealthyPodEvictionPolicy") == "AlwaysAllow"


async def _read_pdbs_for_pod(store: Store, pod: Pod) -> list[PodDisruptionBudget]:
    """Read the PodDisruptionBudgets that select a pod from the store, not from a cache."""
    metadata = pod["metadata"]
    query = ListParameters(
        namespace=metadata["namespace"], selection=SelectionPredicate(POD_DISRUPTION_BUDGETS)
    )
    page = await read_list_page(store, POD_DISRUPTION_BUDGETS, query)
    for key, reason in page.unreadable.items():  # it may protect this pod
        raise StatusError(
            "InternalError", unreadable_object_message(POD_DISRUPTION_BUDGETS, key, reason)
        )
    return [
        decode_stored_object(POD_DISRUPTION_BUDGETS, row.value, row.mod_revision)
        for row in page.rows
        if _pdb_selects_pod(row.value, metadata.get("labels", {}))
    ]


def _pdb_selects_pod(budget_json: bytes, labels: dict[str, str]) -> bool:
    selector = decode_label_selector(budget_json)
    return (
        selector is not None
        and selector.match_labels.items() <= labels.items()  # saves parsing most of them
        and selector.selector().matches(labels)
    )


def _decrement_disruptions_allowed(
    budget: PodDisruptionBudget, pod: str, now: str
) -> PodDisruptionBudget:
    """Return a PodDisruptionBudget with one allowed disruption used up. Raises `StatusError`."""
    status = budget.get("status") or {}
    is_observed = status.get("observedGeneration", 0) >= budget["metadata"].get("generation", 0)
    allowed = status.get("disruptionsAllowed", 0)
    if not is_observed or allowed < 1:
        healthy, desired = status.get("currentHealthy", 0), status.get("desiredHealthy", 0)
        condition = conditions.find_condition(status.get("conditions"), "DisruptionAllowed")
        if not is_observed:
            cause = "is still being processed by the server."
        elif condition.get("reason") == "SyncFailed":
            error = condition.get("message", "")
            cause = f"does not allow evicting pods currently because it failed sync: {error}"
        else:
            cause = f"needs {desired} healthy pods and has {healthy} currently"
        message = f"The disruption budget {name_of(budget)} {cause}"
        raise StatusError(
            "TooManyRequests",
            "Cannot evict pod as it would violate the pod's disruption budget.",
            causes=[{"reason": "DisruptionBudget", "message": message}],
            retryAfterSeconds=0 if is_observed else 10,
        )
    disrupted = {**(status.get("disruptedPods") or {}), pod: now}
    status = {**status, "disruptionsAllowed": allowed - 1, "disruptedPods": disrupted}
    return {**budget, "status": status}
