"""Warnings about values that several kinds have: names, addresses, node labels and volumes."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING, Any, Final

from decube.kube.metadata import annotations_of, name_of
from decube.kube.nodes import BETA_NODE_LABELS
from decube.kube.quantities import parse_quantity
from decube.kube.validation import formats

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kube.api import NodeSelectorTerm, PersistentVolumeClaimSpec
    from decube.kube.metadata import AnyObject

DEPRECATED_NODE_LABELS: Final = {
    **{
        label: f'deprecated since {release}; use "{successor}" instead'
        for label, (release, successor) in BETA_NODE_LABELS.items()
    },
    "app.kubernetes.io/created-by": "deprecated since v1.9",
    "scheduler.alpha.kubernetes.io/preferAvoidPods": (
        "deprecated since v1.22; use Taints and Tolerations instead"
    ),
    "node-role.kubernetes.io/master": 'use "node-role.kubernetes.io/control-plane" instead',
}
"""The warning for each deprecated label of nodes."""
_REMOVED_VOLUME_SOURCES: Final = {
    "cephfs": "deprecated in v1.28, non-functional in v1.31+",
    "flocker": "deprecated in v1.22, non-functional in v1.25+",
    "gitRepo": "deprecated in v1.11, and disabled by default in v1.33+",
    "glusterfs": "deprecated in v1.25, non-functional in v1.26+",
    "photonPersistentDisk": "deprecated in v1.11, non-functional in v1.16+",
    "quobyte": "deprecated in v1.22, non-functional in v1.25+",
    "rbd": "deprecated in v1.28, non-functional in v1.31+",
    "scaleIO": "deprecated in v1.16, non-functional in v1.22+",
    "storageos": "deprecated in v1.22, non-functional in v1.25+",
}
_BYTE_RESOURCES: Final = ("memory", "ephemeral-storage", "storage")


def non_dns_label_name_warnings(
    obj: AnyObject, usage: str = "Pod names and hostnames"
) -> Iterator[str]:
    """Warn about a name that becomes part of a hostname, but is not a DNS label."""
    if problem := formats.dns_label_error(name_of(obj)):
        yield (
            f"metadata.name: this is used in {usage}, which can result in surprising behavior; "
            f"a DNS label is recommended: [{problem}]"
        )


def deprecated_annotation_warnings(obj: AnyObject, deprecated: Mapping[str, str]) -> Iterator[str]:
    """Yield the message of each of the `deprecated` annotations that an object has."""
    annotations = annotations_of(obj)
    for key, message in deprecated.items():
        if key in annotations:
            yield f"metadata.annotations[{key}]: {message}"


def non_canonical_ipv6_warnings(address: str, path: str) -> Iterator[str]:
    """Warn about an IPv6 address or CIDR that is not canonical, like `GetWarningsForIP`."""
    if ":" not in address:
        return
    is_cidr = "/" in address
    try:
        canonical = str(
            ipaddress.IPv6Interface(address) if is_cidr else ipaddress.ip_address(address)
        )
    except ValueError:
        return
    if canonical != address:
        noun = "CIDR value" if is_cidr else "address"
        yield (
            f'{path}: IPv6 {noun} "{address}" should be in RFC 5952 canonical format '
            f'("{canonical}")'
        )


def deprecated_node_label_warnings(key: str, path: str) -> Iterator[str]:
    """Warn about a field whose value is a deprecated node label."""
    if key in DEPRECATED_NODE_LABELS:
        yield f"{path}: {key} is {DEPRECATED_NODE_LABELS[key]}"


def node_selector_term_warnings(term: NodeSelectorTerm, path: str) -> Iterator[str]:
    """Warn about deprecated labels and invalid values, like `GetWarningsForNodeSelectorTerm`."""
    for index, requirement in enumerate(term.get("matchExpressions", ())):
        field_path = f"{path}.matchExpressions[{index}]"
        yield from deprecated_node_label_warnings(requirement["key"], f"{field_path}.key")
        for position, value in enumerate(requirement.get("values", ())):
            if problem := formats.label_value(value):
                yield f"{field_path}.values[{position}]: {value} is invalid, {problem}"


def fractional_byte_warnings(quantities: Mapping[str, str], path: str) -> Iterator[str]:
    """Warn about a quantity of bytes that is not an integer, such as `100m` instead of `100M`."""
    for name in _BYTE_RESOURCES:
        if name in quantities and parse_quantity(quantities[name]).milli_value % 1000:
            yield (
                f'{path}[{name}]: fractional byte value "{quantities[name]}" is invalid, '
                "must be an integer"
            )


def fractional_pvc_size_warnings(spec: PersistentVolumeClaimSpec, path: str) -> Iterator[str]:
    """Warn about the sizes in a claim, like `GetWarningsForPersistentVolumeClaimSpec`."""
    resources = spec.get("resources", {})
    yield from fractional_byte_warnings(resources.get("requests", {}), f"{path}.resources.requests")
    yield from fractional_byte_warnings(resources.get("limits", {}), f"{path}.resources.limits")


def deprecated_volume_type_warnings(volume: Mapping[str, Any], path: str) -> Iterator[str]:
    """Warn about a type of volume that Kubernetes has removed."""
    for name in volume.keys() & _REMOVED_VOLUME_SOURCES.keys():
        reported_name = "storageOS" if name == "storageos" else name
        yield f"{path}.{reported_name}: {_REMOVED_VOLUME_SOURCES[name]}"
