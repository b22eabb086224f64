"""The strategy of Services. The registry allocates cluster IPs and node ports on write."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.kit.net.ip_families import ip_family_of
from decube.kube.api import Service
from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.metadata import annotations_of
from decube.kube.networks import (
    SOURCE_RANGES_ANNOTATION,
    TOPOLOGY_HINTS_ANNOTATION,
    TOPOLOGY_MODE_ANNOTATION,
    allocates_node_ports,
    needs_health_check_node_port,
)
from decube.kube.protocols import PROTOCOLS
from decube.kube.validation import formats
from decube.kube.validation.load_balancers import validate_load_balancer_ingress
from decube.kube.validation.metadata import validate_labels
from decube.kube.validation.values import (
    validate_cidr,
    validate_enum,
    validate_ip,
    validate_port,
    validate_port_number_or_name,
    validate_string_format,
)
from decube.kube.validation.warnings.services import service_warnings
from decube.registry.strategies.base import (
    CoreV1BaseStrategy,
    copy_missing_fields,
    copy_or_remove_field,
)
from decube.registry.strategies.core.endpoints import validate_endpoint_ip
from decube.registry.strategies.core.service_families import (
    default_and_validate_ip_families,
    validate_ip_families_update,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.api import ServicePort, ServiceSpec
    from decube.kube.metadata import Object
    from decube.model.cluster_networks import ClusterNetworks

_AFFINITY_TIMEOUT_S: Final = 10800
_TYPES_WITH_NODE_PORTS: Final = ("NodePort", "LoadBalancer")
_TYPES: Final = frozenset({"ClusterIP", "NodePort", "LoadBalancer", "ExternalName"})
_SESSION_AFFINITIES: Final = frozenset({"ClientIP", "None"})
_AFFINITY_TIMEOUT_S_MAX: Final = 86400
_TRAFFIC_POLICIES: Final = frozenset({"Cluster", "Local"})
_TRAFFIC_DISTRIBUTIONS: Final = ("PreferClose", "PreferSameZone", "PreferSameNode")
_LOAD_BALANCER_FIELDS: Final = {
    "loadBalancerSourceRanges": "LoadBalancerSourceRanges",
    "allocateLoadBalancerNodePorts": "allocateLoadBalancerNodePorts",
    "loadBalancerClass": "loadBalancerClass",
}


class ServiceStrategy(CoreV1BaseStrategy[Service]):
    """The strategy of Services."""

    validate_name = staticmethod(formats.dns_label_error)

    def set_defaults(self, service: Service) -> None:
        """Set the defaults of the spec and the load balancer status, like `SetDefaults_Service`."""
        spec = service["spec"]
        service_type = spec.setdefault("type", "ClusterIP")
        if spec.setdefault("sessionAffinity", "None") == "None":
            spec.pop("sessionAffinityConfig", None)
        elif spec["sessionAffinity"] == "ClientIP":
            client = spec.setdefault("sessionAffinityConfig", {}).setdefault("clientIP", {})
            client.setdefault("timeoutSeconds", _AFFINITY_TIMEOUT_S)
        for port in spec.get("ports", ()):
            port.setdefault("protocol", "TCP")
            port["targetPort"] = port["targetPort"] or port["port"]
        if _is_externally_accessible(spec):
            spec.setdefault("externalTrafficPolicy", "Cluster")
        if service_type != "ExternalName":
            spec.setdefault("internalTrafficPolicy", "Cluster")
        elif spec.get("internalTrafficPolicy") in _TRAFFIC_POLICIES:
            del spec["internalTrafficPolicy"]
        if service_type == "LoadBalancer":
            spec.setdefault("allocateLoadBalancerNodePorts", True)
            for ingress in service["status"]["loadBalancer"].get("ingress", ()):
                if ingress.get("ip"):
                    ingress.setdefault("ipMode", "VIP")

    def prepare_for_create(self, service: Service) -> None:
        """Reset the status, and default `clusterIPs`."""
        service["status"] = {"loadBalancer": {}}
        _default_cluster_ips_from_cluster_ip(service["spec"])

    def prepare_for_update(self, service: Service, old: Service) -> None:
        """Keep a Service's cluster IPs and node ports, and drop fields of its previous `type`."""
        copy_or_remove_field(service, old, "status")
        spec, old_spec = service["spec"], old["spec"]
        _drop_type_dependent_fields(spec, old_spec)
        if "ExternalName" not in (spec["type"], old_spec["type"]):
            _restore_omitted_cluster_ips(spec, old_spec)
        if allocates_node_ports(spec) and allocates_node_ports(old_spec):
            _restore_omitted_node_ports(spec, old_spec)
        if needs_health_check_node_port(spec):
            copy_missing_fields(spec, old_spec, "healthCheckNodePort")
        if spec["type"] != "LoadBalancer":
            service["status"] = {"loadBalancer": {}}
        _default_cluster_ips_from_cluster_ip(spec)

    def init_ip_families(
        self, service: Service, old: Service | None, networks: ClusterNetworks
    ) -> FieldErrorList:
        """Default and validate `ipFamilies`, and check that `clusterIPs` matches them."""
        errors, spec = FieldErrorList(), service["spec"]
        if spec["type"] != "ExternalName":
            default_and_validate_ip_families(
                spec, old["spec"] if old else {}, networks.families, errors
            )
        return errors

    def validate(self, service: Service, errors: FieldErrorList) -> None:
        """Validate a Service's spec."""
        _validate_service(service, errors)

    def validate_status_update(
        self, service: Service, old: Service, errors: FieldErrorList
    ) -> None:
        """Validate `status.loadBalancer.ingress`."""
        ingresses = service["status"]["loadBalancer"].get("ingress", ())
        if ingresses and old["spec"]["type"] != "LoadBalancer":
            detail = "may only be used when `spec.type` is 'LoadBalancer'"
            errors.forbidden("status.loadBalancer.ingress", detail)
            return
        for index, ingress in enumerate(ingresses):
            path = f"status.loadBalancer.ingress[{index}]"
            validate_load_balancer_ingress(ingress, path, errors)

    def validate_against_old_object(
        self, service: Service, old: Service, errors: FieldErrorList
    ) -> None:
        """Validate that the immutable fields are unchanged."""
        _validate_service_update(service["spec"], old["spec"], errors)

    def warnings(self, service: Service) -> Iterator[str]:
        """Warn about deprecated and ignored fields."""
        return service_warnings(service)


