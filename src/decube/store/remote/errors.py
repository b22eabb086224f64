"""Translates etcd's errors to `DecubeError`s: by message if it is known, else by gRPC code.

etcd's messages are part of its contract (clients compare them), and one code has several meanings:
`OutOfRange` is both a compacted and a future revision.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.kit.errors import (
    NOT_SENT,
    AlreadyExists,
    Compacted,
    Corrupt,
    DecubeError,
    Denied,
    Exhausted,
    Invalid,
    NotFound,
    NotLeader,
    TooLarge,
    Unauthenticated,
    Unavailable,
    Unimplemented,
)
from decube.kit.grpc.status import RpcError, StatusCode
from decube.store.types import QUOTA, QUOTA_HINT, REQUEST_BYTES_MAX, JobsDenied

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

PREFIX = "etcdserver: "
NO_LEADER = "no leader"
UNHEALTHY = "unhealthy"
LEARNER = "learner"
TOO_MANY_OPERATIONS = "too_many_operations"
COMPACTED = "required revision has been compacted"

NOT_EXECUTED: Final = frozenset({NOT_SENT, NO_LEADER, LEARNER})
"""The reasons of an `Unavailable` whose call was certainly not executed."""

# etcd does not return the compact revision; 0 stands for unknown.
_UNKNOWN_REVISION = 0
# A gRPC server of etcd accepts messages that are this much larger than its request limit.
_GRPC_OVERHEAD_BYTES: Final = 512 * 1024
_MESSAGE_TOO_LARGE: Final = re.compile(r"message larger than max \(\d+ vs\. (\d+)\)")
_ABOUT_JOBS: Final = "permission denied: jobs, runs and schedules"
_STALE: Final = (
    "invalid auth token",
    "revision of auth store is old",
    # Authentication was enabled after this session had found it disabled.
    "user name is empty",
)


class AuthDisabled(Invalid):
    """The store has no users, so it gives out no token."""


_USERS_HINT = (
    "the store has users: `etcdctl --user NAME` asks for a password, and `decube migrate` has "
    "--from-user and --to-user"
)
_BY_TEXT: Mapping[str, Callable[[str], DecubeError]] = {
    COMPACTED: lambda text: Compacted(text, compact_revision=_UNKNOWN_REVISION),
    "required revision is a future revision": lambda text: Invalid(text, field="revision"),
    "database space exceeded": lambda text: Exhausted(text, reason=QUOTA, hint=QUOTA_HINT),
    "too many requests": Exhausted,
    "too many operations in txn request": lambda text: Invalid(
        f"{text}: the limit is etcd's --max-txn-ops", reason=TOO_MANY_OPERATIONS
    ),
    "key is not provided": lambda text: Invalid(text, field="key"),
    "requested lease not found": NotFound,
    "lease already exists": AlreadyExists,
    "too large lease TTL": lambda text: Invalid(text, field="ttl_s"),
    "not leader": NotLeader,
    # A DeCube server reports this when its store stopped writing.
    "unhealthy cluster": lambda text: Unavailable(
        f"the store is unavailable: {text}", reason=UNHEALTHY
    ),
    NO_LEADER: lambda text: Unavailable(f"the store is unavailable: {text}", reason=NO_LEADER),
    # The code is `Unavailable` before etcd 3.6, then `FailedPrecondition`.
    "rpc not supported for learner": lambda _: Unavailable(
        "the endpoint is a learner, which serves no requests until it is promoted", reason=LEARNER
    ),
    "authentication failed, invalid user ID or password": Unauthenticated,
    "auth: authentication failed, password was given for no password user": Unauthenticated,
    "authentication is not enabled": AuthDisabled,
    "user name is empty": lambda text: Unauthenticated(text, hint=_USERS_HINT),
    # A stream started with a token that etcd has forgotten since: the next one gets a new token.
    "invalid auth token": Unavailable,
}

_BY_CODE: Mapping[int, Callable[[str], DecubeError]] = {
    StatusCode.INVALID_ARGUMENT: Invalid,
    StatusCode.OUT_OF_RANGE: Invalid,
    StatusCode.FAILED_PRECONDITION: Invalid,
    StatusCode.NOT_FOUND: NotFound,
    StatusCode.ALREADY_EXISTS: AlreadyExists,
    StatusCode.RESOURCE_EXHAUSTED: Exhausted,
    StatusCode.UNAUTHENTICATED: Unauthenticated,
    StatusCode.PERMISSION_DENIED: Denied,
    StatusCode.DATA_LOSS: Corrupt,
    StatusCode.UNIMPLEMENTED: Unimplemented,
}


def translate(error: RpcError, *, request_bytes: int = 0) -> DecubeError:
    """Return our error for a failed call; `request_bytes` is the size of its message.

    An error that neither text nor code explains is `Unavailable`: transports report resets and
    timeouts, and etcd its internal failures, as `Unknown`, `Internal`, `Cancelled` and more. For
    all of them the only safe reading is that the request may or may not have been executed.
    """
    code, details = error.code, error.message
    if not error.maybe_sent:
        return Unavailable(f"the store is unavailable: {details}", reason=NOT_SENT)
    if code == StatusCode.DEADLINE_EXCEEDED:
        return Unavailable("the store did not respond in time")
    text = _without_prefixes(details)
    if text == "request is too large":
        return _request_too_large_error(
            request_bytes, limit_bytes=min(request_bytes, REQUEST_BYTES_MAX)
        )
    if match := _MESSAGE_TOO_LARGE.search(text):
        return _request_too_large_error(
            request_bytes, limit_bytes=int(match[1]) - _GRPC_OVERHEAD_BYTES
        )
    if text.startswith(_ABOUT_JOBS):
        return JobsDenied(text)
    factory = _BY_TEXT.get(text) or _BY_CODE.get(code)
    return (
        factory(text)
        if factory is not None
        else Unavailable(f"the store is unavailable: {details}")
    )


def is_stale_token(error: RpcError) -> bool:
    """Return whether a call has failed because of its token, so that a new one can help."""
    return error.message.removeprefix(PREFIX) in _STALE


def _without_prefixes(message: str) -> str:
    """Remove the names of etcd's packages, which mean nothing to users."""
    return message.removeprefix(PREFIX).removeprefix("mvcc: ")


def _request_too_large_error(request_bytes: int, *, limit_bytes: int) -> TooLarge:
    """Return the error for a request above etcd's limit, which etcd does not always report."""
    return TooLarge(
        f"the request of {request_bytes} bytes is larger than etcd accepts: its limit is"
        " --max-request-bytes",
        limit_bytes=limit_bytes,
    )


def cancelled_watch_error(reason: str, compact_revision: int) -> DecubeError:
    """Return our error for a watch that the server cancelled."""
    text = _without_prefixes(reason)
    if compact_revision > 0 or text == COMPACTED:
        return Compacted(COMPACTED, compact_revision=compact_revision)
    if "permission denied" in text:
        return Denied(text)
    if text == "watcher range is empty":
        return Invalid(text, field="range")
    return Unavailable(f"the store cancelled the watch: {text or 'without a reason'}")
