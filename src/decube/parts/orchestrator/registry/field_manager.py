"""The managed fields of the kinds that the API serves."""

from __future__ import annotations

from functools import cache, lru_cache
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.schema.decoder import UnknownFields, normalize
from decube.parts.orchestrator.model.schema.types import type_of
from decube.parts.orchestrator.registry.custom.compiled_schema import compiled_schema
from decube.parts.orchestrator.registry.patches.managed.entries import (
    Writer,
    record_create,
    record_update,
)
from decube.parts.orchestrator.registry.patches.managed.field_sets import MEMBER, Fields
from decube.parts.orchestrator.registry.patches.managed.shapes import shape_of
from decube.parts.orchestrator.registry.patches.managed.typed_values import ObjectType

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.options import WriteOptions

_KINDS_MAX: Final = 1024
# What a write of the status ignores besides the spec.
_METADATA: Final = {"f:metadata": MEMBER}
_STATUS_IGNORES: Final[dict[str, Fields]] = {
    "deployments.apps": {"f:metadata": {"f:labels": MEMBER}},
    "pods": {"f:metadata": {"f:deletionTimestamp": MEMBER, "f:ownerReferences": MEMBER}},
    "deviceclasses.resource.k8s.io": _METADATA,
    "flowschemas.flowcontrol.apiserver.k8s.io": _METADATA,
    "prioritylevelconfigurations.flowcontrol.apiserver.k8s.io": _METADATA,
    "resourceclaims.resource.k8s.io": _METADATA,
    "servicecidrs.networking.k8s.io": _METADATA,
    "validatingadmissionpolicies.admissionregistration.k8s.io": _METADATA,
    "volumeattachments.storage.k8s.io": _METADATA,
}


def track_create(kind: ResourceKind, item: Object, options: WriteOptions) -> None:
    """Set the managed fields of a new object."""
    if not options.is_applied:
        now = item["metadata"]["creationTimestamp"]
        record_create(item, type_of_kind(kind), writer_of(kind, options, now))


def track_update(
    kind: ResourceKind, item: Object, before: Object, options: WriteOptions, now: str
) -> None:
    """Set the managed fields of a changed object."""
    if not options.is_applied:
        record_update(item, before, type_of_kind(kind), writer_of(kind, options, now))


def is_unchanged(item: Object, before: Object) -> bool:
    """Return whether two versions of an object differ at most in the times of their entries."""
    listed, old = (one["metadata"].get("managedFields") or [] for one in (item, before))
    if len(listed) != len(old) or item.get("spec") != before.get("spec"):
        return False
    if listed != old and [{**one, "time": ""} for one in listed] != [
        {**one, "time": ""} for one in old
    ]:
        return False
    metadata = {**item["metadata"], "resourceVersion": before["metadata"]["resourceVersion"]}
    if old:
        metadata["managedFields"] = old
    return {**item, "metadata": metadata} == before


def type_of_kind(kind: ResourceKind) -> ObjectType:
    """Return the type of a kind's objects."""
    return _built_in_type(kind) if kind.custom is None else compiled_schema(kind.custom).object_type


@cache
def _built_in_type(kind: ResourceKind) -> ObjectType:
    struct = type_of(kind.api_version, kind.kind)
    return ObjectType(shape_of(struct), normalize({}, struct, UnknownFields()))


def writer_of(kind: ResourceKind, options: WriteOptions, now: str) -> Writer:
    """Return the client of a write."""
    return Writer(
        manager=options.manager,
        api_version=kind.api_version,
        time=now,
        subresource=options.subresource,
        ignored=_ignored(kind, options.subresource),
    )


@lru_cache(_KINDS_MAX)
def _ignored(kind: ResourceKind, subresource: str) -> Fields:
    """Return the fields that a write does not change even if they differ."""
    if subresource == "status":
        return {"f:spec": MEMBER, **_STATUS_IGNORES.get(kind.group_resource, {})}
    return {"f:status": MEMBER} if "status" in kind.subresources and not subresource else {}
