"""The strategy of Services. The registry allocates cluster IPs and node ports on write."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.parts.orchestrator.model.api import Service
from decube.parts.orchestrator.model.metadata import Object
from decube.parts.orchestrator.registry.strategies.base import CoreStrategy, copy_field
from decube.parts.orchestrator.registry.strategies.core.service_checks import (
    _is_externally_accessible,
    _validate_service,
    _validate_service_update,
)
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import validate_ip

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import ServiceSpec
    from decube.parts.orchestrator.model.field_errors import FieldErrors

_AFFINITY_TIMEOUT_S: Final = 10800
_TYPES_WITH_NODE_PORTS: Final = ("NodePort", "LoadBalancer")


class ServiceStrategy(CoreStrategy[Service]):
    """The strategy of Services."""

    validate_name = staticmethod(formats.dns_label)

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
        if service_type == "LoadBalancer":
            spec.setdefault("allocateLoadBalancerNodePorts", True)
            for ingress in service["status"]["loadBalancer"].get("ingress", ()):
                if ingress.get("ip"):
                    ingress.setdefault("ipMode", "VIP")

    def prepare_for_create(self, service: Service) -> None:
        """Reset the status, and default `clusterIPs` and the IP families."""
        service["status"] = {"loadBalancer": {}}
        _default_ip_families(service["spec"])

    def prepare_for_update(self, service: Service, old: Service) -> None:
        """Keep the allocated IPs and node ports, and drop the fields of a previous `type`."""
        copy_field(service, old, "status")
        spec, old_spec = service["spec"], old["spec"]
        _drop_type_dependent_fields(spec, old_spec)
        if "ExternalName" not in (spec["type"], old_spec["type"]):
            _restore_cluster_ips(spec, old_spec)
        if spec["type"] in _TYPES_WITH_NODE_PORTS and old_spec["type"] in _TYPES_WITH_NODE_PORTS:
            _restore_node_ports(spec, old_spec)
            if spec.get("externalTrafficPolicy") == "Local" and "healthCheckNodePort" in old_spec:
                spec.setdefault("healthCheckNodePort", old_spec["healthCheckNodePort"])
        if spec["type"] != "LoadBalancer":
            service["status"] = {"loadBalancer": {}}
        _default_ip_families(spec)

    def validate(self, service: Service, errors: FieldErrors) -> None:
        """Validate the spec."""
        _validate_service(service, errors)

    def validate_status_update(self, service: Service, old: Service, errors: FieldErrors) -> None:
        """Validate `status.loadBalancer.ingress`."""
        ingresses = service["status"]["loadBalancer"].get("ingress", ())
        if ingresses and old["spec"]["type"] != "LoadBalancer":
            detail = "may only be used when `spec.type` is 'LoadBalancer'"
            errors.forbidden("status.loadBalancer.ingress", detail)
            return
        for index, ingress in enumerate(ingresses):
            if ingress.get("ip"):
                validate_ip(ingress["ip"], f"status.loadBalancer.ingress[{index}].ip", errors)

    def validate_transition(self, service: Service, old: Service, errors: FieldErrors) -> None:
        """Validate that the cluster IPs and `loadBalancerClass` are unchanged."""
        _validate_service_update(service["spec"], old["spec"], errors)


def _default_ip_families(spec: ServiceSpec) -> None:
    """Default `clusterIPs` from `clusterIP`, and `ipFamilies` and `ipFamilyPolicy` to IPv4."""
    if spec.get("clusterIP"):
        spec.setdefault("clusterIPs", [spec["clusterIP"]])
    if spec["type"] == "ExternalName":
        return
    is_headless_without_selector = spec.get("clusterIP") == "None" and not spec.get("selector")
    policy = spec.setdefault(
        "ipFamilyPolicy", "RequireDualStack" if is_headless_without_selector else "SingleStack"
    )
    families = spec.setdefault("ipFamilies", ["IPv4"])
    if is_headless_without_selector and policy != "SingleStack" and len(families) == 1:
        spec["ipFamilies"] = [*families, "IPv6" if families == ["IPv4"] else "IPv4"]


def _restore_cluster_ips(spec: ServiceSpec, old_spec: ServiceSpec) -> None:
    """Restore omitted cluster IPs, and keep `clusterIP` and `clusterIPs` consistent."""
    if "clusterIP" not in spec and "clusterIPs" not in spec:
        for name in ("clusterIP", "clusterIPs"):
            copy_field(spec, old_spec, name)
    elif "clusterIP" not in spec and spec["clusterIPs"] == old_spec.get("clusterIPs"):
        copy_field(spec, old_spec, "clusterIP")
    elif spec.get("clusterIP") != old_spec.get("clusterIP") and (
        spec.get("clusterIPs") in (None, old_spec.get("clusterIPs"))
    ):
        spec["clusterIPs"] = [spec["clusterIP"]]
    for name in ("ipFamilyPolicy", "ipFamilies"):
        if name in old_spec:
            spec.setdefault(name, old_spec[name])


def _restore_node_ports(spec: ServiceSpec, old_spec: ServiceSpec) -> None:
    ports = {port.get("name", ""): port.get("nodePort") for port in old_spec.get("ports", ())}
    used = {port.get("nodePort") for port in spec.get("ports", ())}
    for port in spec.get("ports", ()):
        old_port = ports.get(port.get("name", ""))
        if "nodePort" not in port and old_port and old_port not in used:
            port["nodePort"] = old_port


def _drop_type_dependent_fields(spec: ServiceSpec, old_spec: ServiceSpec) -> None:
    """Drop unchanged fields that the new `type` does not use, like `dropTypeDependentFields`."""
    unused: list[str] = []
    if spec["type"] == "ExternalName":
        unused += ("clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy")
        unused.append("internalTrafficPolicy")
    if spec["type"] != "LoadBalancer":
        unused += ("allocateLoadBalancerNodePorts", "loadBalancerClass")
    if spec["type"] != "LoadBalancer" or spec.get("externalTrafficPolicy") != "Local":
        unused.append("healthCheckNodePort")
    if not _is_externally_accessible(spec):
        unused.append("externalTrafficPolicy")
    for name in unused:
        if name in old_spec and spec.get(name) == old_spec.get(name):
            del cast(Object, spec)[name]
    if spec["type"] not in _TYPES_WITH_NODE_PORTS:
        old_ports = [port.get("nodePort") for port in old_spec.get("ports", ())]
        if [port.get("nodePort") for port in spec.get("ports", ())] == old_ports:
            for port in spec.get("ports", ()):
                port.pop("nodePort", None)
