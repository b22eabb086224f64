"""Checks that an add-on fits beside what a cluster has already, before anything is changed."""

from typing import TYPE_CHECKING, Final

from decube.cli.addons.catalogue import ADDON_LABEL, Addon
from decube.cli.orchestrator.apply import get_or_none
from decube.kit.errors import Conflict
from decube.model.virtual_addresses import POOL_CONDITION

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

_DEFAULT_CLASS_ANNOTATION: Final = "ingressclass.kubernetes.io/is-default-class"


async def require_no_conflicts(api: "KubernetesClient", addon: Addon) -> None:
    """Reject objects of others that have the add-on's names or ports. Raises `Conflict`."""
    for manifest in addon.manifests:
        current = await get_or_none(api, manifest.path)
        if current is not None and not addon.owns(current):
            raise Conflict(
                f"{manifest.reference} exists, and does not have the label "
                f"{ADDON_LABEL}={addon.name}",
                hint="keep using that installation, or remove it first; nothing was changed",
            )
    for manifest in addon.of_kind("Service"):
        services, _ = await api.list(manifest.kind.resource, {})
        for other in services:
            shared = _node_ports(manifest.obj) & _node_ports(other)
            if shared and not addon.owns(other):
                raise Conflict(
                    "the Service {namespace}/{name}".format_map(other["metadata"])
                    + f" has port {min(shared)} of the nodes already",
                    hint="give it another port, or the type ClusterIP and an Ingress",
                )


async def keep_default_class(api: "KubernetesClient", addon: Addon) -> str:
    """Leave the default to an existing default IngressClass. Return its name, or ""."""
    for manifest in addon.of_kind("IngressClass"):
        classes, _ = await api.list(manifest.kind.resource, {})
        for other in classes:
            annotations = other["metadata"].get("annotations") or {}
            if annotations.get(_DEFAULT_CLASS_ANNOTATION) == "true" and not addon.owns(other):
                del manifest.obj["metadata"]["annotations"][_DEFAULT_CLASS_ANNOTATION]
                return str(other["metadata"]["name"])
    return ""


def _node_ports(service: "Object") -> set[int]:
    """Return the TCP ports that a Service of the type LoadBalancer takes on every node."""
    spec = service["spec"]
    if spec.get("type") != "LoadBalancer" or spec.get("loadBalancerClass"):
        return set()
    conditions = service.get("status", {}).get("conditions") or ()
    if any(condition["type"] == POOL_CONDITION for condition in conditions):
        return set()
    return {port["port"] for port in spec.get("ports", ()) if port.get("protocol", "TCP") == "TCP"}
