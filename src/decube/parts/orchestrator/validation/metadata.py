"""The rules of `metadata`, which all kinds share."""

from __future__ import annotations

import secrets
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.errors import bad_request, invalid
from decube.parts.orchestrator.model.field_errors import IMMUTABLE, FieldErrors
from decube.parts.orchestrator.model.finalizers import FOREGROUND, ORPHAN
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
_ANNOTATIONS_MAX: Final = 256 * 1024
# No vowels and no digits that look like letters, so that no words appear.
SUFFIX_LETTERS: Final = "bcdfghjklmnpqrstvwxz2456789"
_SUFFIX_LENGTH: Final = 5
_GENERATED_MAX: Final = 63 - _SUFFIX_LENGTH
# What a client cannot choose.
_SERVERS_OWN: Final = ("selfLink", "deletionTimestamp", "deletionGracePeriodSeconds")


def generated_name(start: str) -> str:
    """Return a new name with this start."""
    suffix = "".join(secrets.choice(SUFFIX_LETTERS) for _ in range(_SUFFIX_LENGTH))
    return f"{start[:_GENERATED_MAX]}{suffix}"


def ensure_name_and_namespace(
    kind: ResourceKind, item: Object, namespace: str, name: str = ""
) -> None:
    """Set the namespace, and compare both with those of the URL. Raises `Refused`."""
    if item.get("metadata") is None:
        item["metadata"] = {}
    if not isinstance(metadata := item["metadata"], dict):
        raise bad_request("the metadata of an object is an object")
    given = metadata.get("namespace", "")
    if kind.is_namespaced:
        if given and given != namespace:
            raise bad_request(
                f"the namespace of the provided object does not match the namespace sent on the "
                f"request ({given} != {namespace})"
            )
        metadata["namespace"] = namespace
    if name and metadata.setdefault("name", name) != name:
        raise bad_request(
            f"the name of the object ({metadata['name']}) does not match the name on the URL "
            f"({name})"
        )


def init_metadata(metadata: dict[str, Any], uid: str, now: str) -> None:
    """Set what the server decides about a new object."""
    for name in _SERVERS_OWN:
        metadata.pop(name, None)
    if not metadata.get("name") and metadata.get("generateName"):
        metadata["name"] = generated_name(metadata["generateName"])
    metadata["uid"] = uid
    metadata["creationTimestamp"] = now


def preserve_system_fields(metadata: dict[str, Any], before: dict[str, Any]) -> None:
    """Keep what a client cannot change."""
    metadata.setdefault("uid", before["uid"])
    for name in ("creationTimestamp", "generation", *_SERVERS_OWN):
        if name in before:
            metadata[name] = before[name]
        else:
            metadata.pop(name, None)


def check_metadata(
    kind: ResourceKind,
    metadata: dict[str, Any],
    check_name: Callable[[str], str],
    causes: FieldErrors,
) -> None:
    """Check the metadata of an object."""
    name = metadata.get("name", "")
    if not name:
        causes.required("metadata.name", "name or generateName is required")
    elif fault := check_name(name):
        causes.invalid("metadata.name", name, fault)
    if not kind.is_namespaced and metadata.get("namespace"):
        causes.forbidden("metadata.namespace", "not allowed on this type")
    check_labels(metadata.get("labels"), "metadata.labels", causes)
    size = 0
    for key, value in metadata.get("annotations", {}).items():
        size += len(key.encode()) + len(value.encode())
        if fault := formats.qualified_name(key.lower()):
            causes.invalid("metadata.annotations", key, fault)
    if size > _ANNOTATIONS_MAX:
        causes.too_long("metadata.annotations", _ANNOTATIONS_MAX)
    _check_owners(metadata.get("ownerReferences", ()), causes)
    finalizers = metadata.get("finalizers", ())
    for finalizer in finalizers:
        if fault := formats.qualified_name(finalizer):
            causes.invalid("metadata.finalizers", finalizer, fault)
    if ORPHAN in finalizers and FOREGROUND in finalizers:
        text = f"finalizer {ORPHAN} and {FOREGROUND} cannot be both set"
        causes.invalid("metadata.finalizers", finalizers, text)


def raise_if_invalid(
    kind: ResourceKind, item: Object, check_name: Callable[[str], str], causes: FieldErrors
) -> None:
    """Check the metadata, and raise `Refused` if that or anything before found a cause."""
    all_causes = FieldErrors()
    check_metadata(kind, item["metadata"], check_name, all_causes)
    all_causes += causes
    if all_causes:
        raise invalid(kind, item["metadata"].get("name", ""), all_causes)


def check_labels(labels: dict[str, str] | None, field: str, causes: FieldErrors) -> None:
    """Check labels, or the ones that a selector wants."""
    for key, value in (labels or {}).items():
        if fault := formats.qualified_name(key):
            causes.invalid(field, key, fault)
        if fault := formats.label_value(value):
            causes.invalid(field, value, fault)


def _check_owners(owners: list[dict[str, Any]] | tuple[()], causes: FieldErrors) -> None:
    controller = ""
    for number, owner in enumerate(owners):
        field = f"metadata.ownerReferences[{number}]"
        for name in ("apiVersion", "kind", "name", "uid"):
            if not owner.get(name):
                causes.required(f"{field}.{name}", "must not be empty")
        if (owner.get("apiVersion"), owner.get("kind")) == ("v1", "Event"):
            causes.invalid(field, owner, "/v1, Kind=Event is disallowed from being an owner")
        if owner.get("controller"):
            named = f"{owner.get('kind')}/{owner.get('name')}"
            if controller:
                causes.invalid(
                    "metadata.ownerReferences",
                    owners,
                    'Only one reference can have Controller set to true. Found "true" in '
                    f"references for {controller} and {named}",
                )
            controller = named


def validate_object_meta_update(
    metadata: dict[str, Any], before: dict[str, Any], causes: FieldErrors
) -> None:
    """Check what cannot change."""
    for name in ("uid", "name", "namespace"):
        if metadata.get(name) != before.get(name):
            causes.invalid(f"metadata.{name}", metadata.get(name, ""), IMMUTABLE)
    if before.get("deletionTimestamp"):
        new = set(metadata.get("finalizers", ())) - set(before.get("finalizers", ()))
        if new:
            listed = ", ".join(f'"{one}"' for one in sorted(new))
            causes.forbidden(
                "metadata.finalizers",
                "no new finalizers can be added if the object is being deleted, found new "
                f"finalizers []string{{{listed}}}",
            )
