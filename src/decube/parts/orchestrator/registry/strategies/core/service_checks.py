"""Checks of Services."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.protocols import PROTOCOLS
from decube.parts.orchestrator.registry.strategies.core.endpoints import validate_endpoint_ip
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.metadata import validate_labels
from decube.parts.orchestrator.validation.values import (
    enumerate_duplicates,
    validate_cidr,
    validate_enum,
    validate_format,
    validate_ip,
    validate_port,
    validate_port_number_or_name,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import Service, ServicePort, ServiceSpec
    from decube.parts.orchestrator.model.field_errors import FieldErrors

_TYPES: Final = frozenset({"ClusterIP", "NodePort", "LoadBalancer", "ExternalName"})
_SESSION_AFFINITIES: Final = frozenset({"ClientIP", "None"})
_AFFINITY_TIMEOUT_S_MAX: Final = 86400
_TRAFFIC_POLICIES: Final = frozenset({"Cluster", "Local"})
_IP_FAMILIES: Final = frozenset({"IPv4", "IPv6"})
_IP_FAMILY_POLICIES: Final = frozenset({"SingleStack", "PreferDualStack", "RequireDualStack"})
_TRAFFIC_DISTRIBUTIONS: Final = ("PreferClose", "PreferSameZone", "PreferSameNode")
_LOAD_BALANCER_FIELDS: Final = {
    "loadBalancerSourceRanges": "LoadBalancerSourceRanges",
    "allocateLoadBalancerNodePorts": "allocateLoadBalancerNodePorts",
    "loadBalancerClass": "loadBalancerClass",
}


def _is_externally_accessible(spec: ServiceSpec) -> bool:
    """Return whether a Service has node ports or external IPs, like `ExternallyAccessible`."""
    has_addresses = spec["type"] == "ClusterIP" and bool(spec.get("externalIPs"))
    return has_addresses or spec["type"] in ("NodePort", "LoadBalancer")


def _validate_service(service: Service, errors: FieldErrors) -> None:
    """Validate a defaulted Service, like `ValidateService`."""
    spec, error_count = service["spec"], len(errors)
    if spec["type"] != "ExternalName":
        _validate_cluster_ips(spec, errors)
        if len(errors) > error_count:
            # Kubernetes fails to allocate the cluster IP before it validates the rest.
            return
    is_headless = spec.get("clusterIPs") == ["None"]
    if not spec.get("ports") and not is_headless and spec["type"] != "ExternalName":
        errors.required("spec.ports")
    if is_headless and spec["type"] in ("LoadBalancer", "NodePort"):
        detail = f"may not be set to 'None' for {spec['type']} services"
        errors.invalid("spec.clusterIPs[0]", "None", detail)
    if spec["type"] == "ExternalName":
        _validate_external_name(spec, errors)
    _validate_ports(spec, errors)
    validate_labels(spec.get("selector"), "spec.selector", errors)
    _validate_session_affinity(spec, errors)
    for index, address in enumerate(spec.get("externalIPs", ())):
        error_count = len(errors)
        validate_ip(address, f"spec.externalIPs[{index}]", errors)
        if len(errors) == error_count:
            validate_endpoint_ip(address, f"spec.externalIPs[{index}]", errors)
    validate_enum(spec["type"], _TYPES, "spec.type", errors)
    _validate_load_balancer(spec, errors)
    _validate_traffic_policies(spec, errors)


def _validate_external_name(spec: ServiceSpec, errors: FieldErrors) -> None:
    for name in ("clusterIPs", "ipFamilies", "ipFamilyPolicy"):
        if spec.get(name):
            errors.forbidden(f"spec.{name}", "may not be set for ExternalName services")
    if name := spec.get("externalName", "").removesuffix("."):
        validate_format(name, formats.subdomain, "spec.externalName", errors)
    else:
        errors.required("spec.externalName")


def _validate_cluster_ips(spec: ServiceSpec, errors: FieldErrors) -> None:
    """Validate `clusterIP`, `clusterIPs`, `ipFamilies` and `ipFamilyPolicy`."""
    error_count = len(errors)
    addresses, first = spec.get("clusterIPs", []), spec.get("clusterIP", "")
    if first and addresses[:1] != [first]:
        errors.invalid("spec.clusterIPs", addresses, "first value must match `clusterIP`")
    elif addresses and not first:
        detail = "must be empty when `clusterIP` is not specified"
        errors.invalid("spec.clusterIPs", addresses, detail)
    families = spec.get("ipFamilies", [])
    for index, family, is_repeated in enumerate_duplicates(families):
        if family not in _IP_FAMILIES:
            errors.unsupported(f"spec.ipFamilies[{index}]", family, _IP_FAMILIES)
        if is_repeated:
            errors.duplicate(f"spec.ipFamilies[{index}]", family)
    if spec.get("ipFamilyPolicy", "SingleStack") not in _IP_FAMILY_POLICIES:
        errors.unsupported("spec.ipFamilyPolicy", spec["ipFamilyPolicy"], _IP_FAMILY_POLICIES)
    if addresses != ["None"]:
        for index, address in enumerate(addresses):
            validate_ip(address, f"spec.clusterIPs[{index}]", errors)
    if len(errors) == error_count and (addresses != ["None"] or spec.get("selector")):
        _validate_ipv4_only(spec, errors)


def _validate_ipv4_only(spec: ServiceSpec, errors: FieldErrors) -> None:
    """Reject a Service that requires IPv6: the cluster's service network is IPv4."""
    if spec["ipFamilyPolicy"] == "RequireDualStack":
        detail = "this cluster is not configured for dual-stack services"
        errors.invalid("spec.ipFamilyPolicy", spec["ipFamilyPolicy"], detail)
    for index, family in enumerate(spec["ipFamilies"]):
        if family == "IPv6":
            path = f"spec.ipFamilies[{index}]"
            errors.invalid(path, family, "not configured on this cluster")


