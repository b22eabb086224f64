"""The kinds of built-in local volumes: directories, and disk images with or without a limit.

A PersistentVolume says in the annotation `KIND` what its node should create. A node that cannot
create a disk image falls back to a directory, and reports a problem.
"""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kube.metadata import annotations_of, labels_of
from decube.kube.quantities import parse_quantity

if TYPE_CHECKING:
    from decube.kube.api import Node, PersistentVolume, PersistentVolumeClaim, StorageClass


class VolumeKind(StrEnum):
    """How a node stores the files of a local volume."""

    DIRECTORY = "directory"
    SIZED = "sized"
    """A disk image whose limit is the capacity of its PersistentVolume."""
    GROWING = "growing"
    """A disk image that can fill the disk of its node, as a directory can."""


KIND: Final = "volumes.decube.io/kind"
"""An annotation of a claim, which asks for a kind, and of its PersistentVolume."""
KIND_PARAMETER: Final = "kind"
"""The parameter of a StorageClass, which overrides the annotation of a claim."""
DEFAULT_KIND: Final = VolumeKind.DIRECTORY
"""The kind of a new volume for which neither its class nor its claim names one."""
ENFORCED_LIMIT: Final = "volumes.decube.io/enforced-limit"
"""The annotation in which an agent reports the capacity of a disk image, or `NO_LIMIT`.

The claim gets a copy of it, for those who may not read PersistentVolumes."""
NO_LIMIT: Final = "none"
NEARLY_FULL: Final = "volumes.decube.io/nearly-full"
"""The annotation in which an agent reports, as "true", that a sized volume has little room."""
NEARLY_FULL_CONDITION: Final = "VolumeNearlyFull"
WITHOUT_LIMIT_CONDITION: Final = "VolumeWithoutLimit"
"""Of a claim that asks for a limit, and whose volume is older than that, or has fallen back."""
KNOWS_DISK_IMAGES: Final = "agent.decube.io/disk-images"
"""The annotation of nodes whose agent has the code for disk images."""
DISK_IMAGES_LABEL: Final = "decube.io/disk-images"
"""Is "true" on the nodes whose machine has all that disk images need."""
LIMIT_MIN: Final = "256Mi"
"""With its log, a smaller volume would be below the least size of an XFS file system."""


class ImageSpec(msgspec.Struct, frozen=True, rename="camel"):
    """Asks an agent for a disk image in the place of a directory."""

    limit_bytes: int | None = None


def kind_of(volume_or_claim: PersistentVolume | PersistentVolumeClaim) -> VolumeKind:
    """Return the kind in an object's annotation. Without a valid one, that is a directory."""
    stated = annotations_of(volume_or_claim).get(KIND, "")
    return VolumeKind(stated) if stated in VolumeKind else VolumeKind.DIRECTORY


def is_disk_image(volume: PersistentVolume) -> bool:
    """Return whether a volume is meant to be a disk image."""
    return kind_of(volume) != VolumeKind.DIRECTORY


def kind_on_node(volume: PersistentVolume) -> VolumeKind:
    """Return the kind that a volume really has, as far as its agent has reported it."""
    if not (limit := annotations_of(volume).get(ENFORCED_LIMIT)):
        return VolumeKind.DIRECTORY
    return VolumeKind.GROWING if limit == NO_LIMIT else VolumeKind.SIZED


def can_make_disk_images(node: Node) -> bool:
    """Return whether a node's agent has found all that disk images need."""
    return labels_of(node).get(DISK_IMAGES_LABEL) == "true"


def limit_bytes_of(volume: PersistentVolume) -> int | None:
    """Return the limit of a sized volume, and None for the other kinds."""
    if kind_of(volume) != VolumeKind.SIZED:
        return None
    return parse_quantity(volume["spec"]["capacity"]["storage"]).value


def image_spec_of(volume: PersistentVolume) -> ImageSpec | None:
    """Return what an agent needs to create a volume's disk image, and None for a directory."""
    return ImageSpec(limit_bytes_of(volume)) if is_disk_image(volume) else None


def stated_kind(claim: PersistentVolumeClaim, storage_class: StorageClass | None) -> str:
    """Return the kind that a claim's class or the claim names, which may be invalid, or ""."""
    parameters = (storage_class or {}).get("parameters") or {}
    return parameters.get(KIND_PARAMETER) or annotations_of(claim).get(KIND, "")


def kind_for_claim(claim: PersistentVolumeClaim, storage_class: StorageClass | None) -> VolumeKind:
    """Return the kind of a new volume for a claim."""
    stated = stated_kind(claim, storage_class)
    return VolumeKind(stated) if stated in VolumeKind else DEFAULT_KIND


def with_kind(volume: PersistentVolume, kind: VolumeKind, used_bytes: int = 0) -> PersistentVolume:
    """Return a new PersistentVolume of a kind. A limit that is too small is rounded up.

    One for `used_bytes` that would not fit gets no limit: a restore must not fail because the files
    were written before the claim had one.
    """
    spec, least_bytes = volume["spec"], parse_quantity(LIMIT_MIN).value
    capacity_bytes = parse_quantity(spec["capacity"]["storage"]).value
    if kind == VolumeKind.SIZED and used_bytes > max(capacity_bytes, least_bytes):
        kind = VolumeKind.GROWING
    if kind == VolumeKind.SIZED and capacity_bytes < least_bytes:
        spec = {**spec, "capacity": {"storage": LIMIT_MIN}}
    annotations = {key: value for key, value in annotations_of(volume).items() if key != KIND}
    if kind != VolumeKind.DIRECTORY:
        annotations[KIND] = str(kind)
    return {**volume, "metadata": {**volume["metadata"], "annotations": annotations}, "spec": spec}
