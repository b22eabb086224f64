"""Compares what a pod asks for with the devices that exist, to tell whether waiting can help.

The counts are upper bounds: they ignore which devices are in use, and constraints between them.
Where the user may not read what is needed, or the work would be too much, nothing is claimed.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube import kinds
from decube.kube.cel.kubernetes.devices import (
    InvalidSelector,
    compile_device_selector,
    device_to_cel_value,
)
from decube.kube.cel.language.values import EvaluationError
from decube.kube.metadata import name_of
from decube.kube.resource_lists import (
    is_native_resource,
    parse_resources,
    pod_requests,
    resource_list_to_integers,
)
from decube.kube.taints import taints_of, untolerated_blocking_taints

if TYPE_CHECKING:
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube.api import Node, Pod
    from decube.kube.metadata import Object

_STEPS_MAX: Final = 50_000
"""For all selectors of one diagnosis, which runs on the thread of the API."""
_STEPS_PER_EVALUATION: Final = 15
_ASK_FOR_FEWER: Final = "ask for fewer in each pod, or add a node with more devices"


class DeviceShortage(NamedTuple):
    """Why a request cannot be met even if all devices are free."""

    message: str
    next_step: str


class _Device(NamedTuple):
    driver: str
    node: str
    """Empty if several nodes may be able to use it."""
    spec: Object


class _Offer(NamedTuple):
    node: Node
    capacity: int
    healthy: int


@dataclass(slots=True)
class _Budget:
    steps_left: int = _STEPS_MAX


def find_shortage(view: UserScopedLister, name: str, request: Object) -> DeviceShortage | None:
    """Return why no node has the devices for an exact request of a claim, if that is certain."""
    class_name = request.get("deviceClassName", "")
    may_read = view.may_read(kinds.RESOURCE_SLICES, "", "") and view.may_read(
        kinds.DEVICE_CLASSES, "", class_name
    )
    if not may_read or (device_class := view.get(kinds.DEVICE_CLASSES, "", class_name)) is None:
        return None
    of_class = _expressions_of(device_class.get("spec", {}))
    members = view.memoize(_matching_devices, of_class)
    matching = view.memoize(_matching_devices, of_class + _expressions_of(request))
    if members is None or matching is None:
        return None
    listing = "`decube get resourceslices -o yaml`"
    if not members:
        return DeviceShortage(
            f"no published device belongs to the class {class_name}",
            f"read the log of its driver, and compare the class's selectors with {listing}",
        )
    if not matching:
        return DeviceShortage(
            f"no device of the class matches the selectors of the request {name}",
            f"compare them with the attributes and capacities in {listing}",
        )
    by_node = Counter(device.node for device in matching)
    most = by_node.pop("", 0) + max(by_node.values(), default=0)
    is_shareable = any(device.spec.get("allowMultipleAllocations") for device in matching)
    if most < request.get("count", 1) and not is_shareable:
        return DeviceShortage(
            f"no node has more than {most} for the request {name}", _ASK_FOR_FEWER
        )
    return None


def step_for_extended_resources(view: UserScopedLister, pod: Pod, detail: str) -> str:
    """Return the next step if the scheduler's message lacks a device plugin's resource, or ""."""
    requests = resource_list_to_integers(pod_requests(pod["spec"]))
    reasons = [reason.partition(" ")[2] for reason in detail.partition(": ")[2].split(", ")]
    lacking = [
        name
        for name in requests
        if not is_native_resource(name) and f"Insufficient {name}" in reasons
    ]
    for name in lacking if view.may_read(kinds.NODES, "", "") else ():
        if step := _step_for_offers(view.memoize(_offers, name), pod, name, requests[name]):
            return step
    # With another reason, the nodes that have the devices may lack something else.
    if not lacking or len(lacking) < len(reasons):
        return ""
    return (
        f"wait for a pod with {lacking[0]} to end, or add devices; `kubectl describe nodes` shows "
        "how many each node has, and how many are in use"
    )


def _step_for_offers(offers: list[_Offer], pod: Pod, resource: str, count: int) -> str:
    if not offers:
        return (
            f"no node has {resource}: correct the name, or install its device plugin and read the "
            "plugin's log; see `decube manual devices`"
        )
    largest = max(offers, key=lambda offer: offer.capacity)
    if largest.capacity < count:
        return f"no node has more than {largest.capacity} of {resource}: {_ASK_FOR_FEWER}"
    nodes = [offer.node for offer in offers if offer.healthy >= count]
    if not nodes:
        return f"too few {resource} are healthy: run `decube why node/{name_of(largest.node)}`"
    keys = [_untolerated_own_taint(node, pod) for node in nodes]
    if all(keys):
        return f"the nodes with {resource} have taints: add a toleration for {keys[0]}"
    return ""


def _untolerated_own_taint(node: Node, pod: Pod) -> str:
    """Return the key of a blocking taint that does not stand for a failure or a drain, or ""."""
    taints = untolerated_blocking_taints(taints_of(node), pod["spec"].get("tolerations", ()))
    keys = (taint["key"] for taint in taints)
    return next((key for key in keys if not key.startswith("node.kubernetes.io/")), "")


def _offers(view: UserScopedLister, resource: str) -> list[_Offer]:
    offers = []
    for node in view.list_if_allowed(kinds.NODES, ""):
        status = node.get("status", {})
        capacity, healthy = (
            resource_list_to_integers(parse_resources(quantities)).get(resource, 0)
            for quantities in (status.get("capacity"), status.get("allocatable"))
        )
        if capacity or healthy:
            offers.append(_Offer(node, max(capacity, healthy), healthy))
    return offers


def _expressions_of(owner: Object) -> tuple[str, ...]:
    return tuple(selector["cel"]["expression"] for selector in owner.get("selectors") or ())


def _matching_devices(view: UserScopedLister, expressions: tuple[str, ...]) -> list[_Device] | None:
    """Return the published devices that match all selectors, or None if that is unknown."""
    if not expressions:
        slices = (item["spec"] for item in view.list_if_allowed(kinds.RESOURCE_SLICES, ""))
        return [
            _Device(spec["driver"], spec.get("nodeName") or device.get("nodeName", ""), device)
            for spec in slices
            for device in spec.get("devices") or ()
        ]
    candidates = view.memoize(_matching_devices, expressions[:-1])
    return candidates and _select(candidates, expressions[-1], view.memoize(_new_budget))


def _new_budget(_view: UserScopedLister) -> _Budget:
    return _Budget()


def _select(devices: list[_Device], expression: str, budget: _Budget) -> list[_Device] | None:
    steps = len(expression) + len(devices) * _STEPS_PER_EVALUATION
    if steps > budget.steps_left:
        return None
    budget.steps_left -= steps
    selected = []
    try:
        program, _ = compile_device_selector(expression)
        for device in devices:
            variables = {"device": device_to_cel_value(device.driver, device.spec)}
            matches, failure, cost = program.evaluate(variables, max(budget.steps_left, 0))
            budget.steps_left -= cost
            if failure is not None:
                return None
            if matches:
                selected.append(device)
    except InvalidSelector, EvaluationError:
        return None
    return selected
