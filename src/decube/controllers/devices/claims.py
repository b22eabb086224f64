"""Upstream's ResourceClaim controller, as one controller for pods and one for claims.

A device is released only when no container can use it any more: its pods are gone, have ended, or
are being deleted without having had a node.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, override

import msgspec

from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.indexes import ObjectIndex
from decube.controllers.runtime.plan import (
    CreateStep,
    ReconcilePlan,
    Step,
    plan_delete,
    plan_update,
    warning_event,
)
from decube.controllers.runtime.watches import Watch
from decube.controllers.workloads.counts import omit_empty_fields
from decube.kube.api import Pod, PodResourceClaimStatus
from decube.kube.devices.claims import (
    CLAIM_FINALIZER,
    CONSUMERS_MAX,
    consumers_of,
    is_pod_consumer,
    new_pod_consumer,
    resource_claim_names_of_pod,
    with_consumers,
)
from decube.kube.kinds import NODES, PODS, RESOURCE_CLAIM_TEMPLATES, RESOURCE_CLAIMS
from decube.kube.metadata import (
    Object,
    ObjectKey,
    annotations_of,
    controller_of,
    has_finalizer,
    is_terminating,
    name_of,
    namespace_of,
    new_controller_reference,
    uid_of,
    without_finalizer,
)
from decube.kube.node_affinity import NodeSelectorMatcher
from decube.kube.pods import is_active, is_terminal

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot

_POD_CLAIM_NAME: Final = "resource.kubernetes.io/pod-claim-name"
_NAME_PREFIX_MAX: Final = 57
_FAILED: Final = "FailedResourceClaimCreation"


def has_claims(pod: CachedObject[Pod]) -> bool:
    """Return whether a pod may have a claim, without decoding it."""
    return pod.raw_json_contains(b'"resourceClaim')


def _pod_key_if_has_claims(pod: CachedObject[Pod], _: CacheSnapshot) -> Iterable[ObjectKey]:
    return (pod.key,) if has_claims(pod) else ()


def _claims_and_templates_of(pod: CachedObject[Pod]) -> list[tuple[str, str]]:
    if not has_claims(pod):
        return []
    decoded = pod.decode()
    templates = (
        item.get("resourceClaimTemplateName") for item in decoded["spec"].get("resourceClaims", ())
    )
    return [
        *(("ResourceClaim", name) for name in resource_claim_names_of_pod(decoded)),
        *(("ResourceClaimTemplate", name) for name in set(templates) if name),
    ]


_NODE_RETRY_S: Final = 5.0
"""Nodes are not watched, but one can get the labels that a claim's allocation requires."""
_PODS_BY_REFERENCE: Final = ObjectIndex(PODS, _claims_and_templates_of)


def _map_to_referring_pods(changed: CachedObject, snapshot: CacheSnapshot) -> Iterable[ObjectKey]:
    reference = changed.kind.kind, changed.name
    return _PODS_BY_REFERENCE.find_keys(snapshot, reference, changed.namespace)


class ResourceClaimController(Controller[Pod]):
    """Creates a pod's claims from templates. Reserves claims for a pod that skips the scheduler."""

    name = "resourceclaim-controller"
    event_source = "resource_claim"
    kind = PODS
    owns = (RESOURCE_CLAIMS,)
    reads = (NODES,)
    watches = (
        Watch(PODS, _pod_key_if_has_claims),
        Watch(RESOURCE_CLAIMS, _map_to_referring_pods),
        Watch(RESOURCE_CLAIM_TEMPLATES, _map_to_referring_pods),
    )

    @override
    def plan(self, pod: Pod, snapshot: CacheSnapshot) -> ReconcilePlan:
        if not is_active(pod):
            return ReconcilePlan()
        plan = _plan_generated_claims(pod, snapshot)
        if not (node := pod["spec"].get("nodeName")):
            return plan
        labels = snapshot.object_labels(NODES, "", node)
        reserve = partial(_with_reservation, pod=pod, node_labels=labels)
        for name in resource_claim_names_of_pod(pod):
            claim = snapshot.get(RESOURCE_CLAIMS, namespace_of(pod), name)
            if claim is None or "allocation" not in claim.get("status", {}):
                continue
            if reserve(claim) is not claim:
                plan.steps.append(plan_update(claim, reserve, "status"))
            elif all(item.get("uid") != uid_of(pod) for item in consumers_of(claim)):
                plan.requeue_after_s = _NODE_RETRY_S
        return plan


