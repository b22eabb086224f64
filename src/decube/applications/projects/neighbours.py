"""Finds what the first isolation of an application could affect in its cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast
from urllib.parse import urlencode

from decube.applications.names import APPLICATION_LABEL, RESOURCES
from decube.applications.objects import PODS

if TYPE_CHECKING:
    from decube.applications.consents import Transition
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

_POLICY: Final = "NetworkPolicy"


async def with_neighbours(
    transition: Transition, admin: KubernetesClient, namespace: str, name: str
) -> Transition:
    """Return a transition that knows the cluster, if it runs without isolation so far."""
    if not transition.running or any(obj["kind"] == _POLICY for obj in transition.running):
        return transition

    async def has_any(path: str, **selectors: str) -> bool:
        listed = await admin.call("GET", f"{path}?{urlencode({'limit': '1', **selectors})}")
        return bool(cast("Object", listed)["items"])

    elsewhere = f"metadata.namespace!={namespace},metadata.namespace!=kube-system"
    of_another = f"{APPLICATION_LABEL},{APPLICATION_LABEL}!={name}"
    policies = RESOURCES[_POLICY].path(namespace)
    return transition._replace(
        has_neighbours=await has_any(PODS.path(), fieldSelector=elsewhere)
        or await has_any(PODS.path(namespace), labelSelector=of_another),
        has_own_policies=await has_any(policies, labelSelector=f"!{APPLICATION_LABEL}"),
    )
