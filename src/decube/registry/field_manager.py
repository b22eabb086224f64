"""Maintains `metadata.managedFields` on create and update, like `managedfields.FieldManager`."""

from __future__ import annotations

from functools import cache, lru_cache
from typing import TYPE_CHECKING, Final

from decube.kube.errors import StatusError
from decube.kube.schema.decoder import UnknownFieldCollector, normalize_json_as_go_struct
from decube.kube.schema.types import go_struct_name_of_kind
from decube.registry.custom.compiled_schema import get_compiled_schema
from decube.registry.patches.managed.entries import (
    FieldManagerIdentity,
    set_managed_fields_on_create,
    set_managed_fields_on_update,
)
from decube.registry.patches.managed.field_sets import MEMBER, FieldSet
from decube.registry.patches.managed.shapes import merge_schema_of_type
from decube.registry.patches.managed.typed_values import ServerSideApplyKindSchema

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.options import WriteOptions

_KINDS_MAX: Final = 1024
# The fields that an update of `status` resets besides `spec`, like `GetResetFields`.
_METADATA: Final = {"f:metadata": MEMBER}
_STATUS_RESET_FIELDS: Final[dict[str, FieldSet]] = {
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


def record_managed_fields_of_create(
    kind: ResourceKind, item: Object, options: WriteOptions, now: str
) -> None:
    """Set `managedFields` of a new object, unless a server-side apply has done so."""
    if not options.is_applied:
        set_managed_fields_on_create(
            item, merge_schema_of_kind(kind), field_manager_of_request(kind, options, now)
        )


def record_managed_fields_of_update(  # noqa: PLR0913 - the parts of a request
    kind: ResourceKind,
    item: Object,
    old: Object,
    options: WriteOptions,
    now: str,
    *,
    schema: ServerSideApplyKindSchema | None,
) -> None:
    """Update `managedFields` of a changed object, unless a server-side apply has done so."""
    if options.is_applied:
        return
    writer = field_manager_of_request(kind, options, now)
    try:
        set_managed_fields_on_update(item, old, schema or merge_schema_of_kind(kind), writer)
    except StatusError:  # A failed conversion does not fail the update, like `UpdateNoErrors`.
        item["metadata"].pop("managedFields", None)
        if entries := old["metadata"].get("managedFields"):
            item["metadata"]["managedFields"] = entries


def is_noop_update(new: Object, old: Object) -> bool:
    """Return whether an update is a no-op, ignoring the timestamps in `managedFields`."""
    new_entries, old_entries = (item["metadata"].get("managedFields") or [] for item in (new, old))
    if len(new_entries) != len(old_entries) or new.get("spec") != old.get("spec"):
        return False
    if new_entries != old_entries and [{**entry, "time": ""} for entry in new_entries] != [
        {**entry, "time": ""} for entry in old_entries
    ]:
        return False
    metadata = {**new["metadata"], "resourceVersion": old["metadata"]["resourceVersion"]}
    if old_entries:
        metadata["managedFields"] = old_entries
    return {**new, "metadata": metadata} == old


def merge_schema_of_kind(kind: ResourceKind) -> ServerSideApplyKindSchema:
    """Return the schema by which the `managedFields` of a kind are computed."""
    return (
        _built_in_merge_schema(kind)
        if kind.custom is None
        else get_compiled_schema(kind.custom).server_side_apply_schema
    )


@cache
def _built_in_merge_schema(kind: ResourceKind) -> ServerSideApplyKindSchema:
    struct = go_struct_name_of_kind(kind.api_version, kind.kind)
    return ServerSideApplyKindSchema(
        merge_schema_of_type(struct),
        normalize_json_as_go_struct({}, struct, UnknownFieldCollector()),
    )


def field_manager_of_request(
    kind: ResourceKind, options: WriteOptions, now: str
) -> FieldManagerIdentity:
    """Return the field manager that records a write request's changes in `managedFields`."""
    return FieldManagerIdentity(
        manager=options.manager,
        api_version=kind.api_version,
        time=now,
        subresource=options.subresource,
        ignored=_read_only_fields_for_subresource(kind, options.subresource),
    )


@lru_cache(_KINDS_MAX)
def _read_only_fields_for_subresource(kind: ResourceKind, subresource: str) -> FieldSet:
    """Return the fields that a write to this subresource cannot change, and so never owns."""
    if subresource == "status":
        reset = _METADATA if kind.custom else _STATUS_RESET_FIELDS.get(kind.group_resource, {})
        return {"f:spec": MEMBER, **reset}
    return {"f:status": MEMBER} if "status" in kind.subresources and not subresource else {}
