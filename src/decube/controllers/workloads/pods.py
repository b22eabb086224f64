"""Creates, ranks and deletes the pods of workloads, like upstream's `controller_utils.go`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.controllers.runtime.plan import (
    CreateStep,
    DeleteStep,
    EventToRecord,
    attach_events_to_api_write,
    plan_delete,
)
from decube.kube.kinds import PODS
from decube.kube.metadata import AnyObject, name_of, namespace_of, new_controller_reference
from decube.kube.schema.json_values import deep_copy

if TYPE_CHECKING:
    from decube.kube.api import Pod, PodTemplateSpec

POD_BINDING_S: Final = 0.025
"""About how long a new pod takes to reach its node. Status updates in that time would delay it."""
BURST_REPLICAS: Final = 500
"""The maximum number of pods that one plan creates or deletes."""
_CREATED: Final = EventToRecord("SuccessfulCreate", "Created pod: {name}")
_DELETED: Final = EventToRecord("SuccessfulDelete", "Deleted pod: {name}")


def pod_from_template(owner: AnyObject, template: PodTemplateSpec) -> Pod:
    """Return a new pod that `owner` controls, like `GetPodFromTemplate`."""
    template = deep_copy(template)
    metadata = template.get("metadata", {})
    return {
        "metadata": {
            "generateName": f"{name_of(owner)}-",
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
    return attach_events_to_api_write(plan_delete(pod, finalizer=finalizer), on_success=_DELETED)
