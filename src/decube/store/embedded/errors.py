"""Translates `_native.StoreError(kind, message, attributes)` to `decube.kit.errors`."""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING, Any

from decube.kit.errors import (
    DISK_FULL_ERRNOS,
    NOT_PERMITTED_ERRNOS,
    AlreadyExists,
    Closed,
    Compacted,
    Conflict,
    Corrupt,
    DecubeError,
    Denied,
    Exhausted,
    Internal,
    Invalid,
    NotFound,
    NotLeader,
    TooLarge,
    Unavailable,
    Unimplemented,
)
from decube.store.types import QUOTA, QUOTA_HINT

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube._native import StoreError

    Attributes = Mapping[str, Any]
    ErrorFactory = Callable[[str, Attributes], DecubeError]


def translate(error: StoreError) -> DecubeError:
    """Convert a `_native.StoreError` to the matching `DecubeError`."""
    kind, message, attributes = error.args
    factory = _BY_KIND.get(kind)
    if factory is None:
        return Internal(f"unknown kind of store error {kind!r}: {message}")
    return factory(message, attributes)


def _invalid_error_factory(field: str) -> ErrorFactory:
    return lambda message, _: Invalid(message, field=field)


def _unavailable_error_factory(reason: str) -> ErrorFactory:
    return lambda message, attributes: Unavailable(message, reason=reason, **attributes)


def _closed_error(message: str, attributes: Attributes) -> DecubeError:
    return Closed(message, **attributes)


def _io_error(message: str, attributes: Attributes) -> DecubeError:
    code = attributes.get("errno")
    if code in NOT_PERMITTED_ERRNOS:
        return Denied(message, reason="not_permitted", **attributes)
    if code in DISK_FULL_ERRNOS or code == errno.EMFILE:
        return Exhausted(message, reason="no_room", **attributes)
    return Unavailable(message, reason="io", **attributes)


_BY_KIND: Mapping[str, ErrorFactory] = {
    "key_empty": _invalid_error_factory("key"),
    "key_not_found": _invalid_error_factory("key"),
    "value_provided": _invalid_error_factory("value"),
    "lease_provided": _invalid_error_factory("lease"),
    "too_many_operations": _invalid_error_factory("operations"),
    "duplicate_key": _invalid_error_factory("key"),
    "denied": lambda message, _: Denied(message),
    "future_revision": _invalid_error_factory("revision"),
    "lease_ttl_too_large": _invalid_error_factory("ttl_s"),
    "bad_argument": lambda message, attributes: Invalid(message, field=str(attributes["field"])),
    "compacted": lambda message, attributes: Compacted(
        message, compact_revision=int(attributes["compact_revision"])
    ),
    "lease_not_found": lambda message, _: NotFound(message),
    "lease_exists": lambda message, attributes: AlreadyExists(message, **attributes),
    "no_space": lambda message, _: Exhausted(message, reason=QUOTA, hint=QUOTA_HINT),
    "too_many_requests": lambda message, _: Exhausted(message, reason="overload"),
    "request_too_large": lambda message, attributes: TooLarge(
        message, limit_bytes=int(attributes["limit_bytes"])
    ),
    "dump_lost": _unavailable_error_factory("dump_lost"),
    "not_empty": lambda message, attributes: AlreadyExists(message, **attributes),
    "other_cluster": lambda message, attributes: Invalid(message, field="log_dir", **attributes),
    "log_too_short": lambda message, attributes: Invalid(message, field="log_dir", **attributes),
    "dump_too_new": lambda message, attributes: Invalid(message, field="to", **attributes),
    "log_ends": lambda message, attributes: Invalid(message, field="to", **attributes),
    "not_primary": lambda message, _: NotLeader(message),
    "not_standby": lambda message, _: Conflict(message),
    "frame_gap": _unavailable_error_factory("frame_gap"),
    "revision_gap": lambda message, attributes: Conflict(message, **attributes),
    "fed": lambda message, _: Conflict(message),
    "frame_unfit": _unavailable_error_factory("frame_unfit"),
    "copy_missing": lambda message, _: Conflict(
        message,
        hint="connect it to its primary, or promote a server that has a copy; with --force "
        "(REST: ?force=true) it is promoted, and the data that it lacks is lost",
    ),
    "role_held": lambda message, _: Conflict(message),
    "moved": _unavailable_error_factory("moved"),
    "no_log": lambda message, _: Unimplemented(message),
    "latched": lambda message, _: Unavailable(message, reason="latched"),
    "unreadable": lambda message, _: Corrupt(message),
    "closed": _closed_error,
    "forked": _closed_error,
    "watch_range_empty": _invalid_error_factory("range"),
    "too_many_watchers": lambda message, _: Exhausted(message, reason="watchers"),
    "locked": lambda message, attributes: Unavailable(message, reason="locked", **attributes),
    "corrupt": lambda message, attributes: Corrupt(message, **attributes),
    "newer_format": lambda message, attributes: Unimplemented(
        message, reason="newer_format", **attributes
    ),
    "unreachable": _unavailable_error_factory("unreachable"),
    "rolled_back": _unavailable_error_factory("rolled_back"),
    "address_in_use": lambda message, attributes: Unavailable(
        message, reason="address_in_use", **attributes
    ),
    "io": _io_error,
    "internal": lambda message, attributes: Internal(message, **attributes),
}
