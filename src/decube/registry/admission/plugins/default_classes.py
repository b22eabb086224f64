"""The DefaultStorageClass and DefaultIngressClass admission plugins."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.kinds import INGRESS_CLASSES, STORAGE_CLASSES, ResourceKind
from decube.kube.metadata import annotations_of
from decube.kube.volumes import (
    DEFAULT_STORAGE_CLASS_ANNOTATIONS,
    needs_default_storage_class,
    newest_default_class_name,
)
from decube.registry.strategies.networking import INGRESS_CLASS_ANNOTATION

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.kube.api import Ingress, PersistentVolumeClaim
    from decube.registry.cache.listers import ObjectLister

_DEFAULT_ANNOTATIONS: Final[Mapping[ResourceKind, tuple[str, ...]]] = {
    STORAGE_CLASSES: DEFAULT_STORAGE_CLASS_ANNOTATIONS,
    INGRESS_CLASSES: ("ingressclass.kubernetes.io/is-default-class",),
}


async def set_default_storage_class(
    claim: PersistentVolumeClaim, listers: ObjectLister | None
) -> None:
    """Set `storageClassName` to the default StorageClass if a claim names none."""
    if not needs_default_storage_class(claim):
        return
    if name := await _default_class_name(STORAGE_CLASSES, listers):
        claim["spec"]["storageClassName"] = name


async def set_default_ingress_class(ingress: Ingress, listers: ObjectLister | None) -> None:
    """Set `ingressClassName` to the default IngressClass if an Ingress names none."""
    if INGRESS_CLASS_ANNOTATION in annotations_of(ingress):
        return
    spec = ingress["spec"]
    if spec.get("ingressClassName") is None and (
        name := await _default_class_name(INGRESS_CLASSES, listers)
    ):
        spec["ingressClassName"] = name


async def _default_class_name(kind: ResourceKind, listers: ObjectLister | None) -> str:
    """Return the name of the newest default StorageClass or IngressClass, or "" if none."""
    classes = [] if listers is None else await listers.list_objects(kind)
    return newest_default_class_name(classes, _DEFAULT_ANNOTATIONS[kind])