def _plan_generated_claims(pod: Pod, snapshot: CacheSnapshot) -> ReconcilePlan:
    """Create the missing claims. The next reconciliation finds them, and records their names."""
    plan, found = ReconcilePlan(), list[PodResourceClaimStatus]()
    recorded = {item["name"] for item in pod.get("status", {}).get("resourceClaimStatuses", ())}
    owned = {
        annotations_of(claim).get(_POD_CLAIM_NAME): name_of(claim)
        for claim in snapshot.list_owned_objects(RESOURCE_CLAIMS, pod)
        if namespace_of(claim) == namespace_of(pod)
    }
    for entry in pod["spec"].get("resourceClaims", ()):
        name, template_name = entry["name"], entry.get("resourceClaimTemplateName")
        if not template_name:
            continue
        if name in owned:
            found.append({"name": name, "resourceClaimName": owned[name]})
        elif name in recorded and (pod["spec"].get("nodeName") or not _recorded_claim(pod, name)):
            continue
        elif template := snapshot.get(RESOURCE_CLAIM_TEMPLATES, namespace_of(pod), template_name):
            plan.steps.append(_plan_claim_create(pod, name, template))
            plan.is_irreversible = True  # With a stale cache, the pod would get two claims.
        else:
            message = (
                f'PodResourceClaim {name}: resource claim template "{template_name}": not found'
            )
            plan.events.append(warning_event(_FAILED, message))
    if new := [
        item
        for item in found
        if not _recorded_claim(pod, item["name"]) or _is_replaced(pod, item, snapshot)
    ]:
        plan.steps.append(plan_update(pod, lambda current: _with_statuses(current, new), "status"))
    return plan


def _recorded_claim(pod: Pod, name: str) -> str:
    statuses = pod.get("status", {}).get("resourceClaimStatuses", ())
    return next(
        (item.get("resourceClaimName", "") for item in statuses if item["name"] == name), ""
    )


def _is_replaced(pod: Pod, status: PodResourceClaimStatus, snapshot: CacheSnapshot) -> bool:
    """Return whether the claim that a pod's status names was deleted and generated again."""
    recorded = _recorded_claim(pod, status["name"])
    return snapshot.get_undecoded(RESOURCE_CLAIMS, namespace_of(pod), recorded) is None


def _with_statuses(pod: Pod, new: list[PodResourceClaimStatus]) -> Pod:
    statuses = (*pod.get("status", {}).get("resourceClaimStatuses", ()), *new)
    merged = list({item["name"]: item for item in statuses}.values())
    return {**pod, "status": {**pod.get("status", {}), "resourceClaimStatuses": merged}}


def _plan_claim_create(pod: Pod, name: str, template: Object) -> Step:
    metadata = template["spec"].get("metadata", {})
    prefix = f"{name_of(pod)}-{name}"[:_NAME_PREFIX_MAX].rstrip(".-")
    claim: Object = {
        "metadata": omit_empty_fields(
            {
                "namespace": namespace_of(pod),
                "generateName": f"{prefix}-",
                "labels": metadata.get("labels", {}),
                "annotations": {**metadata.get("annotations", {}), _POD_CLAIM_NAME: name},
                "ownerReferences": [new_controller_reference(pod)],
            }
        ),
        "spec": template["spec"]["spec"],
    }
    failure = warning_event(_FAILED, f"PodResourceClaim {name}: create ResourceClaim: {{error}}")
    return CreateStep(RESOURCE_CLAIMS, claim, on_failure=failure)


