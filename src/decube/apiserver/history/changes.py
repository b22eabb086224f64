"""Compares two versions of an object, field by field. Redacts the values of Secrets.

An object has three sorts of fields. Its *configuration* is what users write. Its *status* is what
controllers report, including the annotations in which they keep notes. The rest repeats other
fields or changes with every write, and is never compared.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import UNSET

from decube.apiserver.history.types import FieldChange
from decube.kube.kinds import LEASES, SECRETS
from decube.kube.metadata import LAST_APPLIED_ANNOTATION, annotations_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import JsonValue, Object

    _Difference = tuple[str, JsonValue, JsonValue]

CHANGES_MAX: Final = 200
_DEPTH_MAX: Final = 32
_PATH_LENGTH_MAX: Final = 256
"""A field with a longer path changes as a whole: each of its children would repeat that path."""
_STATUS_ANNOTATIONS: Final = (
    "control-plane.alpha.kubernetes.io/leader",
    "deployment.kubernetes.io/",
    "deprecated.daemonset.template.generation",
    "endpoints.kubernetes.io/last-change-trigger-time",
)
_COMPARED_METADATA: Final = ("labels", "finalizers", "ownerReferences", "deletionTimestamp")
_MAPS: Final = re.compile(r"metadata|data|binaryData|.*\.(labels|annotations)")
"""These are compared by key even if one side lacks them."""
_PUBLIC_IN_SECRETS: Final = ("type", "immutable", *(f"metadata.{n}" for n in _COMPARED_METADATA))
"""Annotations are not public: kubectl is not the only tool that copies the whole object there."""
_LIST_KEYS: Final = ("name", "type", "mountPath", "key", "ip", "containerPort", "port")
_PLAIN_FIELD: Final = re.compile(r"[\w-]+", re.ASCII)
_decode_fields: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def is_controller_managed_annotation(name: str) -> bool:
    """Return whether an annotation holds a controller's state, such as a Deployment's revision."""
    return name.startswith(_STATUS_ANNOTATIONS)


def differ_only_in_status(before: bytes, after: bytes) -> bool:
    """Return whether two JSON-encoded objects differ only in `status` and `managedFields`."""
    try:
        return _raw_fields_without_status(before) == _raw_fields_without_status(after)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError, KeyError:
        return False


def _raw_fields_without_status(value: bytes) -> tuple[object, object]:
    fields = _decode_fields(value)
    metadata = _decode_fields(fields.pop("metadata"))
    fields.pop("status", None)
    metadata.pop("managedFields", None)
    return fields, metadata


def normalize_for_diff(
    kind: ResourceKind, obj: Object | None, *, with_status: bool = False
) -> Object:
    """Return the fields of an object to diff: what users write, and optionally the status."""
    if obj is None:
        return {}
    metadata = {name: obj["metadata"].get(name) for name in _COMPARED_METADATA}
    metadata["annotations"] = {
        name: value
        for name, value in annotations_of(obj).items()
        if name != LAST_APPLIED_ANNOTATION
        and (with_status or not is_controller_managed_annotation(name))
    }
    omitted = ("apiVersion", "kind", "metadata", *(() if with_status else ("status",)))
    fields = {name: value for name, value in obj.items() if name not in omitted}
    if kind is LEASES and not with_status:
        spec = fields.get("spec", {})
        fields["spec"] = {name: value for name, value in spec.items() if name != "renewTime"}
    return {"metadata": {name: value for name, value in metadata.items() if value}, **fields}


def field_changes(
    kind: ResourceKind, before: Object, after: Object
) -> tuple[list[FieldChange], int]:
    """Return the fields that differ between two versions of an object, up to a limit.

    Also returns how many changes were omitted. Takes the results of `normalize_for_diff`.
    """
    differences = list(_diff_values("", before, after, 0))
    changes = [
        _field_change_hiding_secret_values(kind, *difference)
        for difference in differences[:CHANGES_MAX]
    ]
    return changes, len(differences) - len(changes)


def _field_change_hiding_secret_values(
    kind: ResourceKind, path: str, before: JsonValue, after: JsonValue
) -> FieldChange:
    if kind is SECRETS and not path.startswith(_PUBLIC_IN_SECRETS):
        change = FieldChange(path, "replace", is_hidden=True)
    else:
        change = FieldChange(path, "replace", before, after)
    if before is UNSET or after is UNSET:
        return msgspec.structs.replace(change, operation="add" if before is UNSET else "remove")
    return change


def _diff_values(
    path: str, before: JsonValue, after: JsonValue, depth: int
) -> Iterator[_Difference]:
    if before == after:
        return
    is_whole = depth >= _DEPTH_MAX or len(path) > _PATH_LENGTH_MAX
    children = None if is_whole else _pair_old_and_new_child_values(path, before, after)
    if children is None:
        yield path, before, after
        return
    for child in children:
        yield from _diff_values(*child, depth + 1)


def _pair_old_and_new_child_values(
    path: str, before: JsonValue, after: JsonValue
) -> list[_Difference] | None:
    """Return the path, old value and new value of each child of two maps or two lists.

    Returns None if the two values must be compared as a whole.
    """
    if (before is UNSET or after is UNSET) and _MAPS.fullmatch(path):
        before, after = ({} if side is UNSET else side for side in (before, after))
    if isinstance(before, dict) and isinstance(after, dict):
        return [
            (_field_path(path, name), before.get(name, UNSET), after.get(name, UNSET))
            for name in {**before, **after}
        ]
    if isinstance(before, list) and isinstance(after, list):
        old, new = _index_lists_by_merge_key(before, after)
        pairs = [
            (f"{path}[{key}]", old.get(key, UNSET), new.get(key, UNSET)) for key in {**old, **new}
        ]
        return pairs or None
    return None


def _index_lists_by_merge_key(
    before: list[JsonValue], after: list[JsonValue]
) -> tuple[Object, Object]:
    """Return two versions of a list as maps, keyed by a merge key such as `name` or by position.

    Both maps are empty if the items cannot be matched up.
    """
    if not all(isinstance(item, dict) for item in (*before, *after)):
        return {}, {}
    for field in _LIST_KEYS:
        old, new = (
            {str(item[field]): item for item in items if isinstance(item.get(field), str | int)}
            for items in (before, after)
        )
        if (len(old), len(new)) == (len(before), len(after)):
            # The order matters, for example that of init containers.
            is_ordered = [key for key in old if key in new] == [key for key in new if key in old]
            return (old, new) if is_ordered else ({}, {})
    if len(before) != len(after):
        return {}, {}
    old, new = ({str(index): item for index, item in enumerate(items)} for items in (before, after))
    return old, new


def _field_path(parent: str, name: str) -> str:
    if not _PLAIN_FIELD.fullmatch(name):
        return f'{parent}["{name}"]'
    return f"{parent}.{name}" if parent else name
