"""Checks that an add-on fits beside what a cluster has already, before anything is changed."""

from typing import TYPE_CHECKING, Final

from decube.cli.addons.catalogue import Addon
from decube.cli.orchestrator.apply import get_or_none
from decube.cli.terminal.errors import report
from decube.client.kubernetes.resource import Resource
from decube.kit.errors import Conflict
from decube.model.addons.names import ADDON_LABEL
from decube.model.virtual_addresses import POOL_CONDITION
lazy from decube.kube.addons.manifests import addon_of, image_of, is_older_image, pinned_images
lazy from decube.kube.addons.upgrade import is_older_definition, serves_gateways

if TYPE_CHECKING:
    from decube.cli.kubernetes.manifests import Manifest
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

_DEFAULT_CLASS_ANNOTATION: Final = "ingressclass.kubernetes.io/is-default-class"


async def require_no_conflicts(api: KubernetesClient, addon: Addon) -> None:
    """Reject objects of others that have the add-on's names or ports. Raises `Conflict`."""
    for manifest in addon.manifests:
        current = await get_or_none(api, manifest.path)
        if current is not None and not addon.owns(current) and manifest.kind.name != "Namespace":
            raise Conflict(
                f"{manifest.reference} exists, and does not have the label "
                f"{ADDON_LABEL}={addon_of(manifest.obj)}",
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


async def require_gateway_api(
    api: KubernetesClient, gateway: Addon, traefik: Manifest, installed: Object | None
) -> None:
    """Reject a new Traefik for Gateways if a CRD is too old for it. Raises `Conflict`.

    It would be ready, and serve no HTTPRoute.
    """
    image, pinned = image_of(traefik.obj), pinned_images("ingress")[traefik.name]
    is_running = installed and image_of(installed) == image and serves_gateways(installed)
    is_earlier = is_older_image(image, pinned, in_any_registry=True)
    if is_running or is_earlier or not serves_gateways(traefik.obj):
        return
    for definition in gateway.of_kind("CustomResourceDefinition"):
        current = await get_or_none(api, definition.path)
        if current is None or is_older_definition(current, definition.obj):
            raise Conflict(
                f"the new Traefik needs a newer version of {definition.name}",
                hint="`decube addons enable gateway` installs the standard CRDs; apply "
                "experimental ones yourself, or keep your Traefik with --image",
            )


async def find_removable(api: KubernetesClient, addon: Addon) -> list[tuple[Manifest, Object]]:
    """Return the objects of an add-on whose deletion takes nothing of the user's with it.

    Raises `Conflict` if databases exist, or HelmCharts, whose controller in the server would go on.
    """
    removable = []
    for manifest in reversed(addon.own_manifests):
        current = await get_or_none(api, manifest.path)
        if current is None or not addon.owns(current) or manifest.kind.name == "Namespace":
            continue
        if manifest.kind.name == "CustomResourceDefinition" and await _has_objects(api, current):
            if addon.name == "charts":
                raise Conflict(
                    f"there are still {manifest.name}",
                    hint="delete them first; `decube manual charts#deletion` says how to keep "
                    "their releases",
                )
            if manifest.name == "clusters.postgresql.cnpg.io":
                raise Conflict(
                    "databases still need this operator to fail over",
                    hint=f"`decube get {manifest.name} -A` lists them",
                )
            report(f"{manifest.reference} stays, because it has objects")
            continue
        removable.append((manifest, current))
    return removable


async def _has_objects(api: KubernetesClient, definition: Object) -> bool:
    """Return whether a CRD has objects other than those of add-ons."""
    spec = definition["spec"]
    version = next(version["name"] for version in spec["versions"] if version["storage"])
    path = Resource(f"{spec['group']}/{version}", spec["names"]["plural"]).path("", "")
    listed = await api.call("GET", f"{path}?limit=1&labelSelector=%21{ADDON_LABEL}")
    return bool(listed["items"] or listed["metadata"].get("continue"))


async def keep_default_class(api: KubernetesClient, addon: Addon) -> str:
    """Leave the default to an existing default IngressClass. Return its name, or ""."""
    for manifest in addon.of_kind("IngressClass"):
        classes, _ = await api.list(manifest.kind.resource, {})
        for other in classes:
            annotations = other["metadata"].get("annotations") or {}
            if annotations.get(_DEFAULT_CLASS_ANNOTATION) == "true" and not addon.owns(other):
                del manifest.obj["metadata"]["annotations"][_DEFAULT_CLASS_ANNOTATION]
                return str(other["metadata"]["name"])
    return ""


def _node_ports(service: Object) -> set[int]:
    """Return the TCP ports that a Service of the type LoadBalancer takes on every node."""
    spec = service["spec"]
    if spec.get("type") != "LoadBalancer" or spec.get("loadBalancerClass"):
        return set()
    conditions = service.get("status", {}).get("conditions") or ()
    if any(condition["type"] == POOL_CONDITION for condition in conditions):
        return set()
    return {port["port"] for port in spec.get("ports", ()) if port.get("protocol", "TCP") == "TCP"}
