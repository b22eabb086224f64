"""The system fields and the validation of `ObjectMeta`, and of labels and label selectors."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, Final

from decube.kube.errors import bad_request
from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.finalizers import FOREGROUND, ORPHAN
from decube.kube.namespaces import NAMESPACE_FINALIZER
from decube.kube.validation import formats
from decube.kube.validation.values import (
    enumerate_with_duplicate_flag,
    validate_enum,
    validate_required_string_format,
    validate_string_format,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.kube.api import (
        Condition,
        LabelSelector,
        LabelSelectorRequirement,
        NodeSelectorRequirement,
    )
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object

ANNOTATIONS_BYTES_MAX: Final = 256 * 1024
FINALIZER_WITHOUT_DOMAIN: Final = (
    "name is neither a standard finalizer name nor is it fully qualified"
)
# No vowels and no digits that look like letters, so that no words appear.
SUFFIX_LETTERS: Final = "bcdfghjklmnpqrstvwxz2456789"
_SUFFIX_LENGTH: Final = 5
_PREFIX_LENGTH_MAX: Final = 63 - _SUFFIX_LENGTH
# Only the server sets these.
_SYSTEM_FIELDS: Final = ("selfLink", "deletionTimestamp", "deletionGracePeriodSeconds")
CONDITION_STATUSES: Final = ("False", "True", "Unknown")
_SET_OPERATORS: Final = ("In", "NotIn")
_EXISTENCE_OPERATORS: Final = ("Exists", "DoesNotExist")
_NUMERIC_OPERATORS: Final = ("Gt", "Lt")


def generate_name(prefix: str) -> str:
    """Return a `generateName` prefix with a random suffix, like `names.SimpleNameGenerator`."""
    number, suffix = int.from_bytes(os.urandom(8)), ""  # one system call for all letters
    for _ in range(_SUFFIX_LENGTH):
        number, index = divmod(number, len(SUFFIX_LETTERS))
        suffix += SUFFIX_LETTERS[index]
    return f"{prefix[:_PREFIX_LENGTH_MAX]}{suffix}"


def ensure_name_and_namespace_match_url(
    kind: ResourceKind, obj: Object, namespace: str, name: str = ""
) -> None:
    """Set an object's name and namespace from the URL. Raises `StatusError` on a mismatch."""
    if obj.get("metadata") is None:
        obj["metadata"] = {}
    if not isinstance(metadata := obj["metadata"], dict):
        raise bad_request("the metadata of an object is an object")
    given = metadata.pop("namespace", "")
    if kind.is_namespaced:
        if given and given != namespace:
            raise bad_request(
                "the namespace of the provided object does not match the namespace sent on the "
                "request"
            )
        metadata["namespace"] = namespace
    if name and metadata.setdefault("name", name) != name:
        raise bad_request(
            f"the name of the object ({metadata['name']}) does not match the name on the URL "
            f"({name})"
        )


def wipe_system_metadata(metadata: dict[str, Any]) -> None:
    """Drop the server-managed fields of a new object, like `WipeObjectMetaSystemFields`."""
    for name in ("uid", "creationTimestamp", *_SYSTEM_FIELDS):
        metadata.pop(name, None)


def init_system_metadata(metadata: dict[str, Any], uid: str, now: str) -> None:
    """Set a new object's `uid` and `creationTimestamp`, and its name from `generateName`.

    Drops the other server-managed fields of `metadata` that the client has sent.
    """
    for name in _SYSTEM_FIELDS:
        metadata.pop(name, None)
    if not metadata.get("name") and metadata.get("generateName"):
        metadata["name"] = generate_name(metadata["generateName"])
    metadata["uid"] = uid
    metadata["creationTimestamp"] = now


def preserve_system_fields(metadata: dict[str, Any], old: dict[str, Any]) -> None:
    """Copy the fields that clients cannot change from the stored object's metadata."""
    metadata.setdefault("uid", old["uid"])
    for name in ("creationTimestamp", "generation", *_SYSTEM_FIELDS):
        if name in old:
            metadata[name] = old[name]
        else:
            metadata.pop(name, None)


