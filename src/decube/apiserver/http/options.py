"""Parses and validates the options of requests: `ListOptions`, `PatchOptions` and the others."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kube.errors import StatusError
from decube.kube.field_errors import FieldErrorList
from decube.registry.options import DeleteOptions, FieldValidation, WriteOptions

if TYPE_CHECKING:
    from decube.apiserver.http.request_info import QueryParameters, ResourceRequest

_FIELD_MANAGER_BYTES_MAX: Final = 128
_MATCH: Final = "resourceVersionMatch"
_INITIAL: Final = "sendInitialEvents"
_NOT_OLDER: Final = "NotOlderThan"
_PROPAGATION_POLICIES: Final = ("Foreground", "Background", "Orphan")
_FIELD_VALIDATIONS: Final[dict[str, FieldValidation]] = {
    "": "Warn", "Strict": "Strict", "Warn": "Warn", "Ignore": "Ignore"
}  # fmt: skip


@lru_cache(maxsize=64)
def _default_field_manager(user_agent: str) -> str:
    """Return the field manager for a request without `fieldManager`: its user agent's prefix."""
    name = user_agent.partition("/")[0]
    if not name.isprintable():
        name = "".join(filter(str.isprintable, name))
    return name.encode()[:_FIELD_MANAGER_BYTES_MAX].decode(errors="ignore")


def validate_patch_options(query: QueryParameters, *, is_apply: bool) -> None:
    """Validate `fieldManager` and `force`, like `ValidatePatchOptions`. Raises `StatusError`."""
    errors = FieldErrorList()
    if is_apply and not query.get("fieldManager"):
        errors.required("fieldManager", "is required for apply patch")
    if not is_apply and "force" in query:
        errors.forbidden("force", "may not be specified for non-apply patch")
    _raise_if_options_invalid("PatchOptions", errors)


def _validate_field_manager(manager: str, errors: FieldErrorList) -> None:
    if len(manager.encode()) > _FIELD_MANAGER_BYTES_MAX:
        errors.too_long("fieldManager", _FIELD_MANAGER_BYTES_MAX)
        return
    for position, character in enumerate(manager):
        if not character.isprintable():
            detail = f"invalid character U+{ord(character):04X} (at position {position})"
            errors.invalid("fieldManager", manager, detail)


def _validate_dry_run(values: list[str], errors: FieldErrorList) -> None:
    if any(value != "All" for value in values):
        errors.unsupported("dryRun", values, ("All",))


def validate_list_options(query: QueryParameters, *, is_watch: bool) -> None:
    """Validate `resourceVersionMatch` and `sendInitialEvents`. Raises `StatusError`."""
    match, version = query.get(_MATCH, ""), query.get("resourceVersion", "")
    if not match and _INITIAL not in query:
        return
    errors = FieldErrorList()
    if is_watch:
        if _INITIAL not in query:
            errors.forbidden(
                _MATCH, f"{_MATCH} is forbidden for watch unless {_INITIAL} is provided"
            )
        elif match != _NOT_OLDER:
            errors.forbidden(_MATCH, f"{_INITIAL} requires setting {_MATCH} to {_NOT_OLDER}")
    else:
        if _INITIAL in query:
            errors.forbidden(_INITIAL, f"{_INITIAL} is forbidden for list")
        if match and not version:
            errors.forbidden(_MATCH, f"{_MATCH} is forbidden unless resourceVersion is provided")
        if match not in ("Exact", _NOT_OLDER, ""):
            errors.unsupported(_MATCH, match, ("Exact", _NOT_OLDER, ""))
        if match == "Exact" and version == "0":
            errors.forbidden(_MATCH, f'{_MATCH} "exact" is forbidden for resourceVersion "0"')
    if match and query.get("continue"):
        errors.forbidden(_MATCH, f"{_MATCH} is forbidden when continue is provided")
    _raise_if_options_invalid("ListOptions", errors)


def validate_delete_options(options: DeleteOptions) -> None:
    """Validate the propagation policy and `dryRun`. Raises `StatusError`."""
    policy, errors = options.propagation_policy, FieldErrorList()
    if policy and options.orphan_dependents is not None:
        detail = "orphanDependents and deletionPropagation cannot be both set"
        errors.invalid("propagationPolicy", policy, detail)
    if policy and policy not in _PROPAGATION_POLICIES:
        errors.unsupported("propagationPolicy", policy, (*_PROPAGATION_POLICIES, "nil"))
    _validate_dry_run(options.dry_run, errors)
    _raise_if_options_invalid("DeleteOptions", errors)


def _raise_if_options_invalid(kind: str, errors: FieldErrorList) -> None:
    if errors:
        message = f'{kind}.meta.k8s.io "" is invalid: {errors}'
        causes = msgspec.to_builtins(list(errors))
        raise StatusError("Invalid", message, group="meta.k8s.io", kind=kind, causes=causes)


def parse_write_options(
    target: ResourceRequest, query: QueryParameters, user_agent: str
) -> WriteOptions:
    """Parse the options of a write from its query and user agent. Raises `StatusError`."""
    if not query:
        manager = _default_field_manager(user_agent)
        return WriteOptions(manager=manager, subresource=target.subresource)
    validation, dry_run = query.get("fieldValidation", ""), query.get("dryRun")
    errors = FieldErrorList()
    _validate_field_manager(query.get("fieldManager", ""), errors)
    if dry_run:
        _validate_dry_run([dry_run], errors)
    if validation not in _FIELD_VALIDATIONS:
        errors.unsupported("fieldValidation", validation, _FIELD_VALIDATIONS.keys())
    verb = target.verb.removesuffix("collection")
    _raise_if_options_invalid(f"{verb.capitalize()}Options", errors)
    return WriteOptions(
        manager=query.get("fieldManager") or _default_field_manager(user_agent),
        validation=_FIELD_VALIDATIONS[validation],
        query=query,
        is_dry_run=bool(dry_run),
        subresource=target.subresource,
        is_forced=query.get_bool("force"),
    )
