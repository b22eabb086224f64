"""The `DynamicResources` plugin: the nodes on which a pod's ResourceClaims can be satisfied.

A pod takes two attempts. The first allocates and reserves its claims, and the pod waits on its
node as it does for volumes. The second follows the watch event of the claims, and binds the pod.
A pod that then fits nowhere gives its claims back.

Other pods never change the result, so it is computed once for an attempt, and preemption cannot
free a device.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kube.conditions import is_condition_true
from decube.kube.devices.claims import (
    ADMIN_ACCESS_LABEL,
    CLAIM_FINALIZER,
    CONSUMERS_MAX,
    allocated_devices_of,
    consumers_of,
    device_requests_of,
    extended_claim_name,
    new_pod_consumer,
    with_consumers,
)
from decube.kube.metadata import (
    controller_of,
    has_finalizer,
    is_terminating,
    key_of,
    with_finalizer,
    without_finalizer,
)
from decube.model.timestamps import rfc3339
from decube.scheduler.cache.device_inventory import nodes_matching_selector
from decube.scheduler.devices.allocator import TIMED_OUT, allocate
from decube.scheduler.devices.budget import OutOfSteps, WorkBudget
from decube.scheduler.devices.extended_resources import new_extended_claim
from decube.scheduler.devices.requests import Unallocatable, parse_requests
from decube.scheduler.devices.results import new_allocation
from decube.scheduler.plugins.interface import new_unresolvable_rejection

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kit.clock import Clock
    from decube.kube.metadata import Object, ObjectKey
    from decube.scheduler.cache.cache import SchedulerCache
    from decube.scheduler.cache.node_arrays import NodeMask, NodeValues
    from decube.scheduler.devices.allocator import Pick
    from decube.scheduler.plugins.interface import Rejections
    from decube.scheduler.queue import QueuedPod

_NOT_ON_NODE: Final = "resourceclaim not available on the node"
_ATTEMPT_STEPS: Final = 50_000
_REQUESTS_PER_POD_MAX: Final = 256
"""As many as one claim can have, with all alternatives. The API does not limit a pod's claims."""
_TOO_MANY_REQUESTS: Final = f"a pod can have at most {_REQUESTS_PER_POD_MAX} claims and requests"
_RESULTS_PER_GROUP_MAX: Final = 16
_SUBREQUESTS_MAX: Final = 8
_BINDING_TIMEOUT: Final = timedelta(minutes=10)


class _Variant(NamedTuple):
    """A pod's claims on the nodes that need a claim for the same extended resources."""

    claims: list[Object]
    nodes: NodeMask
    extended_status: Object | None = None


@dataclass(slots=True)
class DeviceFit:
    """Where a pod's claims can be satisfied, and with which devices."""

    message: str = ""
    """Why the pod is unschedulable whatever the node."""
    rejections: Rejections = ()
    scores: NodeValues | None = None
    is_incomplete: bool = False
    """Whether a later attempt can succeed although nothing changes in the cluster."""
    choices: dict[int, tuple[_Variant, list[Pick]]] = field(default_factory=dict)
    """By the row of each feasible node."""

    @property
    def selector_errors(self) -> Rejections:
        """The nodes where a selector failed. One that passes the other filters stops the pod."""
        return tuple(item for item in self.rejections if ": CEL " in item.reason)


