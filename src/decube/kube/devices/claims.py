"""Facts about ResourceClaims, like upstream's package `resourceclaim`."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Final, cast

from decube.kube.taints import tolerates_taint

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.api import Pod, Taint, Toleration
    from decube.kube.metadata import Object

RESOURCE_GROUP: Final = "resource.k8s.io"
ADMIN_ACCESS_LABEL: Final = "resource.kubernetes.io/admin-access"
"""Only the claims of a namespace where this label is "true" may ask for `adminAccess`."""
CLAIM_FINALIZER: Final = "resource.kubernetes.io/delete-protection"
"""Keeps an allocated claim, and marks the allocation as one that the control plane may release."""
IMPLICIT_RESOURCE_PREFIX: Final = "deviceclass.resource.kubernetes.io/"
"""With the name of a DeviceClass, an extended resource that this class provides."""
DEVICES_PER_CLAIM_MAX: Final = 32
CONSUMERS_MAX: Final = 256
_POD_NAME_LENGTH_MAX: Final = 35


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


def extended_claim_name(pod_name: str, pod_uid: str) -> str:
    """Return the name of a pod's generated claim. It is fixed, so no retry creates a second one."""
    suffix = hashlib.sha256(pod_uid.encode()).hexdigest()[:8]
    return f"{pod_name[:_POD_NAME_LENGTH_MAX].rstrip('.-')}-extended-resources-{suffix}"


def extended_claim_name_of_pod(pod: Pod) -> str:
    """Return the claim that serves a pod's extended resources, or may yet be generated; or ""."""
    status, metadata = pod.get("status", {}), pod["metadata"]
    name: str = status.get("extendedResourceClaimStatus", {}).get("resourceClaimName", "")
    if name or pod["spec"].get("nodeName"):
        return name
    return extended_claim_name(metadata["name"], metadata["uid"])


def extended_resources_of_class(device_class: Object) -> list[str]:
    """Return the extended resources that a DeviceClass provides."""
    implicit = IMPLICIT_RESOURCE_PREFIX + device_class["metadata"]["name"]
    explicit = device_class.get("spec", {}).get("extendedResourceName")
    return [implicit, explicit] if explicit else [implicit]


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


def consumers_of(claim: Object) -> list[Object]:
    """Return `status.reservedFor` of a claim."""
    return claim.get("status", {}).get("reservedFor") or []


def new_pod_consumer(name: str, uid: str) -> Object:
    """Return a pod's entry for `status.reservedFor`."""
    return {"resource": "pods", "name": name, "uid": uid}


def why_pod_cannot_use_claim(claim: Object, pod_uid: str) -> str:
    """Return why a node must not prepare a claim for a pod, or ""."""
    is_reserved = any(consumer.get("uid") == pod_uid for consumer in consumers_of(claim))
    if is_reserved and "allocation" in claim["status"]:
        return ""
    return (
        f"the ResourceClaim {claim['metadata']['name']} is not allocated and reserved for this "
        "pod; the scheduler does that, so use a nodeSelector instead of nodeName"
    )


def is_pod_consumer(consumer: Object) -> bool:
    """Return whether an entry of `status.reservedFor` is a pod."""
    return consumer.get("resource") == "pods" and not consumer.get("apiGroup")


def with_consumers(claim: Object, consumers: list[Object]) -> Object:
    """Return a copy of a claim with another `status.reservedFor`."""
    status = {**claim["status"], "reservedFor": consumers}
    if not consumers:
        del status["reservedFor"]
    return {**claim, "status": status}


def tolerates_device_taint(toleration: Object, taint: Object) -> bool:
    """Return whether a request's toleration matches the taint of a device."""
    return tolerates_taint(cast("Toleration", toleration), cast("Taint", taint))


def does_rule_select_device(rule: Object, device: tuple[str, str, str]) -> bool:
    """Return whether a DeviceTaintRule applies to a driver, pool and device name."""
    selector = rule["spec"].get("deviceSelector")
    return selector is not None and all(
        selector.get(field, value) == value
        for field, value in zip(("driver", "pool", "device"), device, strict=True)
    )
