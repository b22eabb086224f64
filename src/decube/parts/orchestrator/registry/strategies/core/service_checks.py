"""Checks of Services."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.protocols import PROTOCOLS
from decube.parts.orchestrator.registry.strategies.core.endpoints import check_endpoint_ip
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.duplicates import with_repeats
from decube.parts.orchestrator.validation.metadata import check_labels
from decube.parts.orchestrator.validation.values import (
    check_choice,
    check_cidr,
    check_form,
    check_ip,
    check_port,
    check_port_reference,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_TYPES: Final = frozenset({"ClusterIP", "NodePort", "LoadBalancer", "ExternalName"})
_AFFINITIES: Final = frozenset({"ClientIP", "None"})
_AFFINITY_MAX_S: Final = 86400
_POLICIES: Final = frozenset({"Cluster", "Local"})
_FAMILIES: Final = frozenset({"IPv4", "IPv6"})
_FAMILY_POLICIES: Final = frozenset({"SingleStack", "PreferDualStack", "RequireDualStack"})
_DISTRIBUTIONS: Final = ("PreferClose", "PreferSameZone", "PreferSameNode")
_OF_LOAD_BALANCERS: Final = {
    "loadBalancerSourceRanges": "LoadBalancerSourceRanges",
    "allocateLoadBalancerNodePorts": "allocateLoadBalancerNodePorts",
    "loadBalancerClass": "loadBalancerClass",
}


def is_external(spec: Object) -> bool:
    """Return whether clients outside of the cluster can reach a Service."""
    has_addresses = spec["type"] == "ClusterIP" and bool(spec.get("externalIPs"))
    return has_addresses or spec["type"] in ("NodePort", "LoadBalancer")


def check_service(item: Object, causes: FieldErrors) -> None:
    """Check a Service that has its defaults."""
    spec, before = item["spec"], len(causes)
    if spec["type"] != "ExternalName":
        _check_addresses(spec, causes)
        if len(causes) > before:
            # No address can be reserved, which Kubernetes finds out first.
            return
    is_headless = spec.get("clusterIPs") == ["None"]
    if not spec.get("ports") and not is_headless and spec["type"] != "ExternalName":
        causes.required("spec.ports")
    if is_headless and spec["type"] in ("LoadBalancer", "NodePort"):
        text = f"may not be set to 'None' for {spec['type']} services"
        causes.invalid("spec.clusterIPs[0]", "None", text)
    if spec["type"] == "ExternalName":
        _check_external_name(spec, causes)
    _check_ports(spec, causes)
    check_labels(spec.get("selector"), "spec.selector", causes)
    _check_affinity(spec, causes)
    for number, address in enumerate(spec.get("externalIPs", ())):
        before = len(causes)
        check_ip(address, f"spec.externalIPs[{number}]", causes)
        if len(causes) == before:
            check_endpoint_ip(address, f"spec.externalIPs[{number}]", causes)
    check_choice(spec["type"], _TYPES, "spec.type", causes)
    _check_load_balancer(spec, causes)
    _check_traffic(spec, causes)


def _check_external_name(spec: Object, causes: FieldErrors) -> None:
    for name in ("clusterIPs", "ipFamilies", "ipFamilyPolicy"):
        if spec.get(name):
            causes.forbidden(f"spec.{name}", "may not be set for ExternalName services")
    if name := spec.get("externalName", "").removesuffix("."):
        check_form(name, formats.subdomain, "spec.externalName", causes)
    else:
        causes.required("spec.externalName")


def _check_addresses(spec: Object, causes: FieldErrors) -> None:
    """Check the addresses inside of the cluster, and their kinds."""
    before = len(causes)
    addresses, first = spec.get("clusterIPs", []), spec.get("clusterIP", "")
    if first and addresses[:1] != [first]:
        causes.invalid("spec.clusterIPs", addresses, "first value must match `clusterIP`")
    elif addresses and not first:
        text = "must be empty when `clusterIP` is not specified"
        causes.invalid("spec.clusterIPs", addresses, text)
    families = spec.get("ipFamilies", [])
    for number, family, is_repeated in with_repeats(families):
        if family not in _FAMILIES:
            causes.unsupported(f"spec.ipFamilies[{number}]", family, _FAMILIES)
        if is_repeated:
            causes.duplicate(f"spec.ipFamilies[{number}]", family)
    if spec.get("ipFamilyPolicy", "SingleStack") not in _FAMILY_POLICIES:
        causes.unsupported("spec.ipFamilyPolicy", spec["ipFamilyPolicy"], _FAMILY_POLICIES)
    if addresses != ["None"]:
        for number, address in enumerate(addresses):
            check_ip(address, f"spec.clusterIPs[{number}]", causes)
    if len(causes) == before and (addresses != ["None"] or spec.get("selector")):
        _check_families(spec, causes)


def _check_families(spec: Object, causes: FieldErrors) -> None:
    """Check that a Service does not need other addresses than those of IPv4."""
    if spec["ipFamilyPolicy"] == "RequireDualStack":
        text = "this cluster is not configured for dual-stack services"
        causes.invalid("spec.ipFamilyPolicy", spec["ipFamilyPolicy"], text)
    for number, family in enumerate(spec["ipFamilies"]):
        if family == "IPv6":
            field = f"spec.ipFamilies[{number}]"
            causes.invalid(field, family, "not configured on this cluster")


def _check_ports(spec: Object, causes: FieldErrors) -> None:
    ports = spec.get("ports", [])
    names: set[str] = set()
    numbers: set[tuple[str, int]] = set()
    node_ports: set[tuple[str, int]] = set()
    for number, port in enumerate(ports):
        field = f"spec.ports[{number}]"
        _check_port(port, field, names, causes)
        if not port.get("name") and len(ports) > 1:
            causes.required(f"{field}.name")
        if (port["protocol"], port["port"]) in numbers:
            causes.duplicate(field, {"Protocol": port["protocol"], "Port": port["port"]})
        numbers.add((port["protocol"], port["port"]))
        if "nodePort" not in port:
            continue
        if spec["type"] == "ClusterIP":
            text = "may not be used when `type` is 'ClusterIP'"
            causes.forbidden(f"{field}.nodePort", text)
        if (port["protocol"], port["nodePort"]) in node_ports:
            causes.duplicate(f"{field}.nodePort", port["nodePort"])
        node_ports.add((port["protocol"], port["nodePort"]))


def _check_port(port: Object, at: str, names: set[str], causes: FieldErrors) -> None:
    if name := port.get("name"):
        check_form(name, formats.dns_label, f"{at}.name", causes)
        if name in names:
            causes.duplicate(f"{at}.name", name)
        names.add(name)
    check_port(port["port"], f"{at}.port", causes)
    check_choice(port["protocol"], PROTOCOLS, f"{at}.protocol", causes)
    check_port_reference(port["targetPort"], f"{at}.targetPort", causes)
    if "appProtocol" in port:
        check_form(port["appProtocol"], formats.qualified_name, f"{at}.appProtocol", causes)


def _check_affinity(spec: Object, causes: FieldErrors) -> None:
    check_choice(spec["sessionAffinity"], _AFFINITIES, "spec.sessionAffinity", causes)
    if spec["sessionAffinity"] == "ClientIP":
        duration_s = spec["sessionAffinityConfig"]["clientIP"]["timeoutSeconds"]
        if not 0 < duration_s <= _AFFINITY_MAX_S:
            text = f"must be greater than 0 and less than {_AFFINITY_MAX_S}"
            field = "spec.sessionAffinityConfig.clientIP.timeoutSeconds"
            causes.invalid(field, duration_s, text)


def _check_load_balancer(spec: Object, causes: FieldErrors) -> None:
    for name, title in _OF_LOAD_BALANCERS.items():
        if name in spec and spec["type"] != "LoadBalancer":
            causes.forbidden(f"spec.{title}", "may only be used when `type` is 'LoadBalancer'")
    for number, text in enumerate(spec.get("loadBalancerSourceRanges", ())):
        check_cidr(text.strip(), f"spec.LoadBalancerSourceRanges[{number}]", causes)
    if spec["type"] == "LoadBalancer" and "loadBalancerClass" in spec:
        name = spec["loadBalancerClass"]
        check_form(name, formats.qualified_name, "spec.loadBalancerClass", causes)


def _check_traffic(spec: Object, causes: FieldErrors) -> None:
    """Check which endpoints get traffic."""
    policy, field = spec.get("externalTrafficPolicy"), "spec.externalTrafficPolicy"
    if policy and not is_external(spec):
        causes.invalid(field, policy, "may only be set for externally-accessible services")
    elif policy and policy not in _POLICIES:
        causes.unsupported(field, policy, _POLICIES)
    needs_health = spec["type"] == "LoadBalancer" and policy == "Local"
    if "healthCheckNodePort" in spec and not needs_health:
        text = (
            "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'"
        )
        causes.invalid("spec.healthCheckNodePort", spec["healthCheckNodePort"], text)
    policy = spec.get("internalTrafficPolicy", "Cluster")
    if policy not in _POLICIES:
        causes.unsupported("spec.internalTrafficPolicy", policy, _POLICIES)
    distribution = spec.get("trafficDistribution", _DISTRIBUTIONS[0])
    if distribution not in _DISTRIBUTIONS:
        causes.unsupported("spec.trafficDistribution", distribution, _DISTRIBUTIONS)


def check_service_change(now: Object, old: Object, causes: FieldErrors) -> None:
    """Check that a Service keeps its address, and the class of its load balancer."""
    if now["type"] == old["type"] == "LoadBalancer":
        value = now.get("loadBalancerClass")
        if value != old.get("loadBalancerClass"):
            causes.invalid("spec.loadBalancerClass", value, "may not change once set")
    if "ExternalName" in (now["type"], old["type"]):
        return
    addresses, before = now.get("clusterIPs", []), old.get("clusterIPs", [])
    for number, (address, old_address) in enumerate(zip(addresses, before, strict=False)):
        if address != old_address:
            causes.invalid(f"spec.clusterIPs[{number}]", addresses, "may not change once set")