def _default_cluster_ips_from_cluster_ip(spec: ServiceSpec) -> None:
    if spec.get("clusterIP"):
        spec.setdefault("clusterIPs", [spec["clusterIP"]])


def _restore_omitted_cluster_ips(spec: ServiceSpec, old_spec: ServiceSpec) -> None:
    """Copy cluster IPs that an update omits from the old Service, and sync `clusterIPs`."""
    copy_missing_fields(spec, old_spec, "clusterIP", "clusterIPs")
    has_same_list = spec.get("clusterIPs") == old_spec.get("clusterIPs")
    addresses = old_spec.get("clusterIPs", ())
    # Earlier releases accepted several IPv4 addresses. Only the first is proxied.
    has_surplus = len(set(map(ip_family_of, addresses))) < len(addresses)
    if has_same_list and (has_surplus or spec.get("clusterIP") != old_spec.get("clusterIP")):
        spec["clusterIPs"] = [spec["clusterIP"]]


def _restore_omitted_node_ports(spec: ServiceSpec, old_spec: ServiceSpec) -> None:
    ports = {port.get("name", ""): port.get("nodePort") for port in old_spec.get("ports", ())}
    used = _node_ports(spec)
    for port in spec.get("ports", ()):
        old_port = ports.get(port.get("name", ""))
        if "nodePort" not in port and old_port and old_port not in used:
            port["nodePort"] = old_port


def _drop_type_dependent_fields(spec: ServiceSpec, old_spec: ServiceSpec) -> None:
    """Drop unchanged fields that the new `type` does not use, like `dropTypeDependentFields`."""
    unused: list[str] = []
    if spec["type"] == "ExternalName":
        unused += ("clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy")
    if spec["type"] != "LoadBalancer":
        unused += ("allocateLoadBalancerNodePorts", "loadBalancerClass")
    if not needs_health_check_node_port(spec):
        unused.append("healthCheckNodePort")
    if not _is_externally_accessible(spec):
        unused.append("externalTrafficPolicy")
    for name in unused:
        if name in old_spec and spec.get(name) == old_spec.get(name):
            del cast("Object", spec)[name]
    if spec["type"] not in _TYPES_WITH_NODE_PORTS and _node_ports(spec) <= _node_ports(old_spec):
        for port in spec.get("ports", ()):
            port.pop("nodePort", None)


def _node_ports(spec: ServiceSpec) -> set[int]:
    return {port["nodePort"] for port in spec.get("ports", ()) if "nodePort" in port}


def _is_externally_accessible(spec: ServiceSpec) -> bool:
    """Return whether a Service has node ports or external IPs, like `ExternallyAccessible`."""
    has_addresses = spec["type"] == "ClusterIP" and bool(spec.get("externalIPs"))
    return has_addresses or spec["type"] in ("NodePort", "LoadBalancer")


def _validate_service(service: Service, errors: FieldErrorList) -> None:
    """Validate a defaulted Service, like `ValidateService`."""
    _validate_topology_annotations(service, errors)
    spec = service["spec"]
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
    _validate_source_ranges_annotation(service, errors)
    _validate_load_balancer_fields(spec, errors)
    _validate_traffic_policies(spec, errors)


def _validate_topology_annotations(service: Service, errors: FieldErrorList) -> None:
    annotations = annotations_of(service)
    mode = annotations.get(TOPOLOGY_MODE_ANNOTATION)
    if mode is not None and annotations.get(TOPOLOGY_HINTS_ANNOTATION, mode) != mode:
        detail = f"must match annotations[{TOPOLOGY_HINTS_ANNOTATION}] when both are specified"
        errors.invalid(f"metadata.annotations[{TOPOLOGY_MODE_ANNOTATION}]", mode, detail)


