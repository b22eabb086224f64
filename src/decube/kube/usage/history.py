"""What agents send to every server for the history of usage: one sample for each node and minute.

    POST /decube/v1/monitoring/usage
    {"samples": [{"node": "node-1", "minute": 29453760, "usage": {"cpu": 0.25, ...},
                  "pods": [{"namespace": "shop", "workload": "Deployment/web",
                            "created_s": 1767225000, "usage": {...}, "volumes": {"data": 4096}}]}]}

Unknown fields are ignored, so that a newer agent can report to an older server.
"""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.kube.metadata import controller_of, labels_of, metadata_of, name_of

if TYPE_CHECKING:
    from decube.kube.metadata import AnyObject

MONITORING_PATH: Final = "/decube/v1/monitoring/"
USAGE_PATH: Final = f"{MONITORING_PATH}usage"
MINUTE_S: Final = 60
BACKFILL_S_MAX: Final = 5 * 3600
"""For how long an agent offers a sample to a server that it could not reach."""
Amount = Annotated[float, msgspec.Meta(ge=0, le=2.0**63)]
Name = Annotated[str, msgspec.Meta(min_length=1, max_length=400)]


class ResourceUsage(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """The mean of CPU in cores, the peak of memory in bytes, and disk in bytes, of one minute.

    The disk of a pod is its ephemeral storage. The limits of a node are its capacity.
    """

    cpu: Amount = 0
    cpu_request: Amount = 0
    cpu_limit: Amount | None = None
    memory: Amount = 0
    memory_request: Amount = 0
    memory_limit: Amount | None = None
    disk: Amount = 0
    disk_request: Amount = 0
    disk_limit: Amount | None = None


class PodSample(msgspec.Struct, frozen=True, omit_defaults=True):
    """The usage of a pod. It describes the pod, which may be gone when a server receives it."""

    namespace: Name
    workload: Name
    created_s: float
    usage: ResourceUsage
    volumes: dict[Name, Amount] = {}
    """The used bytes by the name of the PersistentVolumeClaim."""


class NodeSample(msgspec.Struct, frozen=True):
    """The usage of a node and its pods in the minute that ends at `minute * 60` in Unix time."""

    node: Name
    minute: int
    usage: ResourceUsage
    pods: tuple[PodSample, ...] = ()


class SampleList(msgspec.Struct, frozen=True):
    """The body of a report."""

    samples: tuple[NodeSample, ...]


def workload_of(obj: AnyObject, kind: str = "Pod") -> str:
    """Return `KIND/NAME` of an object's controller, or of itself if it has none.

    The ReplicaSet of a Deployment is skipped, by its name: it changes with each rollout.
    """
    owner = controller_of(obj)
    if owner is None or owner["kind"] == "Node":  # The mirror of a static pod.
        return f"{kind}/{name_of(obj)}"
    suffix = f"-{labels_of(obj).get('pod-template-hash')}"
    if owner["kind"] == "ReplicaSet" and owner["name"].endswith(suffix):
        return f"Deployment/{owner['name'].removesuffix(suffix)}"
    return f"{owner['kind']}/{owner['name']}"


def creation_time_s(obj: AnyObject, default_s: float) -> float:
    """Return an object's `creationTimestamp` as a Unix time. A static pod has none."""
    created = metadata_of(obj).get("creationTimestamp")
    return datetime.fromisoformat(created).timestamp() if created else default_s
