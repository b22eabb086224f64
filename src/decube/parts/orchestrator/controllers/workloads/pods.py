"""Creates, ranks and deletes the pods of workloads, like upstream's `controller_utils.go`."""

from __future__ import annotations

from collections import Counter
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.controllers.runtime.plan import (
    CreateStep,
    DeleteStep,
    EventToRecord,
    plan_delete,
    with_success_and_failure_events,
)
from decube.parts.orchestrator.model.kinds import PODS
from decube.parts.orchestrator.model.metadata import (
    AnyObject,
    annotations_of,
    name_of,
    namespace_of,
    new_controller_reference,
)
from decube.parts.orchestrator.model.pods import (
    DELETION_COST_ANNOTATION,
    is_ready,
    phase_of,
    ready_condition,
)
from decube.parts.orchestrator.model.schema.json_values import deep_copy

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import ObjectMeta, Pod, PodTemplateSpec

POD_BINDING_S: Final = 0.025
"""About how long a new pod takes to reach its node. Status updates in that time would delay it."""
BURST_REPLICAS: Final = 500
"""The maximum number of pods that one plan creates or deletes."""
_PHASE_ORDER: Final = ("Pending", "Unknown", "Running")
_CREATED: Final = EventToRecord("SuccessfulCreate", "Created pod: {name}")
_DELETED: Final = EventToRecord("SuccessfulDelete", "Deleted pod: {name}")


def pod_from_template(owner: AnyObject, template: PodTemplateSpec, name: str = "") -> Pod:
    """Return a new pod that `owner` controls, like `GetPodFromTemplate`.

    Without `name`, the pod gets a `generateName` from the name of the owner.
    """
    template = deep_copy(template)
    metadata = template.get("metadata", {})
    naming: ObjectMeta = {"name": name} if name else {"generateName": f"{name_of(owner)}-"}
    return {
        "metadata": {
            **naming,
            "namespace": namespace_of(owner),
            "labels": metadata.get("labels", {}),
            "annotations": metadata.get("annotations", {}),
            "finalizers": metadata.get("finalizers", []),
            "ownerReferences": [new_controller_reference(owner)],
        },
        "spec": template.get("spec", {}),
    }


def plan_pod_creates(pod: Pod, count: int = 1) -> CreateStep[Pod]:
    """Return an API write that creates pods and records `SuccessfulCreate`, like `CreatePods`."""
    return CreateStep(PODS, pod, copies=count, on_success=_CREATED)


def plan_pod_delete(pod: Pod, *, finalizer: str = "") -> DeleteStep:
    """Return an API write that deletes a pod and records `SuccessfulDelete`, like `DeletePod`."""
    return with_success_and_failure_events(
        plan_delete(pod, finalizer=finalizer), on_success=_DELETED
    )


def seconds_until_pod_available(pod: Pod, min_ready_s: int, now: datetime) -> float | None:
    """Return the seconds until a pod has been ready for `minReadySeconds`.

    The result is 0 if the pod is already available, and None if it is not ready.
    """
    ready = ready_condition(pod)
    if ready.get("status") != "True":
        return None
    if not min_ready_s:
        return 0.0
    ready_since = ready.get("lastTransitionTime")
    if not ready_since:
        return None
    available_at = datetime.fromisoformat(ready_since) + timedelta(seconds=min_ready_s)
    return max(0.0, (available_at - now).total_seconds())


def sort_for_scale_down(pods: list[Pod]) -> list[Pod]:
    """Sort pods so that those to delete first come first, like `ActivePodsWithRanks`.

    In order: unscheduled, not running, not ready, lower `pod-deletion-cost`, more ready pods on the
    same node, ready for a shorter time, more restarts, newer.
    """
    ready_pods_by_node = Counter(pod["spec"].get("nodeName", "") for pod in pods if is_ready(pod))

    def deletion_rank(pod: Pod) -> tuple[object, ...]:
        node_name, phase = pod["spec"].get("nodeName", ""), phase_of(pod)
        return (
            bool(node_name),
            _PHASE_ORDER.index(phase) if phase in _PHASE_ORDER else 0,
            is_ready(pod),
            _deletion_cost(pod),
            -ready_pods_by_node[node_name],
            _newest_first_sort_key(ready_condition(pod).get("lastTransitionTime", "")),
            -_max_restart_count(pod),
            _newest_first_sort_key(pod["metadata"]["creationTimestamp"]),
        )

    return sorted(pods, key=deletion_rank)


def _deletion_cost(pod: Pod) -> int:
    cost = annotations_of(pod).get(DELETION_COST_ANNOTATION, "0")
    return int(cost) if cost.lstrip("-").isdecimal() else 0


def _max_restart_count(pod: Pod) -> int:
    statuses = pod.get("status", {}).get("containerStatuses") or ()
    return max((status.get("restartCount", 0) for status in statuses), default=0)


def _newest_first_sort_key(timestamp: str) -> str:
    """Return a sort key that orders RFC 3339 timestamps from newest to oldest."""
    return "".join(chr(ord("9") - int(digit)) for digit in timestamp if digit.isdigit())
