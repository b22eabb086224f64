"""Server-side apply: merges a configuration, and prunes the fields that its manager dropped.

Changing a field that another manager owns is a conflict, unless the client forces it.

Fields that still match the `last-applied-configuration` annotation belong to client-side `kubectl
apply`, so `kubectl apply --server-side` takes them without a conflict, and keeps the annotation
current. `decube apply` does the same. `decube apply` also prunes the fields that kubectl applied
but the new manifest omits, and never conflicts with other `decube` commands.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.kit.documents.json_reader import decode_json
from decube.kube.metadata import LAST_APPLIED_ANNOTATION, Object, annotations_of
from decube.kube.validation.metadata import ANNOTATIONS_BYTES_MAX
from decube.registry.patches.managed.entries import (
    APPLY,
    UPDATE,
    FieldManagerIdentity,
    ManagedEntry,
    Managers,
    index_managed_fields_by_manager,
    manager_id,
    revoke_ownership_of_changed_fields,
    sorted_managed_fields,
)
from decube.registry.patches.managed.field_sets import (
    MEMBER,
    FieldSet,
    difference,
    encode_json_like_go,
    intersection,
    recursive_difference,
    union,
    union_all,
)
from decube.registry.patches.managed.typed_values import (
    AppliedFieldCollector,
    diff_fields,
    ensure_named_fields_are_members,
    merge_apply_configuration,
    remove_fields,
    restore_empty_values,
    to_field_set,
    without_unmanaged_fields,
    without_unmanaged_paths,
)

if TYPE_CHECKING:
    from decube.registry.patches.managed.shapes import MergeSchema
    from decube.registry.patches.managed.typed_values import FieldDiff, ServerSideApplyKindSchema

_ERRORS_MAX: Final = 100
_BEFORE_FIRST_APPLY: Final = "before-first-apply"
_KUBECTL: Final = "kubectl"
_CLIENT_SIDE: Final = "kubectl-client-side-apply"
_DECUBE: Final = "decube"
_LAST_APPLIED_FIELDS: Final[FieldSet] = {
    "f:metadata": {"f:annotations": {".": {}, f"f:{LAST_APPLIED_ANNOTATION}": {}}}
}


class ApplyConflict(Exception):
    """A server-side apply would change fields that a different field manager owns."""

    def __init__(self, conflicts: list[tuple[ManagedEntry, FieldSet]]) -> None:
        super().__init__("fields have other managers")
        self.conflicts = conflicts


class InvalidApplyConfiguration(Exception):
    """An applied configuration does not match the schema of its kind."""


class ApplyResult(NamedTuple):
    """The object and its `managedFields` after an apply."""

    item: Object
    entries: list[ManagedEntry]


def apply_to_live_object(
    live: Object,
    config: Object,
    object_type: ServerSideApplyKindSchema,
    writer: FieldManagerIdentity,
    *,
    is_forced: bool,
) -> ApplyResult:
    """Apply a configuration to a live object, like `Updater.Apply`.

    Raises `ApplyConflict` and `InvalidApplyConfiguration`.
    """
    shape, managers = (
        object_type.shape,
        _field_managers_before_apply(live, object_type, writer),
    )
    mentioned = recursive_difference(fields_of_apply_configuration(config, shape), writer.ignored)
    owned_fields = without_unmanaged_paths(mentioned)
    entry = writer.managed_fields_entry(APPLY, owned_fields)
    name = manager_id(entry)
    last = managers.get(name)
    managers[name] = entry
    item = merge_apply_configuration(live, config, shape)
    if last is not None:
        owned = _owned_fields_by_version(managers, mentioned, object_type, writer)
        last_version = (object_type.other_versions([last]) or [writer.api_version])[0]
        # A stored entry can have fields that are ignored by now.
        last_fields = recursive_difference(last["fieldsV1"], writer.ignored)
        if difference(last_fields, owned.get(last_version, {})):
            item = _prune_fields_no_longer_applied(
                item, last_fields, last_version, owned, object_type
            )
            item = restore_empty_values(
                object_type.convert(item, writer.api_version), config, shape
            )
    diff = diff_fields(
        without_unmanaged_fields(live), without_unmanaged_fields(item), shape
    ).without_fields(writer.ignored)
    converted_diffs = {}
    for version in object_type.other_versions(managers.values()):
        converted_diffs[version] = object_type.diff_in(version, live, item, writer.ignored)
    if diff.modified or converted_diffs:
        for other in managers.values():
            version = other["apiVersion"]
            other["fieldsV1"] = _reconcile_field_set_with_schema(
                other["fieldsV1"],
                converted_diffs.get(version, diff).modified,
                object_type.shape_in(version),
            )
    written = diff.added_or_modified
    if not is_forced:
        _raise_on_field_conflicts(managers, written, converted_diffs, entry)
    revoke_ownership_of_changed_fields(managers, written, diff.removed, converted_diffs, name)
    if not owned_fields:
        del managers[name]
    elif item == live:
        # An apply that changes nothing does not count as a new one.
        managers[name] = {**entry, "time": last.get("time") if last else None}
    return ApplyResult(item, sorted_managed_fields(managers))


def fields_of_apply_configuration(config: Object, shape: MergeSchema) -> FieldSet:
    """Return the fields that an applied configuration sets. Raises `InvalidApplyConfiguration`."""
    collector = AppliedFieldCollector()
    fields = collector.collect_fields(config, shape)
    if errors := collector.errors:
        raise InvalidApplyConfiguration(
            errors[0] if len(errors) == 1 else "\n  ".join(["errors:", *errors[:_ERRORS_MAX]])
        )
    return fields


def _field_managers_before_apply(
    live: Object, object_type: ServerSideApplyKindSchema, writer: FieldManagerIdentity
) -> Managers:
    """Return an object's `managedFields` entries, keyed by field manager.

    If an existing object has none, its fields are assigned to the manager `before-first-apply`.
    """
    managers = index_managed_fields_by_manager(live["metadata"].get("managedFields"))
    if not managers and live["metadata"].get("uid"):
        first = msgspec.structs.replace(writer, manager=_BEFORE_FIRST_APPLY)
        diff = diff_fields(
            object_type.empty_for_diff, without_unmanaged_fields(live), object_type.shape
        )
        entry = first.managed_fields_entry(
            UPDATE, recursive_difference(diff.added_or_modified, writer.ignored)
        )
        managers[manager_id(entry)] = entry
    return managers


def _reconcile_field_set_with_schema(
    owned: FieldSet, modified: FieldSet, shape: MergeSchema
) -> FieldSet:
    """If a CRD has made a modified field atomic, give owners of its subfields the whole field.

    Like `ReconcileFieldSetWithSchema`.
    """
    if shape.is_atomic:
        return MEMBER
    return owned | {
        step: _reconcile_field_set_with_schema(
            owned[step], modified[step], shape.field_schemas.get(step[2:]) or shape.item_schema
        )
        for step in owned.keys() & modified.keys()
    }


def _raise_on_field_conflicts(
    managers: Managers,
    written: FieldSet,
    converted_diffs: dict[str, FieldDiff],
    applier: ManagedEntry,
) -> None:
    conflicts = []
    for entry in managers.values():
        if entry is not applier:
            diff = converted_diffs.get(entry["apiVersion"])
            if fields := intersection(
                entry["fieldsV1"], diff.added_or_modified if diff else written
            ):
                conflicts.append((entry, fields))
    if conflicts:
        raise ApplyConflict(conflicts)


def _owned_fields_by_version(
    managers: Managers,
    mentioned: FieldSet,
    object_type: ServerSideApplyKindSchema,
    writer: FieldManagerIdentity,
) -> dict[str, FieldSet]:
    """Return the fields that any manager owns or the applier mentions, by API version."""
    unconverted = [mentioned]
    sets = {writer.api_version: unconverted}
    for version in object_type.other_versions(managers.values()):
        sets[version] = []
    for entry in managers.values():
        sets.get(entry["apiVersion"], unconverted).append(entry["fieldsV1"])
    return {version: union_all(fields) for version, fields in sets.items()}


def _prune_fields_no_longer_applied(
    item: Object,
    last: FieldSet,
    last_version: str,
    owned: dict[str, FieldSet],
    object_type: ServerSideApplyKindSchema,
) -> Object:
    """Remove the fields that a field manager no longer applies, unless another one owns them.

    The result is in `last_version`, in which the manager has applied the fields `last`.
    """

    def fields_of(value: Object, version: str) -> FieldSet:
        shape = object_type.shape_in(version)
        return ensure_named_fields_are_members(to_field_set(value, shape), shape)

    item, last_shape = object_type.convert(item, last_version), object_type.shape_in(last_version)
    last = ensure_named_fields_are_members(without_unmanaged_paths(last), last_shape)
    present = fields_of(item, last_version)
    merged, kept = item, remove_fields(item, last, last_shape)
    # `last_version` comes first: the webhook may need the fields that are added back in it.
    for version in sorted(owned, key=last_version.__ne__):
        merged, kept = object_type.convert(merged, version), object_type.convert(kept, version)
        shape = object_type.shape_in(version)
        kept_fields = union(
            fields_of(kept, version), ensure_named_fields_are_members(owned[version], shape)
        )
        merged_fields = present if merged is item else fields_of(merged, version)
        kept = remove_fields(merged, difference(merged_fields, kept_fields), shape)
    lost = difference(present, fields_of(object_type.convert(kept, last_version), last_version))
    pruned: Object = remove_fields(item, intersection(lost, last), last_shape)
    return pruned


def apply_with_client_side_migration(
    live: Object,
    config: Object,
    object_type: ServerSideApplyKindSchema,
    writer: FieldManagerIdentity,
    *,
    is_forced: bool,
) -> ApplyResult:
    """Apply a configuration, migrating from client-side apply for `kubectl` and `decube`.

    Raises `ApplyConflict` and `InvalidApplyConfiguration`.
    """
    if writer.manager not in (_KUBECTL, _DECUBE) or writer.subresource == "scale":
        return apply_to_live_object(live, config, object_type, writer, is_forced=is_forced)
    own_managers: tuple[str, ...] = ()
    if writer.manager == _DECUBE:
        live, own_managers = _migrate_client_side_apply_fields(live, writer), (_DECUBE,)
    try:
        result = apply_to_live_object(live, config, object_type, writer, is_forced=is_forced)
    except ApplyConflict as conflicts:
        allowed = _fields_matching_last_applied(live, object_type.shape)
        remaining = [
            (entry, rest)
            for entry, fields in conflicts.conflicts
            if entry.get("manager") not in own_managers and (rest := difference(fields, allowed))
        ]
        if remaining:
            raise ApplyConflict(remaining) from None
        result = apply_to_live_object(live, config, object_type, writer, is_forced=True)
    annotations = result.item["metadata"].get("annotations")
    # Other types than a map are rejected later.
    if not isinstance(annotations, dict) or not annotations.get(LAST_APPLIED_ANNOTATION):
        return result
    annotations = {**annotations, LAST_APPLIED_ANNOTATION: _encode_last_applied_annotation(config)}
    size = sum(len(f"{name}{value}".encode()) for name, value in annotations.items())
    if size > ANNOTATIONS_BYTES_MAX:
        del annotations[LAST_APPLIED_ANNOTATION]
    metadata = {**result.item["metadata"], "annotations": annotations}
    return ApplyResult({**result.item, "metadata": metadata}, result.entries)


def _migrate_client_side_apply_fields(live: Object, writer: FieldManagerIdentity) -> Object:
    """Return the live object with client-side apply's fields moved to field manager `writer`."""
    managers = index_managed_fields_by_manager(live["metadata"].get("managedFields"))
    applied = []
    for name, entry in managers.items():
        if entry.get("manager") == _CLIENT_SIDE:
            applied.append(difference(entry["fieldsV1"], _LAST_APPLIED_FIELDS))
            managers[name] = {
                **entry,
                "fieldsV1": intersection(entry["fieldsV1"], _LAST_APPLIED_FIELDS),
            }
    if not (taken := union_all(applied)):
        return live
    name = manager_id(writer.managed_fields_entry(APPLY, {}))
    managers[name] = writer.managed_fields_entry(
        APPLY, union(managers.get(name, {}).get("fieldsV1", {}), taken)
    )
    entries = [entry for entry in sorted_managed_fields(managers) if entry["fieldsV1"]]
    return {**live, "metadata": {**live["metadata"], "managedFields": entries}}


def _fields_matching_last_applied(live: Object, shape: MergeSchema) -> FieldSet:
    """Return the fields that still have their value from the last-applied annotation."""
    annotations = annotations_of(live)
    try:
        last, _ = decode_json((annotations.get(LAST_APPLIED_ANNOTATION) or "{}").encode())
        if not isinstance(last, dict) or last.get("apiVersion") != live["apiVersion"]:
            return {}
        fields = without_unmanaged_paths(fields_of_apply_configuration(last, shape))
    except ValueError, InvalidApplyConfiguration:
        return {}
    for changed in diff_fields(
        without_unmanaged_fields(last), without_unmanaged_fields(live), shape
    ):
        fields = difference(fields, changed)
    return fields


def _encode_last_applied_annotation(config: Object) -> str:
    metadata = dict(config.get("metadata") or {})
    if annotations := metadata.get("annotations"):
        metadata["annotations"] = {
            name: value for name, value in annotations.items() if name != LAST_APPLIED_ANNOTATION
        }
    return f"{encode_json_like_go({**config, 'metadata': metadata})}\n"
