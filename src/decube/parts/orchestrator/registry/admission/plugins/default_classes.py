"""DefaultStorageClass, DefaultIngressClass: an object that names no class gets the default one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.kinds import INGRESS_CLASSES, STORAGE_CLASSES
from decube.parts.orchestrator.model.volumes import BETA_STORAGE_CLASS
from decube.parts.orchestrator.registry.strategies.networking import INGRESS_CLASS_ANNOTATION

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.listers import Listers

_MARKS: Final = {
    STORAGE_CLASSES: (
        "storageclass.kubernetes.io/is-default-class",
        "storageclass.beta.kubernetes.io/is-default-class",
    ),
    INGRESS_CLASSES: ("ingressclass.kubernetes.io/is-default-class",),
}


async def choose_storage_class(claim: Object, known: Listers | None) -> None:
    """Set the class of a claim."""
    if BETA_STORAGE_CLASS not in claim["metadata"].get("annotations", {}):
        await _choose(claim["spec"], "storageClassName", STORAGE_CLASSES, known)


async def choose_ingress_class(ingress: Object, known: Listers | None) -> None:
    """Set the class of an Ingress."""
    if INGRESS_CLASS_ANNOTATION not in ingress["metadata"].get("annotations", {}):
        await _choose(ingress["spec"], "ingressClassName", INGRESS_CLASSES, known)


async def _choose(spec: Object, field: str, kind: ResourceKind, known: Listers | None) -> None:
    """Set the newest default class; of those with the same age, the first by name."""
    if known is None or spec.get(field) is not None:
        return
    found = [
        one["metadata"]
        for one in await known.all(kind)
        if any(one["metadata"].get("annotations", {}).get(mark) == "true" for mark in _MARKS[kind])
    ]
    if found:
        spec[field] = max(found, key=lambda one: str(one["creationTimestamp"]))["name"]
