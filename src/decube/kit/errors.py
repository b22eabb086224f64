"""All errors of the product. Their kinds tell the caller what to do.

A kind is a class. Details are in attributes, not only in the message. Only the outermost layer of
the transports and of the CLI translates a kind, by `ERROR_MAPPINGS`. Messages are lower case, name
the operation and the object, and do not repeat their cause (`raise ... from cause`).
"""

from __future__ import annotations

import errno
from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar

if TYPE_CHECKING:
    from collections.abc import Mapping

NOT_SENT = "not_sent"
"""The `reason` of an `Unavailable` or `Closed` whose call was not sent: nothing was executed."""
DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT)
NO_SPACE_ERRNOS = (*DISK_FULL_ERRNOS, errno.EFBIG)
"""The disk is full, or a file has reached its size limit."""
NOT_PERMITTED_ERRNOS = (errno.EACCES, errno.EPERM, errno.EROFS)


class DecubeError(Exception):
    """The base of all errors that the product raises deliberately.

    `details` holds machine-readable fields with JSON types.
    """

    code: ClassVar[str] = "internal"

    def __init__(self, message: str, **details: object) -> None:
        super().__init__(message)
        self.message = message
        self.details: Mapping[str, object] = details


class Invalid(DecubeError):
    """The request is invalid; nothing was changed. `field` is the wrong field, if there is one."""

    code = "invalid"

    def __init__(self, message: str, *, field: str | None = None, **details: object) -> None:
        super().__init__(message, **({"field": field} if field is not None else {}), **details)
        self.field = field


class NotFound(DecubeError):
    """The object does not exist."""

    code = "not_found"


class OfVersion(DecubeError):
    """The base of errors that carry an object's `resource_version`. Do not catch it."""

    def __init__(
        self, message: str, *, resource_version: str | None = None, **details: object
    ) -> None:
        version = {} if resource_version is None else {"resource_version": resource_version}
        super().__init__(message, **version, **details)
        self.resource_version = resource_version


class AlreadyExists(OfVersion):
    """The object already exists; `resource_version` is its current version, if known."""

    code = "already_exists"


class Conflict(OfVersion):
    """The object changed since it was read, or is in use: read it again, then retry."""

    code = "conflict"


class Compacted(DecubeError):
    """The requested history was compacted: list again and watch from there.

    `compact_revision` is the end of the removed history; 0 if the store does not report it (etcd
    for a range).
    """

    code = "compacted"

    def __init__(self, message: str, *, compact_revision: int) -> None:
        super().__init__(message, compact_revision=compact_revision)
        self.compact_revision = compact_revision


class Unavailable(DecubeError):
    """Temporarily unavailable: retry after `retry_after_s`. A write may have been done or not."""

    code = "unavailable"

    def __init__(self, message: str, *, retry_after_s: float = 1.0, **details: object) -> None:
        super().__init__(message, **details)
        self.retry_after_s = retry_after_s


class NotLeader(DecubeError):
    """Only another server can do this; `leader` is its address, if known."""

    code = "not_leader"

    def __init__(self, message: str, *, leader: str | None = None, **details: object) -> None:
        super().__init__(message, **({} if leader is None else {"leader": leader}), **details)
        self.leader = leader


class Exhausted(DecubeError):
    """A limit is reached: too many requests, or no space. Retry later or make room.

    `retry_after_s` is the time until a retry can succeed; 0 if it is not known.
    """

    code = "exhausted"

    def __init__(self, message: str, *, retry_after_s: float = 0.0, **details: object) -> None:
        super().__init__(message, **details)
        self.retry_after_s = retry_after_s


class TooLarge(DecubeError):
    """The request is too large; `limit_bytes` is the limit."""

    code = "too_large"

    def __init__(self, message: str, *, limit_bytes: int) -> None:
        super().__init__(message, limit_bytes=limit_bytes)
        self.limit_bytes = limit_bytes


class Unauthenticated(DecubeError):
    """Credentials are missing or wrong."""

    code = "unauthenticated"


class Denied(DecubeError):
    """The operation is not permitted."""

    code = "denied"


class Corrupt(DecubeError):
    """Stored data is damaged: restore a snapshot. The message names file and offset."""

    code = "corrupt"


class Damaged(Corrupt):
    """A snapshot or its archive is damaged; the store is intact and unchanged."""

    code = "damaged"


class Closed(DecubeError):
    """The object was closed, or belongs to another process after a fork."""

    code = "closed"


class Unimplemented(DecubeError):
    """The operation is not supported."""

    code = "unimplemented"


class Internal(DecubeError):
    """An error inside DeCube."""

    code = "internal"


@dataclass(frozen=True, slots=True)
class ErrorMapping:
    """The HTTP status, gRPC code and CLI exit code of a kind of error."""

    http_status: int
    grpc_code: str
    exit_code: int


# Exit codes 0 (success), 1 (internal error) and 2 (wrong usage) follow the shell's conventions; the
# other kinds start at 3. Codes of `decube up` alone are in `exit_codes`.
ERROR_MAPPINGS: Mapping[type[DecubeError], ErrorMapping] = {
    Invalid: ErrorMapping(400, "INVALID_ARGUMENT", 2),
    NotFound: ErrorMapping(404, "NOT_FOUND", 3),
    AlreadyExists: ErrorMapping(409, "ALREADY_EXISTS", 4),
    Conflict: ErrorMapping(409, "ABORTED", 5),
    Compacted: ErrorMapping(410, "OUT_OF_RANGE", 6),
    Unavailable: ErrorMapping(503, "UNAVAILABLE", 7),
    NotLeader: ErrorMapping(503, "FAILED_PRECONDITION", 8),
    Exhausted: ErrorMapping(429, "RESOURCE_EXHAUSTED", 9),
    TooLarge: ErrorMapping(413, "RESOURCE_EXHAUSTED", 9),
    Unauthenticated: ErrorMapping(401, "UNAUTHENTICATED", 10),
    Denied: ErrorMapping(403, "PERMISSION_DENIED", 11),
    Corrupt: ErrorMapping(500, "DATA_LOSS", 12),
    Damaged: ErrorMapping(422, "DATA_LOSS", 12),
    Closed: ErrorMapping(503, "UNAVAILABLE", 13),
    Unimplemented: ErrorMapping(501, "UNIMPLEMENTED", 14),
    Internal: ErrorMapping(500, "INTERNAL", 1),
}


def status_codes_for_error(error: DecubeError) -> ErrorMapping:
    """Return the status codes for an error's class, or for its nearest base class."""
    for kind in type(error).__mro__:
        if kind in ERROR_MAPPINGS:
            return ERROR_MAPPINGS[kind]
    return ERROR_MAPPINGS[Internal]


def require(condition: object, message: str) -> None:
    """Assert an invariant: raise `Internal` if the condition is false."""
    if not condition:
        raise Internal(message)


def system_reason(error: OSError) -> str:
    """Return an `OSError`'s `strerror` in lower case, for use in a message."""
    return (error.strerror or str(error)).lower()
