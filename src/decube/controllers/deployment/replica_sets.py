"""The ReplicaSets of a Deployment: one for each pod template that it had, with a revision number.

As upstream, the "new" ReplicaSet has the Deployment's current template, and all others are "old".
`kubectl rollout undo` copies an old template back, whose ReplicaSet then gets the highest revision.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.controllers.workloads.counts import parse_non_negative_int, resolve_int_or_percent
from decube.controllers.workloads.history import pod_template_hash
from decube.kube.metadata import (
    annotations_of,
    is_terminating,
    name_of,
    namespace_of,
    new_controller_reference,
)
from decube.kube.schema.semantic import POD_TEMPLATE, semantic_equal
from decube.kube.workloads import (
    DESIRED_REPLICAS_ANNOTATION,
    MAX_REPLICAS_ANNOTATION,
    REVISION_ANNOTATION,
    REVISION_HISTORY_ANNOTATION,
    TEMPLATE_HASH_LABEL,
    UNVERSIONED_ANNOTATIONS,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.api import Deployment, PodTemplateSpec, ReplicaSet

_REVISION_HISTORY_LENGTH_MAX: Final = 2000
_NAME_LENGTH_MAX: Final = 253


class PlannedReplicaSet:
    """A Deployment's ReplicaSet, with the replicas and annotations that are to be written to it.

    `size` is the stored `spec.replicas`. `replicas`, `min_ready_s` and `annotations` are planned.
    """

    def __init__(self, replica_set: ReplicaSet, *, exists: bool = True) -> None:
        self.obj = replica_set
        self.exists = exists
        self.status = replica_set.get("status", {})
        self.size = self.replicas = replica_set["spec"]["replicas"]
        self.min_ready_s = replica_set["spec"].get("minReadySeconds", 0)
        self.annotations = dict(annotations_of(replica_set))

    @property
    def available_replicas(self) -> int:
        """The ReplicaSet's `status.availableReplicas`."""
        return self.status.get("availableReplicas", 0)

    def annotation_as_int(self, name: str) -> int:
        """Return the integer in an annotation, or 0 if it is missing or malformed."""
        return parse_non_negative_int(self.annotations.get(name)) or 0

    def set_planned_replicas(self, deployment: Deployment, replicas: int) -> None:
        """Plan `spec.replicas` and the annotations `desired-replicas` and `max-replicas`."""
        desired = deployment["spec"]["replicas"]
        self.replicas = replicas
        self.annotations[DESIRED_REPLICAS_ANNOTATION] = f"{desired}"
        self.annotations[MAX_REPLICAS_ANNOTATION] = f"{desired + max_surge(deployment)}"


def creation_time_sort_key(replica_set: PlannedReplicaSet) -> tuple[str, str]:
    """Return a sort key that puts older ReplicaSets first, and one not yet created last."""
    return replica_set.obj["metadata"].get("creationTimestamp", "~"), name_of(replica_set.obj)


def max_surge(deployment: Deployment) -> int:
    """Return `maxSurge` as a number of pods."""
    spec = deployment["spec"]
    rolling_update = spec["strategy"].get("rollingUpdate") or {}
    return resolve_int_or_percent(rolling_update.get("maxSurge"), spec["replicas"], round_up=True)


def max_unavailable(deployment: Deployment) -> int:
    """Return `maxUnavailable` as a number of pods, at least 1 if `maxSurge` rounds to 0."""
    strategy, desired = deployment["spec"]["strategy"], deployment["spec"]["replicas"]
    if strategy.get("type") != "RollingUpdate" or not desired:
        return 0
    limit = strategy["rollingUpdate"].get("maxUnavailable")
    count = resolve_int_or_percent(limit, desired, round_up=False)
    if not count and not max_surge(deployment):
        return 1
    return min(count, desired)


def find_new_replica_set(
    deployment: Deployment, replica_sets: Iterable[PlannedReplicaSet]
) -> PlannedReplicaSet | None:
    """Return the ReplicaSet with the Deployment's template, like `FindNewReplicaSet`.

    Of several, it is the one with the highest revision, and then the oldest. Earlier releases made
    one for each notation of a quantity, and going back to the oldest would replace all pods.
    """
    template = _without_pod_template_hash_label(deployment["spec"]["template"])
    oldest_first = sorted(replica_sets, key=creation_time_sort_key)
    for replica_set in sorted(oldest_first, key=_replica_set_revision, reverse=True):
        candidate = _without_pod_template_hash_label(replica_set.obj["spec"]["template"])
        if semantic_equal(candidate, template, POD_TEMPLATE):
            return replica_set
    return None


