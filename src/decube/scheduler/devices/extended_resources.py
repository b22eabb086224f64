"""Extended resources that a DeviceClass provides, such as `example.com/gpu: 2`.

On a node that has none of the resource in `status.allocatable`, the pod gets a generated claim.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.devices.claims import extended_claim_name
from decube.kube.metadata import name_of, namespace_of, new_controller_reference
from decube.kube.pods import init_and_regular_containers, is_sidecar
from decube.kube.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kube.api import Container, Pod
    from decube.kube.metadata import Object

_ANNOTATION: Final = "resource.kubernetes.io/extended-resource-claim"


def new_extended_claim(pod: Pod, class_names: Mapping[str, str]) -> tuple[Object, Object]:
    """Return the claim for some resources of a pod, and its `extendedResourceClaimStatus`."""
    requests: dict[str, Object] = {}
    mappings: list[Object] = []
    for resource, class_name in sorted(class_names.items()):
        counts: dict[str, int] = {}
        for container, request in _assign_requests(pod, resource, counts):
            mappings.append(
                {"containerName": container, "resourceName": resource, "requestName": request}
            )
        for request, count in counts.items():
            exactly = {
                "deviceClassName": class_name,
                "allocationMode": "ExactCount",
                "count": count,
            }
            requests[request] = {"name": request, "exactly": exactly}
    name = extended_claim_name(name_of(pod), pod["metadata"]["uid"])
    claim = {
        "kind": "ResourceClaim",
        "apiVersion": "resource.k8s.io/v1",
        "metadata": {
            "name": name,
            "namespace": namespace_of(pod),
            "annotations": {_ANNOTATION: "true"},
            "ownerReferences": [new_controller_reference(pod)],
        },
        "spec": {"devices": {"requests": [requests[request] for request in sorted(requests)]}},
        "status": {},
    }
    return claim, {"requestMappings": mappings, "resourceClaimName": name}


def _assign_requests(pod: Pod, resource: str, counts: dict[str, int]) -> Iterator[tuple[str, str]]:
    """Yield the names of a container and of a request that it uses, and fill in the `counts`.

    An init container borrows the devices of containers that start after it has ended. All init
    containers share one request for the rest.
    """
    init_count = len(pod["spec"].get("initContainers") or ())
    lasting: list[tuple[int, str]] = []
    brief: list[tuple[int, Container, str, int]] = []
    for index, container in enumerate(init_and_regular_containers(pod["spec"])):
        requested = container.get("resources", {}).get("requests") or {}
        if not (count := parse_quantity(requested.get(resource, "0")).value):
            continue
        name = f"container-{index}-request-{sorted(requested).index(resource)}"
        if index < init_count and not is_sidecar(container):
            brief.append((index, container, name, count))
        else:
            counts[name] = count
            lasting.append((index, name))
            yield container["name"], name
    shortfalls = []
    for index, container, name, count in brief:
        missing = count
        for later in (request for position, request in lasting if position > index):
            if missing > 0:
                missing -= counts[later]
                yield container["name"], later
        if missing > 0:
            shortfalls.append((missing, name, container["name"]))
    if shortfalls:
        largest, shared, _ = max(shortfalls, key=lambda shortfall: shortfall[0])
        counts[shared] = largest
        yield from ((container_name, shared) for _, _, container_name in shortfalls)