def _with_reservation(claim: Object, pod: Pod, node_labels: Mapping[str, str]) -> Object:
    consumers, consumer = consumers_of(claim), new_pod_consumer(name_of(pod), uid_of(pod))
    is_open = "allocation" in claim.get("status", {}) and not is_terminating(claim)
    if not is_open or len(consumers) >= CONSUMERS_MAX:
        return claim
    # Upstream lacks this check. On another node, a driver could prepare a device of the same name.
    selector = claim["status"]["allocation"].get("nodeSelector")
    if selector and not NodeSelectorMatcher(selector).matches(pod["spec"]["nodeName"], node_labels):
        return claim
    is_reserved = any(item.get("uid") == consumer["uid"] for item in consumers)
    return claim if is_reserved else with_consumers(claim, [*consumers, consumer])


def _pod_names_of_claim(claim: CachedObject) -> set[str]:
    names = {consumer.get("name", "") for consumer in consumers_of(claim.decode())}
    return names | {owner.name} if (owner := claim.controller_reference) else names


_CLAIMS_BY_POD: Final = ObjectIndex(RESOURCE_CLAIMS, _pod_names_of_claim)


def map_pod_to_claims(pod: CachedObject[Pod], snapshot: CacheSnapshot) -> Iterable[ObjectKey]:
    """Map a pod to the claims that it owns, or that are reserved for it."""
    return _CLAIMS_BY_POD.find_keys(snapshot, pod.name, pod.namespace)


def _may_release_claims(_: CachedObject | None, new: CachedObject | None) -> bool:
    return new is None or has_claims(new)


class ResourceClaimReleaseController(Controller[Object]):
    """Removes ended pods from `reservedFor`, and deallocates or deletes unused claims."""

    name = "resourceclaim-release-controller"
    event_source = "resource_claim"
    kind = RESOURCE_CLAIMS
    watches = (Watch(PODS, map_pod_to_claims, _may_release_claims),)
    runs_on_full_store = True

    @override
    def plan(self, claim: Object, snapshot: CacheSnapshot) -> ReconcilePlan:
        namespace, consumers = namespace_of(claim), consumers_of(claim)
        ended = [
            consumer
            for consumer in consumers
            if is_pod_consumer(consumer) and _has_pod_ended(snapshot, namespace, consumer)
        ]
        steps: list[Step] = []
        if _without_consumers(claim, ended) is not claim:
            steps.append(plan_update(claim, lambda new: _without_consumers(new, ended), "status"))
        # Another scheduler adds the finalizer before the allocation, so it must not go in between.
        if (ended or is_terminating(claim)) and len(ended) == len(consumers):
            removal = plan_update(claim, _without_finalizer_if_deallocated)
            steps.append(msgspec.structs.replace(removal, reports_other_writes=True))
        owner = controller_of(claim)
        is_generated = owner is not None and (owner["apiVersion"], owner["kind"]) == ("v1", "Pod")
        is_unused = not consumers and not is_terminating(claim)
        if is_generated and is_unused and _has_pod_ended(snapshot, namespace, dict(owner or {})):
            steps.append(plan_delete(claim))
        return ReconcilePlan(steps, is_irreversible=True)


def _has_pod_ended(snapshot: CacheSnapshot, namespace: str, reference: Object) -> bool:
    pod = snapshot.get(PODS, namespace, reference.get("name", ""))
    if pod is None or uid_of(pod) != reference.get("uid"):
        return True
    return is_terminal(pod) or (is_terminating(pod) and not pod["spec"].get("nodeName"))


def _without_consumers(claim: Object, ended: list[Object]) -> Object:
    """Remove consumers, and with the last one an allocation that has the scheduler's finalizer."""
    consumers = consumers_of(claim)
    remaining = [consumer for consumer in consumers if consumer not in ended]
    is_released = not remaining and (bool(consumers) or is_terminating(claim))
    if is_released and claim.get("status") and has_finalizer(claim, CLAIM_FINALIZER):
        return {**claim, "status": {}}
    return claim if remaining == consumers else with_consumers(claim, remaining)


def _without_finalizer_if_deallocated(claim: Object) -> Object:
    is_allocated = "allocation" in claim.get("status", {})
    return claim if is_allocated else without_finalizer(claim, CLAIM_FINALIZER)
