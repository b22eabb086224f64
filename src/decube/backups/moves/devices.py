"""Decides whether a node has the DRA devices for the pods of a move. Pure.

It counts the free devices that match each request. Constraints, taints, shared counters and
capacities are left to the scheduler, so a node that passes can still be too small.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.devices.claims import (
    allocated_devices_of,
    consumers_of,
    extended_resources_of_class,
    resource_claim_names_of_pod,
)
from decube.kube.metadata import labels_of, name_of, namespace_of
from decube.kube.node_affinity import NodeSelectorMatcher

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from decube.kube.api import Node, Pod
    from decube.kube.cel.language.program import Program
    from decube.kube.metadata import Object

_COST_MAX: Final = 50_000
"""Of all selectors of a plan, which shares its thread with the API. Then all devices match."""
_COST_PER_EVALUATION: Final = 5


class DeviceState(NamedTuple):
    """The DeviceClasses by name, the ResourceSlices, and the ResourceClaims of all namespaces."""

    classes: Mapping[str, Object] = {}
    slices: Sequence[Object] = ()
    claims: Sequence[Object] = ()


class _Need(NamedTuple):
    device_class: str
    selectors: tuple[str, ...] = ()
    is_admin: bool = False


class DeviceCheck:
    """The devices that some pods need after they have stopped."""

    def __init__(self, state: DeviceState, pods: Sequence[Pod]) -> None:
        self._state = state
        self._cost_left = _COST_MAX
        self._programs: dict[str, Program] = {}
        self._exact = Counter[_Need]()
        self._alternatives: list[list[tuple[_Need, int]]] = []
        self._kept: list[Object] = []
        self._taken: set[tuple[str, str, str]] = set()
        # As in the scheduler, the newest class of a resource wins, and then the first name.
        by_name = (state.classes[name] for name in sorted(state.classes, reverse=True))
        self.classes_by_resource = {
            resource: name_of(item)
            for item in sorted(by_name, key=lambda c: c["metadata"].get("creationTimestamp", ""))
            for resource in extended_resources_of_class(item)
        }
        self._read_claims(pods)

    def obstacles(self, node: Node, extended: Mapping[str, int]) -> Iterator[str]:
        """Yield what a node lacks. `extended` has the resources that classes must provide there."""
        for claim in self._kept:
            selector = claim["status"].get("allocation", {}).get("nodeSelector")
            if selector and not _is_available({"nodeSelector": selector}, node):
                yield f"lacks the devices of the ResourceClaim {name_of(claim)}, which others use"
        exact = self._exact.copy()
        for resource, count in extended.items():
            exact[_Need(self.classes_by_resource[resource])] += count
        for choices in (*([item] for item in exact.items()), *self._alternatives):
            if not any(self._has_devices(node, need, count) for need, count in choices):
                yield f"has too few free devices of the class {choices[0][0].device_class}"

    def _read_claims(self, pods: Sequence[Pod]) -> None:
        uids = {pod["metadata"].get("uid") for pod in pods}
        owners = {
            (namespace_of(p), name): p for p in pods for name in resource_claim_names_of_pod(p)
        }
        for claim in self._state.claims:
            pod = owners.get((namespace_of(claim), name_of(claim)))
            if pod is None or any(user.get("uid") not in uids for user in consumers_of(claim)):
                results = (r for r in allocated_devices_of(claim) if not r.get("adminAccess"))
                self._taken.update((r["driver"], r["pool"], r["device"]) for r in results)
                if pod is not None:
                    self._kept.append(claim)
                continue
            extended = pod.get("status", {}).get("extendedResourceClaimStatus", {})
            if name_of(claim) == extended.get("resourceClaimName"):
                continue  # On another node, a device plugin may have the resource.
            for request in claim["spec"].get("devices", {}).get("requests") or ():
                if choices := request.get("firstAvailable"):
                    self._alternatives.append(list(map(_need_of, choices)))
                else:
                    need, count = _need_of(request.get("exactly", {}))
                    self._exact[need] += count

    def _has_devices(self, node: Node, need: _Need, count: int) -> bool:
        if (device_class := self._state.classes.get(need.device_class)) is None:
            return False
        selectors = (*_selectors_of(device_class["spec"]), *need.selectors)
        found = set()
        for spec in (item["spec"] for item in self._state.slices):
            is_per_device = spec.get("perDeviceNodeSelection")
            if not (is_per_device or _is_available(spec, node)):
                continue
            for device in spec.get("devices") or ():
                key = spec["driver"], spec["pool"]["name"], device["name"]
                is_shared = need.is_admin or device.get("allowMultipleAllocations")
                if (
                    (is_shared or key not in self._taken)
                    and (not is_per_device or _is_available(device, node))
                    and all(self._matches(text, spec["driver"], device) for text in selectors)
                ):
                    found.add(key)
                    if is_shared or len(found) >= count:
                        return True
        return False

    def _matches(self, expression: str, driver: str, device: Object) -> bool:
        # A server without claims does not need CEL.
        from decube.kube.cel.kubernetes import devices  # noqa: PLC0415
        from decube.kube.cel.language.values import EvaluationError  # noqa: PLC0415

        if self._cost_left <= 0:
            return True
        self._cost_left -= _COST_PER_EVALUATION
        try:
            if expression not in self._programs:
                self._cost_left -= len(expression)
                self._programs[expression], _ = devices.compile_device_selector(expression)
            variables = {"device": devices.device_to_cel_value(driver, device)}
        except devices.InvalidSelector, EvaluationError:
            return False
        value, _, cost = self._programs[expression].evaluate(variables, _COST_MAX)
        self._cost_left -= cost
        return value is True


def _need_of(request: Object) -> tuple[_Need, int]:
    """Return what a request needs, and how many. One for all devices needs at least one."""
    name, is_admin = request.get("deviceClassName", ""), bool(request.get("adminAccess"))
    return _Need(name, _selectors_of(request), is_admin), request.get("count") or 1


def _selectors_of(owner: Object) -> tuple[str, ...]:
    return tuple(item.get("cel", {}).get("expression", "") for item in owner.get("selectors") or ())


def _is_available(owner: Object, node: Node) -> bool:
    """Return whether a node can use a slice, a device or an allocation."""
    if selector := owner.get("nodeSelector"):
        try:
            return NodeSelectorMatcher(selector).matches(name_of(node), labels_of(node))
        except LookupError:  # Earlier releases stored selectors without validating them.
            return False
    return bool(owner.get("allNodes")) or owner.get("nodeName") == name_of(node)