def _validate_external_name(spec: ServiceSpec, errors: FieldErrorList) -> None:
    for name in ("clusterIPs", "ipFamilies", "ipFamilyPolicy"):
        if spec.get(name):
            errors.forbidden(f"spec.{name}", "may not be set for ExternalName services")
    if name := spec.get("externalName", "").removesuffix("."):
        validate_string_format(name, formats.subdomain, "spec.externalName", errors)
    else:
        errors.required("spec.externalName")


def _validate_ports(spec: ServiceSpec, errors: FieldErrorList) -> None:
    ports = spec.get("ports", [])
    names: set[str] = set()
    service_ports: set[tuple[str, int]] = set()
    node_ports: set[tuple[str, int]] = set()
    for index, port in enumerate(ports):
        path = f"spec.ports[{index}]"
        _validate_service_port(port, path, names, errors)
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


def _validate_service_port(
    port: ServicePort, path: str, names: set[str], errors: FieldErrorList
) -> None:
    if name := port.get("name"):
        validate_string_format(name, formats.dns_label_error, f"{path}.name", errors)
        if name in names:
            errors.duplicate(f"{path}.name", name)
        names.add(name)
    validate_port(port["port"], f"{path}.port", errors)
    validate_enum(port["protocol"], PROTOCOLS, f"{path}.protocol", errors)
    validate_port_number_or_name(port["targetPort"], f"{path}.targetPort", errors)
    if "appProtocol" in port:
        validate_string_format(
            port["appProtocol"], formats.qualified_name_error, f"{path}.appProtocol", errors
        )


def _validate_session_affinity(spec: ServiceSpec, errors: FieldErrorList) -> None:
    validate_enum(spec["sessionAffinity"], _SESSION_AFFINITIES, "spec.sessionAffinity", errors)
    if spec["sessionAffinity"] == "ClientIP":
        timeout_s = spec["sessionAffinityConfig"]["clientIP"]["timeoutSeconds"]
        if not 0 < timeout_s <= _AFFINITY_TIMEOUT_S_MAX:
            detail = f"must be greater than 0 and less than {_AFFINITY_TIMEOUT_S_MAX}"
            path = "spec.sessionAffinityConfig.clientIP.timeoutSeconds"
            errors.invalid(path, timeout_s, detail)


def _validate_source_ranges_annotation(service: Service, errors: FieldErrorList) -> None:
    spec, cidrs = service["spec"], annotations_of(service).get(SOURCE_RANGES_ANNOTATION)
    if cidrs is None or spec.get("loadBalancerSourceRanges"):
        return
    path = f"metadata.annotations[{SOURCE_RANGES_ANNOTATION}]"
    if spec["type"] != "LoadBalancer":
        errors.forbidden(path, "may only be used when `type` is 'LoadBalancer'")
    for cidr in cidrs.split(",") if cidrs.strip() else ():
        validate_cidr(cidr.strip(), path, errors)


def _validate_load_balancer_fields(spec: ServiceSpec, errors: FieldErrorList) -> None:
    for name, reported_name in _LOAD_BALANCER_FIELDS.items():
        if name in spec and spec["type"] != "LoadBalancer":
            errors.forbidden(
                f"spec.{reported_name}", "may only be used when `type` is 'LoadBalancer'"
            )
    for index, cidr in enumerate(spec.get("loadBalancerSourceRanges", ())):
        validate_cidr(cidr.strip(), f"spec.LoadBalancerSourceRanges[{index}]", errors)
    if spec["type"] == "LoadBalancer" and "loadBalancerClass" in spec:
        name = spec["loadBalancerClass"]
        validate_string_format(name, formats.qualified_name_error, "spec.loadBalancerClass", errors)


def _validate_traffic_policies(spec: ServiceSpec, errors: FieldErrorList) -> None:
    """Validate the traffic policies, `healthCheckNodePort` and `trafficDistribution`."""
    policy, path = spec.get("externalTrafficPolicy"), "spec.externalTrafficPolicy"
    if policy and not _is_externally_accessible(spec):
        errors.invalid(path, policy, "may only be set for externally-accessible services")
    elif policy and policy not in _TRAFFIC_POLICIES:
        errors.unsupported(path, policy, _TRAFFIC_POLICIES)
    if "healthCheckNodePort" in spec and not needs_health_check_node_port(spec):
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


def _validate_service_update(spec: ServiceSpec, old: ServiceSpec, errors: FieldErrorList) -> None:
    """Validate that cluster IPs, `loadBalancerClass` and `healthCheckNodePort` are unchanged."""
    port = old.get("healthCheckNodePort")
    if port and needs_health_check_node_port(spec) and spec.get("healthCheckNodePort") != port:
        errors.forbidden("spec.healthCheckNodePort", IMMUTABLE)
    if spec["type"] == old["type"] == "LoadBalancer":
        value = spec.get("loadBalancerClass")
        if value != old.get("loadBalancerClass"):
            errors.invalid("spec.loadBalancerClass", value, "may not change once set")
    if "ExternalName" not in (spec["type"], old["type"]):
        validate_ip_families_update(spec, old, errors)
