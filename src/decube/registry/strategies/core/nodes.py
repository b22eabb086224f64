"""The strategy of Nodes, and the taint that a new node gets until it is ready."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

from decube.kube.api import Node
from decube.kube.taints import TAINT_NOT_READY
from decube.kube.validation import formats
from decube.kube.validation.resources import round_up_quantities_to_milli, validate_quantity
from decube.kube.validation.scheduling import TAINT_EFFECTS
from decube.kube.validation.values import (
    enumerate_with_duplicate_flag,
    validate_cidr,
    validate_enum,
    validate_one_per_ip_family,
    validate_string_format,
)
from decube.kube.validation.warnings.fields import non_canonical_ipv6_warnings
from decube.registry.strategies.base import CoreV1BaseStrategy

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.api import NodeStatus, Taint
    from decube.kube.field_errors import FieldErrorList
    from decube.kube.metadata import Object

_RESOURCE_FIELDS: Final[tuple[Literal["capacity", "allocatable"], ...]] = (
    "capacity",
    "allocatable",
)
_IMMUTABLE_POD_CIDR: Final = 'node updates may not change podCIDR except from "" to valid'


class NodeStrategy(CoreV1BaseStrategy[Node]):
    """The strategy of Nodes."""

    def set_defaults(self, node: Node) -> None:
        """Default `allocatable`, and `podCIDR` and `podCIDRs` from each other; `podCIDR` wins."""
        status, spec = node["status"], node["spec"]
        if "capacity" in status:
            status.setdefault("allocatable", dict(status["capacity"]))
        for name in _RESOURCE_FIELDS:
            round_up_quantities_to_milli(status.get(name))
        if not _pod_cidr_matches_pod_cidrs(node):
            spec["podCIDRs"] = [spec["podCIDR"]]
        elif spec.get("podCIDRs"):
            spec["podCIDR"] = spec["podCIDRs"][0]

    def prepare_for_create(self, node: Node) -> None:
        """Keep the status that a new Node registers with, instead of resetting it."""

    def prepare_for_update(self, node: Node, old: Node) -> None:
        """Keep the status, and stored `podCIDRs` that contradict `podCIDR` (older releases)."""
        super().prepare_for_update(node, old)
        spec, old_spec = node["spec"], old["spec"]
        if not _pod_cidr_matches_pod_cidrs(old) and spec.get("podCIDR") == old_spec["podCIDR"]:
            spec["podCIDRs"] = old_spec.get("podCIDRs") or spec["podCIDRs"]

    def validate(self, node: Node, errors: FieldErrorList) -> None:
        """Validate the taints and resource quantities."""
        # Kubernetes reports taints under this wrong path.
        _validate_taints(node["spec"].get("taints", []), "metadata.taints", errors)
        _validate_node_resources(node["status"], errors)

    def validate_create(self, node: Node, errors: FieldErrorList) -> None:
        """Validate a new Node, including `spec.podCIDRs`."""
        self.validate(node, errors)
        _validate_pod_cidrs(node, errors)

    def validate_against_old_object(self, node: Node, old: Node, errors: FieldErrorList) -> None:
        """Validate that `podCIDRs` and `providerID` are unchanged once they are set."""
        spec, old_spec = node["spec"], old["spec"]
        # Stored ones cannot be corrected, and earlier releases accepted two of one IP family.
        if spec.get("podCIDRs") != old_spec.get("podCIDRs"):
            _validate_pod_cidrs(node, errors)
            if old_spec.get("podCIDRs"):
                errors.forbidden("spec.podCIDRs", _IMMUTABLE_POD_CIDR)
        provider = old_spec.get("providerID")
        if provider and spec.get("providerID") != provider:
            change = "modified" if spec.get("providerID") else "cleared"
            errors.invalid("spec.providerID", None, f"field cannot be {change} once set")

    def validate_status_update(self, node: Node, _old: Node, errors: FieldErrorList) -> None:
        """Validate a Node's resource quantities, and that its addresses are unique."""
        _validate_node_resources(node["status"], errors)
        addresses = node["status"].get("addresses", [])
        pairs = ((address["type"], address["address"]) for address in addresses)
        for index, _, is_repeated in enumerate_with_duplicate_flag(pairs):
            if is_repeated:
                errors.duplicate(f"status.addresses[{index}]", addresses[index])

    def warnings(self, node: Node) -> Iterator[str]:
        """Warn about ignored Node fields, and about pod CIDRs that are not in canonical form."""
        spec = node["spec"]
        if "configSource" in spec:
            yield "spec.configSource: the feature is removed"
        if "externalID" in spec:
            yield "spec.externalID: this field is deprecated, and is unused by Kubernetes"
        for index, cidr in enumerate(spec.get("podCIDRs", ())):
            yield from non_canonical_ipv6_warnings(cidr, f"spec.podCIDRs[{index}]")


def _pod_cidr_matches_pod_cidrs(node: Node) -> bool:
    """Return whether `podCIDR`, if it is set, is the first of `podCIDRs`."""
    cidr = node["spec"].get("podCIDR")
    return not cidr or node["spec"].get("podCIDRs", [])[:1] == [cidr]


def _validate_pod_cidrs(node: Node, errors: FieldErrorList) -> None:
    cidrs = node["spec"].get("podCIDRs", ())
    for index, cidr in enumerate(cidrs):
        validate_cidr(cidr, f"spec.podCIDRs[{index}]", errors)
    validate_one_per_ip_family(cidrs, "CIDR", "spec.podCIDRs", errors)


def _validate_node_resources(status: NodeStatus, errors: FieldErrorList) -> None:
    for field in _RESOURCE_FIELDS:
        for name, quantity in status.get(field, {}).items():
            validate_quantity(name, quantity, f"status.{field}.{name}", errors)


def _validate_taints(taints: list[Taint], path: str, errors: FieldErrorList) -> None:
    """Validate the taints of a node, and that they are unique by key and effect."""
    seen: set[tuple[str, str]] = set()
    for index, taint in enumerate(taints):
        field_path = f"{path}[{index}]"
        validate_string_format(
            taint["key"], formats.qualified_name_error, f"{field_path}.key", errors
        )
        validate_string_format(
            taint.get("value", ""), formats.label_value, f"{field_path}.value", errors
        )
        validate_enum(taint["effect"], TAINT_EFFECTS, f"{field_path}.effect", errors)
        pair = taint["key"], taint["effect"]
        if pair in seen:
            errors.duplicate(field_path, taint, "taints must be unique by key and effect pair")
        seen.add(pair)


def with_not_ready_taint(sent: Object) -> Object:
    """Add the `not-ready` taint to the JSON of a new Node, like `TaintNodesByCondition`."""
    spec = sent.get("spec") or {}
    taints = spec.get("taints") or [] if isinstance(spec, dict) else None
    if not isinstance(taints, list) or _is_node_ready(sent.get("status")):
        return sent  # Decoding rejects taints that are not a list.
    not_ready = {"key": TAINT_NOT_READY, "effect": "NoSchedule"}
    if any(isinstance(taint, dict) and not_ready.items() <= taint.items() for taint in taints):
        return sent
    return {**sent, "spec": {**spec, "taints": [*taints, not_ready]}}


def _is_node_ready(status: object) -> bool:
    """Return whether the status of a new Node has the condition `Ready=True`."""
    conditions = status.get("conditions") if isinstance(status, dict) else None
    ready = {"type": "Ready", "status": "True"}
    return isinstance(conditions, list) and any(
        isinstance(condition, dict) and ready.items() <= condition.items()
        for condition in conditions
    )
