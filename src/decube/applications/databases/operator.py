"""Installs the add-on `postgres` for the first database, unless the cluster has that operator."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.applications.databases.manifests import CLUSTERS
from decube.client.kubernetes.resource import Resource
from decube.kit.errors import Internal, Invalid, NotFound, Unavailable
from decube.kit.version import product_version
from decube.kube.addons.manifests import addon_of, read_addon
from decube.kube.databases.replicated import DATABASE_LABEL
from decube.kube.kinds import built_in_kind
from decube.kube.metadata import labels_of, name_of
from decube.model.addons.names import VERSION_ANNOTATION

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

_APPLY: Final = "?fieldManager=decube&force=true"
_OPERATOR: Final = Resource("apps/v1", "deployments").path("cnpg-system", "cnpg-controller-manager")
_WEBHOOK: Final = Resource(
    "admissionregistration.k8s.io/v1", "validatingwebhookconfigurations"
).path("", "cnpg-validating-webhook-configuration")
_DEFINITION: Final = Resource("apiextensions.k8s.io/v1", "customresourcedefinitions").path(
    "", "clusters.postgresql.cnpg.io"
)
_RBAC: Final = "rbac.authorization.k8s.io/v1"
_OVERWRITTEN: Final = (
    (CLUSTERS, ""),
    (Resource(_RBAC, "roles"), ""),
    (Resource(_RBAC, "rolebindings"), ""),
    (Resource("v1", "serviceaccounts"), ""),
    *((Resource("v1", "services"), suffix) for suffix in ("-rw", "-ro", "-r")),
)
"""The operator takes over the objects with these suffixes after the name of a Cluster."""


async def prepare_for(admin: KubernetesClient, cluster: Object) -> None:
    """Return if the operator accepts a new Cluster. Raises `Unavailable` while it is starting."""
    await _require_free_names(admin, cluster)
    await _ensure_installed(admin)
    try:
        await apply(admin, CLUSTERS, cluster, "&dryRun=All&fieldValidation=Strict")
    except (NotFound, Internal) as error:  # Its definitions are not served yet, or its webhook.
        message = f"waiting for the operator CloudNativePG: {error.message}"
        raise Unavailable(message, hint="see `decube addons list`") from error


def require_recent_operator(definition: Object) -> None:
    """Raise `Invalid` if the definition of Clusters lacks the lease that guards a promotion."""
    for version in definition["spec"]["versions"]:
        schema = version["schema"]["openAPIV3Schema"].get("properties", {}).get("spec", {})
        if "primaryLease" in schema.get("properties", ()):
            return
    raise Invalid(
        "a replicated database needs CloudNativePG 1.30 or later, and the cluster has an older one",
        hint="upgrade that operator",
    )


async def apply(admin: KubernetesClient, resource: Resource, obj: Object, query: str = "") -> None:
    """Create or update an object. Raises `DecubeError`."""
    path = resource.path(obj["metadata"].get("namespace", ""), name_of(obj)) + _APPLY + query
    await admin.call("PATCH", path, obj, media_type="application/apply-patch+yaml")


async def _ensure_installed(admin: KubernetesClient) -> None:
    """Create the Deployment last, so that the next call completes an interrupted installation."""
    found = [await _find(admin, path) for path in (_OPERATOR, _WEBHOOK, _DEFINITION)]
    if definition := found[2]:
        require_recent_operator(definition)
    if found[0] or any(obj and not addon_of(obj) for obj in found):
        return
    objects = await asyncio.to_thread(read_addon, "postgres")
    for obj in sorted(objects, key=lambda obj: obj["kind"] == "Deployment"):
        if obj["kind"] == "ClusterRoleBinding":
            obj["metadata"]["annotations"] = {VERSION_ANNOTATION: product_version()}
        kind = built_in_kind(obj["apiVersion"], obj["kind"])
        await apply(admin, Resource(kind.api_version, kind.resource), obj)


async def _require_free_names(admin: KubernetesClient, cluster: Object) -> None:
    name, namespace = name_of(cluster), cluster["metadata"]["namespace"]
    for resource, suffix in _OVERWRITTEN:
        other = await _find(admin, resource.path(namespace, name + suffix))
        if other and labels_of(other).get(DATABASE_LABEL) != name:
            raise Invalid(
                f"a replicated database needs the name of {other['kind'].lower()}/{name_of(other)}",
                hint="rename that, or the service",
            )


async def _find(admin: KubernetesClient, path: str) -> Object | None:
    with suppress(NotFound):
        found: Object = await admin.call("GET", path)
        return found
    return None
