"""Asks the API what the user of an operation may do."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient

_REVIEWS: Final = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"


async def is_allowed(
    user: KubernetesClient, verb: str, resource: str, namespace: str, group: str = ""
) -> bool:
    """Return whether the user of a client has a permission. Raises `DecubeError`."""
    attributes = {"verb": verb, "resource": resource, "group": group, "namespace": namespace}
    review = {
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": attributes},
    }
    return bool((await user.call("POST", _REVIEWS, review))["status"].get("allowed"))
