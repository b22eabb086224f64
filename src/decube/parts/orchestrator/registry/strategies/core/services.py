"""Services. Their addresses and node ports are reserved elsewhere, when they are written."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.registry.strategies.base import keep
from decube.parts.orchestrator.registry.strategies.core.base import CoreRules
from decube.parts.orchestrator.registry.strategies.core.service_checks import (
    check_service,
    check_service_change,
    is_external,
)
from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import check_ip

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_AFFINITY_S: Final = 10800
_WITH_NODE_PORTS: Final = ("NodePort", "LoadBalancer")


class Services(CoreRules):
    """The rules of Services."""

    validate_name = staticmethod(formats.dns_label)

    def set_defaults(self, item: Object) -> None:
        """Set the defaults."""
        spec = item["spec"]
        kind = spec.setdefault("type", "ClusterIP")
        if spec.setdefault("sessionAffinity", "None") == "None":
            spec.pop("sessionAffinityConfig", None)
        elif spec["sessionAffinity"] == "ClientIP":
            client = spec.setdefault("sessionAffinityConfig", {}).setdefault("clientIP", {})
            client.setdefault("timeoutSeconds", _AFFINITY_S)
        for port in spec.get("ports", ()):
            port.setdefault("protocol", "TCP")
            port["targetPort"] = port["targetPort"] or port["port"]
        if is_external(spec):
            spec.setdefault("externalTrafficPolicy", "Cluster")
        if kind != "ExternalName":
            spec.setdefault("internalTrafficPolicy", "Cluster")
        if kind == "LoadBalancer":
            spec.setdefault("allocateLoadBalancerNodePorts", True)
            for ingress in item["status"]["loadBalancer"].get("ingress", ()):
                if ingress.get("ip"):
                    ingress.setdefault("ipMode", "VIP")

    def prepare_for_create(self, item: Object) -> None:
        """Begin without a load balancer, and choose the kinds of addresses."""
        item["status"] = {"loadBalancer": {}}
        _complete_addresses(item["spec"])

    def prepare_for_update(self, item: Object, before: Object) -> None:
        """Keep what was reserved, and remove what another type does not have."""
        keep(item, before, "status")
        now, old = item["spec"], before["spec"]
        _remove_unused(now, old)
        if "ExternalName" not in (now["type"], old["type"]):
            _keep_addresses(now, old)
        if now["type"] in _WITH_NODE_PORTS and old["type"] in _WITH_NODE_PORTS:
            _keep_node_ports(now, old)
            if now.get("externalTrafficPolicy") == "Local" and "healthCheckNodePort" in old:
                now.setdefault("healthCheckNodePort", old["healthCheckNodePort"])
        if now["type"] != "LoadBalancer":
            item["status"] = {"loadBalancer": {}}
        _complete_addresses(now)

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check a Service."""
        check_service(item, causes)

    def validate_status_update(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check the addresses of the load balancer."""
        ingresses = item["status"]["loadBalancer"].get("ingress", ())
        if ingresses and before["spec"]["type"] != "LoadBalancer":
            text = "may only be used when `spec.type` is 'LoadBalancer'"
            causes.forbidden("status.loadBalancer.ingress", text)
            return
        for number, ingress in enumerate(ingresses):
            if ingress.get("ip"):
                check_ip(ingress["ip"], f"status.loadBalancer.ingress[{number}].ip", causes)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that addresses stay."""
        check_service_change(item["spec"], before["spec"], causes)


def _complete_addresses(spec: Object) -> None:
    """Fill the list of addresses, and choose their kinds: IPv4, unless the client wants others."""
    if spec.get("clusterIP"):
        spec.setdefault("clusterIPs", [spec["clusterIP"]])
    if spec["type"] == "ExternalName":
        return
    is_free = spec.get("clusterIP") == "None" and not spec.get("selector")
    policy = spec.setdefault("ipFamilyPolicy", "RequireDualStack" if is_free else "SingleStack")
    families = spec.setdefault("ipFamilies", ["IPv4"])
    if is_free and policy != "SingleStack" and len(families) == 1:
        spec["ipFamilies"] = [*families, "IPv6" if families == ["IPv4"] else "IPv4"]


def _keep_addresses(now: Object, old: Object) -> None:
    """Keep the addresses that a client left out, or changed in only one of two fields."""
    if "clusterIP" not in now and "clusterIPs" not in now:
        for name in ("clusterIP", "clusterIPs"):
            keep(now, old, name)
    elif "clusterIP" not in now and now["clusterIPs"] == old.get("clusterIPs"):
        keep(now, old, "clusterIP")
    elif now.get("clusterIP") != old.get("clusterIP") and (
        now.get("clusterIPs") in (None, old.get("clusterIPs"))
    ):
        now["clusterIPs"] = [now["clusterIP"]]
    for name in ("ipFamilyPolicy", "ipFamilies"):
        if name in old:
            now.setdefault(name, old[name])


def _keep_node_ports(now: Object, old: Object) -> None:
    ports = {port.get("name", ""): port.get("nodePort") for port in old.get("ports", ())}
    used = {port.get("nodePort") for port in now.get("ports", ())}
    for port in now.get("ports", ()):
        before = ports.get(port.get("name", ""))
        if "nodePort" not in port and before and before not in used:
            port["nodePort"] = before


def _remove_unused(now: Object, old: Object) -> None:
    """Remove fields of the old type that the client only repeats."""
    unused: list[str] = []
    if now["type"] == "ExternalName":
        unused += ("clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy")
        unused.append("internalTrafficPolicy")
    if now["type"] != "LoadBalancer":
        unused += ("allocateLoadBalancerNodePorts", "loadBalancerClass")
    if now["type"] != "LoadBalancer" or now.get("externalTrafficPolicy") != "Local":
        unused.append("healthCheckNodePort")
    if not is_external(now):
        unused.append("externalTrafficPolicy")
    for name in unused:
        if name in old and now.get(name) == old[name]:
            del now[name]
    if now["type"] not in _WITH_NODE_PORTS:
        before = [port.get("nodePort") for port in old.get("ports", ())]
        if [port.get("nodePort") for port in now.get("ports", ())] == before:
            for port in now.get("ports", ()):
                port.pop("nodePort", None)