def drop_duplicate_owner_references(metadata: dict[str, Any], *, is_patch: bool) -> list[str]:
    """Keep one of equal references, and return a warning: `dedupOwnerReferencesAndAddWarning`."""
    unique: dict[frozenset[object], Object] = {}
    uids = []
    for reference in metadata.get("ownerReferences", ()):
        if (key := frozenset(reference.items())) in unique:
            uids.append(reference["uid"])
        unique[key] = reference
    if not uids:
        return []
    metadata["ownerReferences"] = list(unique.values())
    stage = " after mutating admission happens" if is_patch else ""
    return [
        (
            f".metadata.ownerReferences contains duplicate entries{stage}; API server dedups owner "
            "references in 1.20+, and may reject such requests as early as 1.24; please fix your "
            f"requests; duplicate UID(s) observed: {', '.join(uids)}"
        )
    ]


def validate_object_meta(
    kind: ResourceKind,
    metadata: dict[str, Any],
    validate_name: Callable[[str], str],
    errors: FieldErrorList,
) -> None:
    """Validate the metadata of an object, like `ValidateObjectMeta`."""
    name = metadata.get("name", "")
    if not name:
        errors.required("metadata.name", "name or generateName is required")
    elif problem := validate_name(name):
        errors.invalid("metadata.name", name, problem)
    if not kind.is_namespaced and metadata.get("namespace"):
        errors.forbidden("metadata.namespace", "not allowed on this type")
    if labels := metadata.get("labels"):
        validate_labels(labels, "metadata.labels", errors)
    if annotations := metadata.get("annotations"):
        validate_annotations(annotations, errors)
    if owners := metadata.get("ownerReferences"):
        _validate_owner_references(owners, errors)
    if finalizers := metadata.get("finalizers"):
        _validate_finalizers(finalizers, errors)


def validate_annotations(annotations: dict[str, str], errors: FieldErrorList) -> None:
    """Validate the keys and the total size of annotations, like `ValidateAnnotations`."""
    size = 0
    for key, value in annotations.items():
        size += len(key.encode()) + len(value.encode())
        if problem := formats.qualified_name_error(key.lower()):
            errors.invalid("metadata.annotations", key, problem)
    if size > ANNOTATIONS_BYTES_MAX:
        errors.too_long("metadata.annotations", ANNOTATIONS_BYTES_MAX)


def _validate_finalizers(finalizers: list[str], errors: FieldErrorList) -> None:
    for finalizer in finalizers:
        if problem := formats.qualified_name_error(finalizer):
            errors.invalid("metadata.finalizers", finalizer, problem)
    if ORPHAN in finalizers and FOREGROUND in finalizers:
        detail = f"finalizer {ORPHAN} and {FOREGROUND} cannot be both set"
        errors.invalid("metadata.finalizers", finalizers, detail)


def is_finalizer_missing_domain(name: str) -> bool:
    """Return whether a finalizer name is neither a standard one nor domain-qualified."""
    return "/" not in name and name not in (NAMESPACE_FINALIZER, ORPHAN, FOREGROUND)


def validate_finalizer_has_domain(name: str, path: str, errors: FieldErrorList) -> None:
    """Validate that a finalizer is standard or qualified, like `validateKubeFinalizerName`."""
    if is_finalizer_missing_domain(name):
        errors.invalid(path, name, FINALIZER_WITHOUT_DOMAIN)


def validate_labels(labels: dict[str, str] | None, path: str, errors: FieldErrorList) -> None:
    """Validate the keys and values of labels, like `ValidateLabels`."""
    for key, value in (labels or {}).items():
        if problem := formats.qualified_name_error(key):
            errors.invalid(path, key, problem)
        if problem := formats.label_value(value):
            errors.invalid(path, value, problem)


