"""StorageObjectInUseProtection: claims and volumes get finalizers, which a controller removes.

PersistentVolumeClaimResize: a claim grows only if its class allows that.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.errors import forbidden
from decube.parts.orchestrator.model.kinds import (
    PERSISTENT_VOLUME_CLAIMS,
    STORAGE_CLASSES,
)
from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.model.volumes import storage_class_of

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
    from decube.parts.orchestrator.registry.cache.listers import Listers

CLAIM_FINALIZER: Final = "kubernetes.io/pvc-protection"
VOLUME_FINALIZER: Final = "kubernetes.io/pv-protection"


async def protect_claim(claim: Object, known: Listers | None) -> None:
    """Keep a claim until no pod uses it."""
    _protect(claim, CLAIM_FINALIZER, known)


async def protect_volume(volume: Object, known: Listers | None) -> None:
    """Keep a volume until no claim has it."""
    _protect(volume, VOLUME_FINALIZER, known)


def _protect(item: Object, finalizer: str, known: Listers | None) -> None:
    finalizers = item["metadata"].get("finalizers", [])
    if known is not None and finalizer not in finalizers:
        item["metadata"]["finalizers"] = [*finalizers, finalizer]


async def check_growth(request: AdmissionAttributes, known: Listers | None) -> None:
    """Refuse a larger claim that no program would enlarge. Raises `Refused`."""
    item, old = request.item, request.old
    if (
        request.kind is not PERSISTENT_VOLUME_CLAIMS
        or request.client.subresource
        or item is None
        or old is None
    ):
        return
    if known is None or _size(item) <= _size(old):
        return
    if old["status"].get("phase") != "Bound":
        text = "Only bound persistent volume claims can be expanded"
        raise forbidden(PERSISTENT_VOLUME_CLAIMS, request.name, text)
    name = storage_class_of(item)
    found = await known.get(STORAGE_CLASSES, "", name) if name else None
    if found is None or not found.get("allowVolumeExpansion"):
        text = (
            "only dynamically provisioned pvc can be resized and the storageclass that provisions "
            "the pvc must support resize"
        )
        raise forbidden(PERSISTENT_VOLUME_CLAIMS, request.name, text)


def _size(claim: Object) -> int:
    return parse_quantity(claim["spec"]["resources"].get("requests", {}).get("storage", "0")).nano
