"""Deletes the pods whose claim does not tolerate a `NoExecute` taint of one of its devices."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Final, override

from decube.controllers.devices.claims import has_claims, map_pod_to_claims
from decube.controllers.runtime.controller import Controller
from decube.controllers.runtime.indexes import ObjectIndex
from decube.controllers.runtime.plan import (
    EventToRecord,
    ReconcilePlan,
    Step,
    attach_events_to_api_write,
    plan_delete,
    plan_update,
)
from decube.controllers.runtime.watches import Watch, map_to_all_objects
from decube.kube.conditions import (
    disruption_target_condition,
    pod_condition_with_timestamps,
    with_condition,
)
from decube.kube.devices.claims import (
    allocated_devices_of,
    consumers_of,
    does_rule_select_device,
    is_pod_consumer,
    tolerates_device_taint,
)
from decube.kube.kinds import DEVICE_TAINT_RULES, PODS, RESOURCE_CLAIMS, RESOURCE_SLICES
from decube.kube.metadata import Object, ObjectKey, namespace_of, uid_of
from decube.kube.pods import is_active

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import Pod

_MESSAGE: Final = "Device Taint manager: deleting due to NoExecute taint"


def _pool_of_slice(item: CachedObject) -> list[tuple[str, str]]:
    spec = item.decode()["spec"]
    return [(spec["driver"], spec["pool"]["name"])]


def _pools_of_claim(claim: CachedObject) -> set[tuple[str, str]]:
    return {(item["driver"], item["pool"]) for item in allocated_devices_of(claim.decode())}


_SLICES_BY_POOL: Final = ObjectIndex(RESOURCE_SLICES, _pool_of_slice)
_CLAIMS_BY_POOL: Final = ObjectIndex(RESOURCE_CLAIMS, _pools_of_claim)


def _map_slice_to_claims(item: CachedObject, snapshot: CacheSnapshot) -> Iterable[ObjectKey]:
    return _CLAIMS_BY_POOL.find_keys(snapshot, _pool_of_slice(item)[0])


def _is_pod_with_claims(_: CachedObject | None, new: CachedObject | None) -> bool:
    return new is not None and has_claims(new)


class DeviceTaintEvictionController(Controller[Object]):
    """Evicts the pods of a claim once the `tolerationSeconds` of a tainted device have passed."""

    name = "device-taint-eviction-controller"
    kind = RESOURCE_CLAIMS
    watches = (
        Watch(RESOURCE_SLICES, _map_slice_to_claims),
        Watch(DEVICE_TAINT_RULES, map_to_all_objects(RESOURCE_CLAIMS)),
        Watch(PODS, map_pod_to_claims, _is_pod_with_claims),
    )

    @override
    def plan(self, claim: Object, snapshot: CacheSnapshot) -> ReconcilePlan:
        steps: list[Step] = []
        delays_by_node: dict[str, float | None] = {}
        for consumer in filter(is_pod_consumer, consumers_of(claim)):
            cached = snapshot.get_undecoded(PODS, namespace_of(claim), consumer["name"])
            if cached is None or not (node := cached.node_name):
                continue
            if node not in delays_by_node:
                delays_by_node[node] = min(_eviction_delays_s(claim, node, snapshot), default=None)
            if (delay_s := delays_by_node[node]) is not None and delay_s <= 0:
                pod = snapshot.decode_full_object(cached)
                if uid_of(pod) == consumer["uid"] and is_active(pod):
                    steps.append(_plan_eviction(pod, snapshot.timestamp))
        later_s = (delay_s for delay_s in delays_by_node.values() if delay_s and delay_s > 0)
        return ReconcilePlan(steps, requeue_after_s=min(later_s, default=None))


def _eviction_delays_s(claim: Object, node: str, snapshot: CacheSnapshot) -> Iterator[float]:
    """Yield the time that is left for each taint which is not tolerated for ever."""
    for result in allocated_devices_of(claim):
        for taint in _no_execute_taints(result, node, snapshot):
            limits_s = [
                toleration.get("tolerationSeconds")
                for toleration in result.get("tolerations") or ()
                if tolerates_device_taint(toleration, taint)
            ]
            if None in limits_s:
                continue
            # A taint without a time was stored by a release in which it had no effect.
            if added := taint.get("timeAdded"):
                age_s = (snapshot.now - datetime.fromisoformat(added)).total_seconds()
                yield min(limits_s) - age_s if limits_s else 0


def _no_execute_taints(result: Object, node: str, snapshot: CacheSnapshot) -> list[Object]:
    device_id = result["driver"], result["pool"], result["device"]
    taints = [
        rule["spec"]["taint"]
        for rule in snapshot.list_all_objects(DEVICE_TAINT_RULES)
        if does_rule_select_device(rule, device_id)
    ]
    slices = _SLICES_BY_POOL.find(snapshot, device_id[:2])
    if any(item.raw_json_contains(b'"NoExecute"') for item in slices):
        specs = [snapshot.decode_full_object(item)["spec"] for item in slices]
        # Any node may publish under the name of this pool, but only with its own `nodeName`.
        specs = [spec for spec in specs if spec.get("nodeName", node) == node]
        generation = max((spec["pool"].get("generation", 0) for spec in specs), default=0)
        taints += [
            taint
            for spec in specs
            if spec["pool"].get("generation", 0) == generation
            for device in spec.get("devices") or ()
            if device["name"] == result["device"]
            for taint in device.get("taints") or ()
        ]
    return [taint for taint in taints if taint.get("effect") == "NoExecute"]


def _plan_eviction(pod: Pod, now: str) -> Step:
    condition = pod_condition_with_timestamps(
        disruption_target_condition("DeletionByDeviceTaintManager", _MESSAGE), now
    )

    def mark(current: Pod) -> Pod:
        status = current.get("status", {})
        conditions = with_condition(status.get("conditions"), condition)
        return {**current, "status": {**status, "conditions": conditions}}

    event = EventToRecord("DeviceTaintManagerEviction", "Marking for deletion", involved_object=pod)
    deletion = plan_delete(pod, after=[plan_update(pod, mark, "status")])
    return attach_events_to_api_write(deletion, on_success=event)