def _validate_owner_references(owners: list[dict[str, Any]], errors: FieldErrorList) -> None:
    controller = ""
    for index, owner in enumerate(owners):
        path = f"metadata.ownerReferences[{index}]"
        for name in ("apiVersion", "kind", "name", "uid"):
            if not owner.get(name):
                errors.required(f"{path}.{name}", "must not be empty")
        if (owner.get("apiVersion"), owner.get("kind")) == ("v1", "Event"):
            errors.invalid(path, owner, "/v1, Kind=Event is disallowed from being an owner")
        if owner.get("controller"):
            reference = f"{owner.get('kind')}/{owner.get('name')}"
            if controller:
                errors.invalid(
                    "metadata.ownerReferences",
                    owners,
                    'Only one reference can have Controller set to true. Found "true" in '
                    f"references for {controller} and {reference}",
                )
            controller = reference


def validate_object_meta_update(
    metadata: dict[str, Any], old: dict[str, Any], errors: FieldErrorList
) -> None:
    """Validate that an update keeps an object's uid, name and namespace.

    Also rejects new finalizers on an object that is being deleted.
    """
    for name in ("uid", "name", "namespace"):
        if metadata.get(name) != old.get(name):
            errors.invalid(f"metadata.{name}", metadata.get(name, ""), IMMUTABLE)
    if old.get("deletionTimestamp"):
        added = set(metadata.get("finalizers", ())) - set(old.get("finalizers", ()))
        if added:
            listed = ", ".join(f'"{finalizer}"' for finalizer in sorted(added))
            errors.forbidden(
                "metadata.finalizers",
                "no new finalizers can be added if the object is being deleted, found new "
                f"finalizers []string{{{listed}}}",
            )


def validate_conditions(conditions: Sequence[Condition], path: str, errors: FieldErrorList) -> None:
    """Validate a list of `metav1.Condition`, like `ValidateConditions`."""
    types = (condition["type"] for condition in conditions)
    for index, name, is_repeated in enumerate_with_duplicate_flag(types):
        condition, field_path = conditions[index], f"{path}[{index}]"
        if is_repeated:
            errors.duplicate(field_path, name)
        if name:
            validate_string_format(name, formats.qualified_name_error, f"{field_path}.type", errors)
        else:
            errors.required(f"{field_path}.type", "is required")
        validate_enum(condition["status"], CONDITION_STATUSES, f"{field_path}.status", errors)
        if not condition["lastTransitionTime"]:
            errors.required(f"{field_path}.lastTransitionTime")
        validate_required_string_format(
            condition["reason"], formats.condition_reason, f"{field_path}.reason", errors
        )


def validate_label_selector(
    selector: LabelSelector | None, path: str, errors: FieldErrorList
) -> None:
    """Validate `matchLabels` and `matchExpressions`, like `ValidateLabelSelector`."""
    if not selector:
        return
    validate_labels(selector.get("matchLabels"), f"{path}.matchLabels", errors)
    for index, requirement in enumerate(selector.get("matchExpressions", ())):
        validate_selector_requirement(requirement, f"{path}.matchExpressions[{index}]", errors)


def validate_selector_requirement(
    requirement: LabelSelectorRequirement | NodeSelectorRequirement,
    path: str,
    errors: FieldErrorList,
    *,
    is_node_selector: bool = False,
    allow_any_value: bool = False,
) -> None:
    """Validate one entry of `matchExpressions`. Node selectors also allow `Gt` and `Lt`."""
    operator, values = requirement.get("operator"), requirement.get("values", ())
    if operator in _SET_OPERATORS:
        if not values:
            detail = "must be specified when `operator` is 'In' or 'NotIn'"
            errors.required(f"{path}.values", detail)
    elif operator in _EXISTENCE_OPERATORS:
        if values:
            detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'"
            errors.forbidden(f"{path}.values", detail)
    elif is_node_selector and operator in _NUMERIC_OPERATORS:
        if len(values) != 1:
            detail = "must be specified single value when `operator` is 'Lt' or 'Gt'"
            errors.required(f"{path}.values", detail)
    else:
        errors.invalid(f"{path}.operator", operator or "", "not a valid selector operator")
    validate_string_format(
        requirement.get("key", ""), formats.qualified_name_error, f"{path}.key", errors
    )
    for index, value in enumerate(() if allow_any_value else values):
        validate_string_format(value, formats.label_value, f"{path}.values[{index}]", errors)
