"""Warnings about Services, like `GetWarningsForService`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

from decube.kube.metadata import annotations_of
from decube.kube.networks import TOPOLOGY_HINTS_ANNOTATION, TOPOLOGY_MODE_ANNOTATION
from decube.kube.validation.warnings.fields import non_canonical_ipv6_warnings

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.api import Service, ServiceSpec

_ADDRESS_LISTS: Final[
    tuple[Literal["clusterIPs", "externalIPs", "loadBalancerSourceRanges"], ...]
] = ("clusterIPs", "externalIPs", "loadBalancerSourceRanges")


def service_warnings(service: Service) -> Iterator[str]:
    """Yield the warnings for a valid Service."""
    spec = service["spec"]
    if TOPOLOGY_HINTS_ANNOTATION in annotations_of(service):
        yield (
            f"annotation {TOPOLOGY_HINTS_ANNOTATION} is deprecated, please use "
            f"{TOPOLOGY_MODE_ANNOTATION} instead"
        )
    for name in _ADDRESS_LISTS:
        for index, address in enumerate(spec.get(name, ())):
            yield from non_canonical_ipv6_warnings(address, f"spec.{name}[{index}]")
    yield from non_canonical_ipv6_warnings(spec.get("loadBalancerIP", ""), "spec.loadBalancerIP")
    yield from _ignored_service_field_warnings(spec)
    if spec.get("trafficDistribution") == "PreferClose":
        yield 'spec.trafficDistribution: "PreferClose" is deprecated; use "PreferSameZone"'


def _ignored_service_field_warnings(spec: ServiceSpec) -> Iterator[str]:
    is_external_name = spec["type"] == "ExternalName"
    if spec.get("clusterIP") == "None":
        for name in ("loadBalancerIP", "externalIPs"):
            if name in spec:
                yield f"spec.{name} is ignored for headless services"
        if spec["sessionAffinity"] != "None":
            yield "spec.SessionAffinity is ignored for headless services"
    elif "externalIPs" in spec and is_external_name:
        yield 'spec.externalIPs is ignored when spec.type is "ExternalName"'
    elif "externalIPs" in spec:
        yield "spec.externalIPs is deprecated and may no longer be implemented in some clusters"
    if "externalName" in spec and not is_external_name:
        yield 'spec.externalName is ignored when spec.type is not "ExternalName"'