def _without_pod_template_hash_label(template: PodTemplateSpec) -> PodTemplateSpec:
    metadata = template.get("metadata", {})
    labels = dict(metadata.get("labels", {}))
    labels.pop(TEMPLATE_HASH_LABEL, None)
    return {**template, "metadata": {**metadata, "labels": labels}}


def new_replica_set(deployment: Deployment) -> ReplicaSet:
    """Return a ReplicaSet with 0 replicas for the Deployment's template, named after its hash."""
    spec, collision_count = (
        deployment["spec"],
        deployment.get("status", {}).get("collisionCount", 0),
    )
    template, selector = spec["template"], spec["selector"]
    suffix = pod_template_hash(template, collision_count)
    metadata = template.get("metadata", {})
    labels = {**metadata.get("labels", {}), TEMPLATE_HASH_LABEL: suffix}
    return {
        "metadata": {
            "name": f"{name_of(deployment)[: _NAME_LENGTH_MAX - len(suffix) - 1]}-{suffix}",
            "namespace": namespace_of(deployment),
            "ownerReferences": [new_controller_reference(deployment)],
            "labels": labels,
        },
        "spec": {
            "replicas": 0,
            "minReadySeconds": spec.get("minReadySeconds", 0),
            "selector": {
                **selector,
                "matchLabels": {**selector.get("matchLabels", {}), TEMPLATE_HASH_LABEL: suffix},
            },
            "template": {**template, "metadata": {**metadata, "labels": labels}},
        },
    }


def set_new_replica_set_annotations(
    deployment: Deployment,
    new: PlannedReplicaSet,
    old: list[PlannedReplicaSet],
) -> None:
    """Give the new ReplicaSet the highest revision, like `SetNewReplicaSetAnnotations`.

    It also inherits the Deployment's annotations and `minReadySeconds`.
    """
    new.min_ready_s = deployment["spec"].get("minReadySeconds", 0)
    for name, value in annotations_of(deployment).items():
        if name not in UNVERSIONED_ANNOTATIONS:
            new.annotations[name] = value
    revision = max(map(_replica_set_revision, old), default=0) + 1
    if _replica_set_revision(new) >= revision:
        return
    if REVISION_ANNOTATION in new.annotations:
        history = [*filter(None, new.annotations.get(REVISION_HISTORY_ANNOTATION, "").split(","))]
        history.append(new.annotations[REVISION_ANNOTATION])
        while len(",".join(history)) > _REVISION_HISTORY_LENGTH_MAX:
            del history[0]
        new.annotations[REVISION_HISTORY_ANNOTATION] = ",".join(history)
    new.annotations[REVISION_ANNOTATION] = f"{revision}"


def replica_sets_beyond_history_limit(
    deployment: Deployment, old: list[PlannedReplicaSet]
) -> list[ReplicaSet]:
    """Return the empty old ReplicaSets beyond `revisionHistoryLimit`, like `cleanupDeployment`."""
    history = sorted(
        (replica_set for replica_set in old if not is_terminating(replica_set.obj)),
        key=lambda replica_set: (
            _replica_set_revision(replica_set),
            creation_time_sort_key(replica_set),
        ),
    )
    excess = history[: max(0, len(history) - deployment["spec"]["revisionHistoryLimit"])]
    return [replica_set.obj for replica_set in excess if is_scaled_to_zero(replica_set)]


def is_scaled_to_zero(replica_set: PlannedReplicaSet) -> bool:
    """Return whether a ReplicaSet has 0 replicas, and a current status that confirms it."""
    status = replica_set.status
    if replica_set.size or replica_set.replicas or status.get("replicas"):
        return False
    return status.get("observedGeneration", 0) >= replica_set.obj["metadata"]["generation"]


def _replica_set_revision(replica_set: PlannedReplicaSet) -> int:
    return replica_set.annotation_as_int(REVISION_ANNOTATION)
