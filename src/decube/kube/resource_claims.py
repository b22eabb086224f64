"""Facts about ResourceClaims, like upstream's package `resourceclaim`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.api import Pod
    from decube.kube.metadata import Object

RESOURCE_GROUP: Final = "resource.k8s.io"
ADMIN_ACCESS_LABEL: Final = "resource.kubernetes.io/admin-access"
"""Only the claims of a namespace where this label is "true" may ask for `adminAccess`."""
DEVICES_PER_CLAIM_MAX: Final = 32
CONSUMERS_MAX: Final = 256


def resource_claim_names_of_pod(pod: Pod) -> list[str]:
    """Return the claims that a pod names, and those that have been generated for it so far."""
    status = pod.get("status", {})
    sources = (
        *pod["spec"].get("resourceClaims", ()),
        *status.get("resourceClaimStatuses", ()),
        status.get("extendedResourceClaimStatus", {}),
    )
    names = (source.get("resourceClaimName") for source in sources)
    return list(dict.fromkeys(filter(None, names)))


def device_requests_of(spec: Object) -> Iterator[tuple[str, Object]]:
    """Yield each exact request and subrequest of a claim's spec, with its path below `devices`."""
    for index, request in enumerate(spec.get("devices", {}).get("requests") or ()):
        if "exactly" in request:
            yield f"requests[{index}].exactly", request["exactly"]
        for position, alternative in enumerate(request.get("firstAvailable") or ()):
            yield f"requests[{index}].firstAvailable[{position}]", alternative


def allocated_devices_of(claim: Object) -> list[Object]:
    """Return `status.allocation.devices.results` of a claim."""
    allocation = claim.get("status", {}).get("allocation") or {}
    return allocation.get("devices", {}).get("results") or []
