"""The claims of unnamed volumes: their names, and which of them a rollback keeps mounted. Pure.

An unnamed volume is a `VOLUME` of the image at which the file mounts nothing, or an entry of
`volumes` with only a path.
"""

from __future__ import annotations

from copy import deepcopy
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

import msgspec

from decube.applications.names import (
    APPLICATION_LABEL,
    IMAGE_VOLUMES_ANNOTATION,
    NAME_LENGTH_MAX,
    SERVICE_LABEL,
    TASK_OF_LABEL,
    TEMPLATE_ANNOTATION,
    content_hash,
    labels_of,
    new_object,
    object_name,
    on_node_of,
    reference_of,
    without_empty,
)
from decube.kube.metadata import annotations_of
from decube.kube.unnamed_volumes import protocol

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.client.kubernetes.resource import Object

_HASH_LENGTH: Final = 6
_NOMINAL_SIZE: Final = "1Gi"
"""A claim needs a size. This one is no limit for a built-in volume."""


class VolumeOptions(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    """The claim of a named volume."""

    size: Annotated[str, msgspec.Meta(pattern=r"^[1-9][0-9]*[KMGT]i$")] = ""
    storage_class: str = ""
    replicated: bool = False


class ImageVolumes(NamedTuple):
    """The `VOLUME`s of a service's image, and the paths at which its pods have unsaved files."""

    paths: tuple[str, ...] = ()
    written: frozenset[str] = frozenset()


class Mounted(NamedTuple):
    """A mount of a service's container, with its volume."""

    mount: Object
    volume: Object

    @property
    def claim(self) -> str:
        """The name of its claim, or ""."""
        return str(self.volume.get("persistentVolumeClaim", {}).get("claimName", ""))

    @property
    def ends_with_pod(self) -> bool:
        """Whether it is a directory on the node's disk. A tmpfs is the user's choice."""
        return self.volume.get("emptyDir") == {}


def claim_name(labels: Mapping[str, str], path: str) -> str:
    """Return the name of the claim for a path of the service with these labels."""
    service = labels[SERVICE_LABEL]
    digest = content_hash([labels[APPLICATION_LABEL], service, path])[:_HASH_LENGTH]
    start = object_name(f"{service}-{path}"[: NAME_LENGTH_MAX - _HASH_LENGTH - 1])
    return f"{start}-{digest}"


def new_claim(application: str, name: str, options: VolumeOptions = VolumeOptions()) -> Object:  # noqa: B008 - frozen
    """Return the claim of a volume."""
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": options.size or _NOMINAL_SIZE}},
        "storageClassName": options.storage_class,
    }
    labels = labels_of(application)
    return new_object("PersistentVolumeClaim", name, labels, spec=without_empty(spec))


def image_volumes_of(workload: Object) -> tuple[str, ...] | None:
    """Return the `VOLUME`s that a workload was made for. Earlier releases did not record them."""
    text = annotations_of(workload).get(IMAGE_VOLUMES_ANNOTATION)
    return None if text is None else protocol.decode(text, tuple[str, ...], ())


def mounts_of(pod: Object) -> dict[str, Mounted]:
    """Return the mounts of a service's pod or template, by path."""
    volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes", ())}
    return {
        protocol.normalized(mount["mountPath"]): Mounted(mount, volumes[mount["name"]])
        for mount in pod["spec"]["containers"][0].get("volumeMounts", ())
    }


def pods_of(workload: Object, pods: Sequence[Object]) -> list[Object]:
    """Return the pods of a workload's service that are on a node and stay, the oldest first."""
    service = workload["metadata"]["labels"].get(SERVICE_LABEL)
    own = (
        pod
        for pod in pods
        if pod["metadata"]["labels"].get(SERVICE_LABEL) == service
        and pod["spec"].get("nodeName")
        and not pod["metadata"].get("deletionTimestamp")
        and pod["status"]["phase"] not in ("Succeeded", "Failed")
    )
    return sorted(own, key=lambda pod: pod["metadata"]["creationTimestamp"])


def would_replace(workload: Object, pod: Object) -> bool:
    """Return whether a workload has another template than a pod."""
    digest = annotations_of(workload).get(TEMPLATE_ANNOTATION)
    return annotations_of(pod).get(TEMPLATE_ANNOTATION) != digest


