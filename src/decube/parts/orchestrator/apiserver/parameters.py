"""Checks the options of requests, and names a client that does not name itself."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.field_errors import FieldErrors

if TYPE_CHECKING:
    from decube.parts.orchestrator.apiserver.request import Query
    from decube.parts.orchestrator.registry.options import DeleteOptions

_BYTES_MAX: Final = 128
_MATCH: Final = "resourceVersionMatch"
_INITIAL: Final = "sendInitialEvents"
_NOT_OLDER: Final = "NotOlderThan"
_POLICIES: Final = ("Foreground", "Background", "Orphan")


def manager_of(user_agent: str) -> str:
    """Return the name of a client in `managedFields`: the start of its user agent."""
    name = "".join(mark for mark in user_agent.partition("/")[0] if mark.isprintable())
    return name.encode()[:_BYTES_MAX].decode(errors="ignore")


def check_patch_options(query: Query, *, is_apply: bool) -> None:
    """Check the parameters of a patch. Raises `StatusError`."""
    causes = FieldErrors()
    manager = query.get("fieldManager", "")
    if is_apply and not manager:
        causes.required("fieldManager", "is required for apply patch")
    if not is_apply and "force" in query:
        causes.forbidden("force", "may not be specified for non-apply patch")
    if len(manager.encode()) > _BYTES_MAX:
        causes.too_long("fieldManager", _BYTES_MAX)
    for place, mark in enumerate(manager):
        if not mark.isprintable():
            text = f"invalid character U+{ord(mark):04X} (at position {place})"
            causes.invalid("fieldManager", manager, text)
    _refuse("PatchOptions", causes)


def check_list_options(query: Query, *, is_watch: bool) -> None:
    """Check which revision a list or watch wants. Raises `StatusError`."""
    match, version = query.get(_MATCH, ""), query.get("resourceVersion", "")
    if not match and _INITIAL not in query:
        return
    causes = FieldErrors()
    if is_watch:
        if _INITIAL not in query:
            causes.forbidden(
                _MATCH, f"{_MATCH} is forbidden for watch unless {_INITIAL} is provided"
            )
        elif match != _NOT_OLDER:
            causes.forbidden(_MATCH, f"{_INITIAL} requires setting {_MATCH} to {_NOT_OLDER}")
    else:
        if _INITIAL in query:
            causes.forbidden(_INITIAL, f"{_INITIAL} is forbidden for list")
        if match and not version:
            causes.forbidden(_MATCH, f"{_MATCH} is forbidden unless resourceVersion is provided")
        if match not in ("Exact", _NOT_OLDER, ""):
            causes.unsupported(_MATCH, match, ("Exact", _NOT_OLDER, ""))
        if match == "Exact" and version == "0":
            causes.forbidden(_MATCH, f'{_MATCH} "exact" is forbidden for resourceVersion "0"')
    if match and query.get("continue"):
        causes.forbidden(_MATCH, f"{_MATCH} is forbidden when continue is provided")
    _refuse("ListOptions", causes)


def check_delete_options(options: DeleteOptions) -> None:
    """Check what is to happen to the objects that a deleted one owns. Raises `StatusError`."""
    policy, causes = options.propagation_policy, FieldErrors()
    if policy and options.orphan_dependents is not None:
        text = "orphanDependents and deletionPropagation cannot be both set"
        causes.invalid("propagationPolicy", policy, text)
    if policy and policy not in _POLICIES:
        causes.unsupported("propagationPolicy", policy, (*_POLICIES, "nil"))
    _refuse("DeleteOptions", causes)


def _refuse(kind: str, causes: FieldErrors) -> None:
    if causes:
        text = f'{kind}.meta.k8s.io "" is invalid: {causes}'
        found = msgspec.to_builtins(list(causes))
        raise StatusError("Invalid", text, group="meta.k8s.io", kind=kind, causes=found)
