"""The StorageObjectInUseProtection and PersistentVolumeClaimResize admission plugins."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.kube.errors import forbidden
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, STORAGE_CLASSES
from decube.kube.quantities import parse_quantity
from decube.kube.volumes import LOCAL_PROVISIONER, storage_class_of

if TYPE_CHECKING:
    from decube.kube.api import PersistentVolume, PersistentVolumeClaim
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.cache.listers import ObjectLister

CLAIM_FINALIZER: Final = "kubernetes.io/pvc-protection"
VOLUME_FINALIZER: Final = "kubernetes.io/pv-protection"


async def add_pvc_protection_finalizer(
    claim: PersistentVolumeClaim, listers: ObjectLister | None
) -> None:
    """Add the finalizer that keeps a claim while a pod uses it."""
    _add_finalizer(claim, CLAIM_FINALIZER, listers)


async def add_pv_protection_finalizer(
    volume: PersistentVolume, listers: ObjectLister | None
) -> None:
    """Add the finalizer that keeps a PersistentVolume while it is bound."""
    _add_finalizer(volume, VOLUME_FINALIZER, listers)


def _add_finalizer(
    item: PersistentVolume | PersistentVolumeClaim, finalizer: str, listers: ObjectLister | None
) -> None:
    finalizers = item["metadata"].get("finalizers", [])
    if listers is not None and finalizer not in finalizers:
        item["metadata"]["finalizers"] = [*finalizers, finalizer]


async def validate_claim_resize(
    attributes: AdmissionAttributes, listers: ObjectLister | None
) -> None:
    """Reject the expansion of a claim that is unbound or whose StorageClass forbids it."""
    new = cast("PersistentVolumeClaim | None", attributes.new)
    old = cast("PersistentVolumeClaim | None", attributes.old)
    if attributes.options.subresource or new is None or old is None:
        return
    if listers is None or _requested_storage_nanobytes(new) <= _requested_storage_nanobytes(old):
        return
    if old["status"].get("phase") != "Bound":
        message = "Only bound persistent volume claims can be expanded"
        raise forbidden(PERSISTENT_VOLUME_CLAIMS, attributes.name, message)
    name = storage_class_of(new)
    storage_class = (
        await listers.get_from_cache_or_store(STORAGE_CLASSES, "", name) if name else None
    )
    # Built-in volumes can grow, and the class `local` of an existing cluster does not say so.
    is_built_in = storage_class is not None and storage_class["provisioner"] == LOCAL_PROVISIONER
    if storage_class is None or not storage_class.get("allowVolumeExpansion", is_built_in):
        message = (
            "only dynamically provisioned pvc can be resized and the storageclass that provisions "
            "the pvc must support resize"
        )
        raise forbidden(PERSISTENT_VOLUME_CLAIMS, attributes.name, message)


def _requested_storage_nanobytes(claim: PersistentVolumeClaim) -> int:
    return parse_quantity(claim["spec"]["resources"].get("requests", {}).get("storage", "0")).nano