def with_claims_in_use(
    objects: Sequence[Object],
    stored: Mapping[str, Object],
    pods: Sequence[Object],
    later: Sequence[Object],
) -> list[Object]:
    """Return the objects of an earlier revision, with claims for the unnamed volumes of today.

    Without them, a rollback would start a database with an empty directory. `stored` has the
    application's workloads by reference, and `later` the objects of the revisions since.
    """
    definitions = {reference_of(obj): obj for obj in later}
    claims: dict[str, Object] = {}
    result, added = [], dict[str, dict[str, str]]()
    for obj in objects:
        current = stored.get(reference_of(obj))
        if obj["kind"] != "Deployment" or obj["spec"]["replicas"] > 1 or current is None:
            result.append(obj)
            continue
        labels, workload = obj["metadata"]["labels"], obj
        added[labels[SERVICE_LABEL]] = _claims_to_keep(obj, current, pods_of(obj, pods))
        for path, claim in added[labels[SERVICE_LABEL]].items():
            workload = _with_claim(workload, path, claim)
            new = new_claim(labels[APPLICATION_LABEL], claim)
            if reference_of(new) in definitions or claim == claim_name(labels, path):
                claims[reference_of(new)] = definitions.get(reference_of(new), new)
        result.append(workload)
    result = [_with_claims_of_service(obj, added) for obj in result]
    present = set(map(reference_of, objects))
    return [claim for reference, claim in claims.items() if reference not in present] + result


def _claims_to_keep(earlier: Object, current: Object, pods: Sequence[Object]) -> dict[str, str]:
    """Return the claim for each path at which an earlier workload would lose files."""
    labels, template = earlier["metadata"]["labels"], current["spec"]["template"]
    unnamed = {
        *(image_volumes_of(current) or ()),
        *protocol.paths_to_fill(annotations_of(template)),
    }
    claims = {
        path: mounted.claim
        for path, mounted in mounts_of(template).items()
        if mounted.claim and "subPath" not in mounted.mount
        if path in unnamed or mounted.claim == claim_name(labels, path)
    }
    if pods and would_replace(earlier, pods[0]):
        claims |= {
            path: claim_name(labels, path) for path in protocol.unsaved_paths(pods[0]).written
        }
    mounts, declared = mounts_of(earlier["spec"]["template"]), image_volumes_of(earlier)
    scratch = protocol.scratch_paths(annotations_of(earlier["spec"]["template"]))

    def loses_files(path: str) -> bool:
        if path in mounts:
            return mounts[path].ends_with_pod
        return declared is None or path in declared

    return {
        path: claim for path, claim in claims.items() if path not in scratch and loses_files(path)
    }


def _with_claim(deployment: Object, path: str, claim: str) -> Object:
    """Return a Deployment that mounts a claim at a path, and so stops before it starts."""
    deployment = deepcopy(deployment)
    template = deployment["spec"]["template"]
    _mount_claim(template, path, claim)
    spec, annotations = template["spec"], template["metadata"]["annotations"]
    affinity = spec.setdefault("affinity", {})
    affinity["podAntiAffinity"] = on_node_of(deployment["spec"]["selector"]["matchLabels"])
    digest = annotations[TEMPLATE_ANNOTATION] = content_hash(template)
    deployment["metadata"]["annotations"][TEMPLATE_ANNOTATION] = digest
    deployment["spec"]["strategy"] = {"type": "Recreate"}
    return deployment


def _with_claims_of_service(obj: Object, added: Mapping[str, Mapping[str, str]]) -> Object:
    """Return the CronJob of a task with the claims that its service has got, by their paths."""
    if obj["kind"] != "CronJob":
        return obj
    obj = deepcopy(obj)
    template = obj["spec"]["jobTemplate"]["spec"]["template"]
    service = template["metadata"]["labels"].get(TASK_OF_LABEL, "")
    for path, claim in added.get(service, {}).items():
        _mount_claim(template, path, claim)
    return obj


def _mount_claim(template: Object, path: str, claim: str) -> None:
    spec, annotations = template["spec"], template["metadata"].setdefault("annotations", {})
    source, volumes = {"claimName": claim}, spec.setdefault("volumes", [])
    same = [volume["name"] for volume in volumes if volume.get("persistentVolumeClaim") == source]
    name = same[0] if same else f"volume-{len(volumes)}"
    if not same:
        volumes.append({"name": name, "persistentVolumeClaim": source})
    others = [other.mount for at, other in mounts_of(template).items() if at != path]
    spec["containers"][0]["volumeMounts"] = [*others, {"name": name, "mountPath": path}]
    annotations[protocol.FILL] = protocol.encode(
        sorted({*protocol.paths_to_fill(annotations), path})
    )