class DynamicResourcesPlugin:
    """Filters and scores nodes by a pod's claims, and allocates, reserves and releases them."""

    def __init__(self, cache: SchedulerCache, clock: Clock) -> None:
        self._cache, self._devices, self._nodes = cache, cache.devices, cache.nodes
        self._clock = clock

    def fit(self, pod: QueuedPod, gang_budget: WorkBudget | None = None) -> DeviceFit | None:
        """Evaluate a pod on all nodes. Return None if it needs no claim."""
        if not pod.info.spec.resource_claims and not pod.info.extended_resources:
            return None
        keys = self._claim_keys(pod)
        if not keys and not self._class_names_of_resources(pod):
            return None
        if len(keys) > _REQUESTS_PER_POD_MAX:
            return DeviceFit(_TOO_MANY_REQUESTS)
        for key in (*keys, _extended_claim_key(pod)):
            if rejection := self._devices.rejections.pop(key, ""):
                return DeviceFit(rejection, is_incomplete=True)
        total = gang_budget or WorkBudget(_ATTEMPT_STEPS)
        budget = WorkBudget(steps := min(_ATTEMPT_STEPS, total.steps_left))
        try:
            claims = [self._usable_claim(pod, key) for key in keys]
            return self._fit_variants(list(self._variants(pod, claims)), budget)
        except Unallocatable as error:
            return DeviceFit(str(error))
        finally:
            total.steps_left -= steps - budget.steps_left

    def reserve(self, pod: QueuedPod, fit: DeviceFit, node: str) -> bool:
        """Allocate and reserve a pod's claims for a node. Return whether it can be bound now."""
        variant, picks = fit.choices[self._nodes.rows[node]]
        pod.extended_claim_status = variant.extended_status
        devices, now = self._devices, rfc3339(self._clock.now())
        consumer, position = new_pod_consumer(pod.key[1], pod.uid), 0
        for claim in variant.claims:
            new = claim
            if "allocation" not in claim["status"]:
                own = [pick for pick in picks if pick.request.claim == position]
                status = {"allocation": new_allocation(claim, own, node, now)}
                new = with_finalizer({**claim, "status": status}, CLAIM_FINALIZER)
                position += 1
            if not _is_reserved_for(new, pod):
                new = with_consumers(new, [*consumers_of(new), consumer])
            if new is not claim and devices.can_change(key_of(claim)):
                devices.assume(key_of(claim), new)
        return all(self._is_ready_for(pod, key_of(claim)) for claim in variant.claims)

    def release(self, pod: QueuedPod) -> None:
        """Take back an unschedulable pod's reservations, and deallocate claims without others."""
        devices = self._devices
        for key in self._claim_keys(pod):
            claim = devices.claim(key)
            if claim is None or key in devices.writes:
                continue
            others = [item for item in consumers_of(claim) if item.get("uid") != pod.uid]
            is_allocated = "allocation" in claim["status"]
            if is_allocated and not others and has_finalizer(claim, CLAIM_FINALIZER):
                devices.assume(key, without_finalizer({**claim, "status": {}}, CLAIM_FINALIZER))
            elif _is_reserved_for(claim, pod):
                devices.assume(key, with_consumers(claim, others))
            elif key == _extended_claim_key(pod) and not is_allocated and _is_owner(pod, claim):
                devices.assume(key, None)

    def _claim_keys(self, pod: QueuedPod) -> list[ObjectKey]:
        keys = [(pod.key[0], name) for name in pod.info.resource_claims]
        if pod.info.extended_resources:
            key = _extended_claim_key(pod)
            if key in self._devices.stored_claims or key in self._devices.writes:
                keys.append(key)
        return keys

    def _class_names_of_resources(self, pod: QueuedPod) -> dict[str, str]:
        names = self._devices.class_names_by_resource
        return {name: names[name] for name in pod.info.extended_resources if name in names}

    def _usable_claim(self, pod: QueuedPod, key: ObjectKey) -> Object:
        """Return a claim of a pod. Raises `Unallocatable` if no node would help."""
        claim, (namespace, name) = self._devices.claim(key), key
        if claim is None:
            raise Unallocatable(f'resourceclaim.resource.k8s.io "{name}" not found')
        if is_terminating(claim):
            raise Unallocatable(f'resourceclaim "{name}" is being deleted')
        is_named = any(item.resource_claim_name == name for item in pod.info.spec.resource_claims)
        if not is_named and not _is_owner(pod, claim):
            raise Unallocatable(
                f"ResourceClaim {namespace}/{name} was not created for Pod "
                f"{namespace}/{pod.key[1]} (Pod is not owner)"
            )
        if len(consumers_of(claim)) >= CONSUMERS_MAX and not _is_reserved_for(claim, pod):
            raise Unallocatable("resourceclaim in use")
        if "allocation" in claim["status"]:
            if problem := self._binding_problem(claim):
                raise Unallocatable(f'resourceclaim "{name}": {problem}')
            return claim
        if key in self._devices.writes:
            raise Unallocatable(f'resourceclaim "{name}" is being deallocated')
        labels = self._cache.pod_counts.namespace_labels.get(namespace, {})
        is_admin = any(item.get("adminAccess") for _, item in device_requests_of(claim["spec"]))
        if is_admin and labels.get(ADMIN_ACCESS_LABEL) != "true":
            raise Unallocatable(f"admin access needs the namespace label {ADMIN_ACCESS_LABEL}=true")
        return claim

    def _binding_problem(self, claim: Object) -> str:
        """Return why the driver will not make the allocated devices ready, or ""."""
        for result, conditions in _devices_with_binding_conditions(claim):
            for name in result.get("bindingFailureConditions") or ():
                if is_condition_true(conditions, name):
                    return f"device {result['device']} has the binding failure condition {name}"
        allocated = claim["status"]["allocation"].get("allocationTimestamp")
        if allocated and not _are_binding_conditions_met(claim):
            is_late = self._clock.now() > datetime.fromisoformat(allocated) + _BINDING_TIMEOUT
            return "timed out waiting for the binding conditions" if is_late else ""
        return ""

    def _is_ready_for(self, pod: QueuedPod, key: ObjectKey) -> bool:
        """Return whether the pod's reservation is stored, and will not be taken back."""
        versions = self._devices.stored_claims.get(key), self._devices.claim(key)
        return all(
            claim is not None
            and _is_reserved_for(claim, pod)
            and _are_binding_conditions_met(claim)
            for claim in versions
        )

    def _variants(self, pod: QueuedPod, claims: list[Object]) -> Iterator[_Variant]:
        """Split the nodes by the extended resources that no device plugin provides there."""
        splits: list[tuple[dict[str, str], NodeMask]] = [({}, self._nodes.exists)]
        for resource, class_name in self._class_names_of_resources(pod).items():
            has_own = self._nodes.resource(resource).allocatable > 0
            halves = (
                half
                for names, nodes in splits
                for half in (
                    (names, nodes & has_own),
                    (names | {resource: class_name}, nodes & ~has_own),
                )
            )
            splits = [(names, nodes) for names, nodes in halves if nodes]
        key = _extended_claim_key(pod) if pod.info.extended_resources else None
        existing = next((claim for claim in claims if key_of(claim) == key), None)
        for names, nodes in splits:
            if not names:
                if existing is None:
                    yield _Variant(claims, nodes)
                continue
            claim, status = new_extended_claim(msgspec.json.decode(pod.row.value), names)
            if existing is None:
                yield _Variant([*claims, claim], nodes, status)
            elif existing["spec"] == claim["spec"]:
                yield _Variant(claims, nodes, status)

    def _fit_variants(self, variants: list[_Variant], budget: WorkBudget) -> DeviceFit:
        fit = DeviceFit()
        rejected = {_NOT_ON_NODE: self._nodes.exists.copy()}
        for variant in variants:
            nodes = variant.nodes
            for claim in variant.claims:
                if selector := claim["status"].get("allocation", {}).get("nodeSelector"):
                    nodes = nodes & nodes_matching_selector(self._nodes, selector)
            rejected[_NOT_ON_NODE] &= ~nodes
            for rows, result in self._search(variant, nodes, fit, budget):
                if not isinstance(result, str):
                    fit.choices.update(dict.fromkeys(rows, (variant, result)))
                    self._score(fit, rows, result)
                    continue
                if result not in rejected:
                    rejected[result] = self._nodes.new_node_mask(value=False)
                for row in rows:
                    rejected[result][row] = True
        fit.rejections = tuple(new_unresolvable_rejection(*item) for item in rejected.items())
        return fit

    def _search(
        self, variant: _Variant, nodes: NodeMask, fit: DeviceFit, budget: WorkBudget
    ) -> Iterator[tuple[list[int], list[Pick] | str]]:
        """Yield groups of the nodes, each with devices for the unallocated claims, or a reason."""
        devices = self._devices
        specs = [claim["spec"] for claim in variant.claims if "allocation" not in claim["status"]]
        if not specs:
            yield nodes.rows(), []
            return
        if devices.has_unreadable_claims():
            raise Unallocatable("an unreadable ResourceClaim may hold any device: decube doctor")
        if sum(1 for spec in specs for _ in device_requests_of(spec)) > _REQUESTS_PER_POD_MAX:
            raise Unallocatable(_TOO_MANY_REQUESTS)
        requests = parse_requests(specs, devices.classes)
        classes = [request.device_class["spec"] for choices in requests for request in choices]
        signature, versions = msgspec.json.encode((specs, classes)), devices.usage.pool_versions
        for group in devices.inventory.node_groups():
            if not (rows := [row for row in group.rows if nodes[row]]):
                continue
            version = sum(map(versions.__getitem__, group.pools))
            known_version, result = group.results.pop(signature, (-1, TIMED_OUT))
            if known_version != version:
                try:
                    result = allocate(requests, group, devices.usage, budget)
                except OutOfSteps:
                    fit.is_incomplete = True
                    yield rows, TIMED_OUT
                    continue
            if len(group.results) >= _RESULTS_PER_GROUP_MAX:
                del group.results[next(iter(group.results))]
            group.results[signature] = version, result
            yield rows, result

    def _score(self, fit: DeviceFit, rows: list[int], picks: list[Pick]) -> None:
        """Prefer the nodes on which earlier entries of `firstAvailable` can be satisfied."""
        chosen = {pick.request for pick in picks if pick.request.preference is not None}
        if chosen:
            if fit.scores is None:
                fit.scores = self._nodes.new_node_values()
            score = sum(_SUBREQUESTS_MAX - (request.preference or 0) for request in chosen)
            for row in rows:
                fit.scores[row] = score


def _extended_claim_key(pod: QueuedPod) -> ObjectKey:
    return pod.key[0], extended_claim_name(pod.key[1], pod.uid)


def _is_owner(pod: QueuedPod, claim: Object) -> bool:
    owner = controller_of(claim)
    return owner is not None and owner.get("uid") == pod.uid


def _is_reserved_for(claim: Object, pod: QueuedPod) -> bool:
    return any(consumer.get("uid") == pod.uid for consumer in consumers_of(claim))


def _devices_with_binding_conditions(claim: Object) -> Iterator[tuple[Object, list[Object]]]:
    """Yield each such device of an allocation, with the conditions that its driver reports."""
    fields = ("driver", "pool", "device", "shareID")
    for result in allocated_devices_of(claim):
        if result.get("bindingConditions"):
            yield (
                result,
                [
                    condition
                    for report in claim["status"].get("devices") or ()
                    if all(report.get(name) == result.get(name) for name in fields)
                    for condition in report.get("conditions") or ()
                ],
            )


def _are_binding_conditions_met(claim: Object) -> bool:
    return all(
        is_condition_true(conditions, name)
        for result, conditions in _devices_with_binding_conditions(claim)
        for name in result["bindingConditions"]
    )