def _validate_ports(spec: ServiceSpec, errors: FieldErrors) -> None:
    ports = spec.get("ports", [])
    names: set[str] = set()
    service_ports: set[tuple[str, int]] = set()
    node_ports: set[tuple[str, int]] = set()
    for index, port in enumerate(ports):
        path = f"spec.ports[{index}]"
        _validate_port(port, path, names, errors)
        if not port.get("name") and len(ports) > 1:
            errors.required(f"{path}.name")
        if (port["protocol"], port["port"]) in service_ports:
            errors.duplicate(path, {"Protocol": port["protocol"], "Port": port["port"]})
        service_ports.add((port["protocol"], port["port"]))
        if "nodePort" not in port:
            continue
        if spec["type"] == "ClusterIP":
            detail = "may not be used when `type` is 'ClusterIP'"
            errors.forbidden(f"{path}.nodePort", detail)
        if (port["protocol"], port["nodePort"]) in node_ports:
            errors.duplicate(f"{path}.nodePort", port["nodePort"])
        node_ports.add((port["protocol"], port["nodePort"]))


def _validate_port(port: ServicePort, path: str, names: set[str], errors: FieldErrors) -> None:
    if name := port.get("name"):
        validate_format(name, formats.dns_label, f"{path}.name", errors)
        if name in names:
            errors.duplicate(f"{path}.name", name)
        names.add(name)
    validate_port(port["port"], f"{path}.port", errors)
    validate_enum(port["protocol"], PROTOCOLS, f"{path}.protocol", errors)
    validate_port_number_or_name(port["targetPort"], f"{path}.targetPort", errors)
    if "appProtocol" in port:
        validate_format(port["appProtocol"], formats.qualified_name, f"{path}.appProtocol", errors)


def _validate_session_affinity(spec: ServiceSpec, errors: FieldErrors) -> None:
    validate_enum(spec["sessionAffinity"], _SESSION_AFFINITIES, "spec.sessionAffinity", errors)
    if spec["sessionAffinity"] == "ClientIP":
        timeout_s = spec["sessionAffinityConfig"]["clientIP"]["timeoutSeconds"]
        if not 0 < timeout_s <= _AFFINITY_TIMEOUT_S_MAX:
            detail = f"must be greater than 0 and less than {_AFFINITY_TIMEOUT_S_MAX}"
            path = "spec.sessionAffinityConfig.clientIP.timeoutSeconds"
            errors.invalid(path, timeout_s, detail)


def _validate_load_balancer(spec: ServiceSpec, errors: FieldErrors) -> None:
    for name, reported_name in _LOAD_BALANCER_FIELDS.items():
        if name in spec and spec["type"] != "LoadBalancer":
            errors.forbidden(
                f"spec.{reported_name}", "may only be used when `type` is 'LoadBalancer'"
            )
    for index, cidr in enumerate(spec.get("loadBalancerSourceRanges", ())):
        validate_cidr(cidr.strip(), f"spec.LoadBalancerSourceRanges[{index}]", errors)
    if spec["type"] == "LoadBalancer" and "loadBalancerClass" in spec:
        name = spec["loadBalancerClass"]
        validate_format(name, formats.qualified_name, "spec.loadBalancerClass", errors)


def _validate_traffic_policies(spec: ServiceSpec, errors: FieldErrors) -> None:
    """Validate the traffic policies, `healthCheckNodePort` and `trafficDistribution`."""
    policy, path = spec.get("externalTrafficPolicy"), "spec.externalTrafficPolicy"
    if policy and not _is_externally_accessible(spec):
        errors.invalid(path, policy, "may only be set for externally-accessible services")
    elif policy and policy not in _TRAFFIC_POLICIES:
        errors.unsupported(path, policy, _TRAFFIC_POLICIES)
    needs_health_check = spec["type"] == "LoadBalancer" and policy == "Local"
    if "healthCheckNodePort" in spec and not needs_health_check:
        detail = (
            "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'"
        )
        errors.invalid("spec.healthCheckNodePort", spec["healthCheckNodePort"], detail)
    policy = spec.get("internalTrafficPolicy", "Cluster")
    if policy not in _TRAFFIC_POLICIES:
        errors.unsupported("spec.internalTrafficPolicy", policy, _TRAFFIC_POLICIES)
    distribution = spec.get("trafficDistribution", _TRAFFIC_DISTRIBUTIONS[0])
    if distribution not in _TRAFFIC_DISTRIBUTIONS:
        errors.unsupported("spec.trafficDistribution", distribution, _TRAFFIC_DISTRIBUTIONS)


def _validate_service_update(spec: ServiceSpec, old: ServiceSpec, errors: FieldErrors) -> None:
    """Validate that the cluster IPs and `loadBalancerClass` are unchanged."""
    if spec["type"] == old["type"] == "LoadBalancer":
        value = spec.get("loadBalancerClass")
        if value != old.get("loadBalancerClass"):
            errors.invalid("spec.loadBalancerClass", value, "may not change once set")
    if "ExternalName" in (spec["type"], old["type"]):
        return
    addresses, old_addresses = spec.get("clusterIPs", []), old.get("clusterIPs", [])
    for index, (address, old_address) in enumerate(zip(addresses, old_addresses, strict=False)):
        if address != old_address:
            errors.invalid(f"spec.clusterIPs[{index}]", addresses, "may not change once set")
