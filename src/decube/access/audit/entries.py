"""Audit entries, and their encoding as JSON lines.

Lines have the schema of DeCube's logs, so both can go to stdout; `logger` is `decube.audit`.
"""

from __future__ import annotations

from datetime import datetime
from typing import Any, Final

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from decube.access.audit.policy import Level, Stage
from decube.access.audit.redaction import redact_body, redact_text, redact_uri
from decube.access.permissions import Attributes
from decube.access.users import User


class AuditEntry(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One audited request. `reason` says why it was rejected or changed nothing.

    `status` is the HTTP status, for gRPC that of the same error. `request_body` and `response_body`
    are JSON. Pass them only if the log's level for the request has them.

    `user` is the authenticated one, also if the request ran as `impersonated`. `forwarded_for` is
    the origin that the client or a proxy claims.
    """

    request_id: str
    user: User
    address: str
    action: Attributes
    is_allowed: bool
    status: int
    reason: str = ""
    duration_s: float = 0.0
    stage: Stage = "response-complete"
    request_body: bytes = b""
    response_body: bytes = b""
    impersonated: User | None = None
    forwarded_for: str = ""
    user_agent: str = ""
    request_uri: str = ""
    api_version: str = ""


class _AuditLine(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """The JSON form of an entry. Fields at their default are omitted."""

    timestamp: datetime
    level: str
    logger: str
    event: str
    request_id: str
    user: str
    groups: tuple[str, ...]
    authentication: str
    address: str
    verb: str
    result: str
    status: int
    duration_ms: float
    credential: str = ""
    api_group: str = ""
    resource: str = ""
    namespace: str = ""
    name: str = ""
    path: str = ""
    reason: str = ""
    request_body: msgspec.Raw | UnsetType = UNSET
    response_body: msgspec.Raw | UnsetType = UNSET
    api_version: str = ""
    subresource: str = ""
    request_uri: str = ""
    user_agent: str = ""
    forwarded_for: str = ""
    user_uid: str = ""
    user_extra: dict[str, tuple[str, ...]] = {}
    impersonated_user: str = ""
    impersonated_groups: tuple[str, ...] = ()
    impersonated_uid: str = ""
    impersonated_extra: dict[str, tuple[str, ...]] = {}


_ENCODER: Final = msgspec.json.Encoder()
_NOBODY: Final = User(name="", method="anonymous")
_HEADER_LENGTH_MAX, _URI_LENGTH_MAX = 1024, 8192
_EVENTS: Final = {"response-started": "stream started", "response-complete": "request"}


def encode_entry(timestamp: datetime, entry: AuditEntry, level: Level) -> bytes:
    """Encode an entry as one line of JSON, with secrets redacted."""
    line = _to_audit_line(timestamp, entry, level)
    try:
        return _ENCODER.encode(line)
    except UnicodeEncodeError:
        # A client sent bytes that are not UTF-8.
        escaped = {
            name: _escape_surrogates(getattr(line, name)) for name in _AuditLine.__struct_fields__
        }
        return _ENCODER.encode(replace(line, **escaped))


def _to_audit_line(timestamp: datetime, entry: AuditEntry, level: Level) -> _AuditLine:
    user, action = entry.user, entry.action
    permission, impersonated = action.permission, entry.impersonated or _NOBODY
    return _AuditLine(
        timestamp,
        "info",
        "decube.audit",
        _EVENTS[entry.stage],
        entry.request_id,
        user.name,
        user.groups,
        user.method,
        entry.address,
        permission.verb,
        "allowed" if entry.is_allowed else "refused",
        entry.status,
        round(entry.duration_s * 1000, 3),
        user.credential,
        permission.group,
        permission.resource,
        action.namespace,
        action.name,
        redact_text(action.path) if action.path else "",
        redact_text(entry.reason) if entry.reason else "",
        redact_body(entry.request_body) if level >= Level.REQUEST else UNSET,
        redact_body(entry.response_body) if level >= Level.REQUEST_RESPONSE else UNSET,
        api_version=entry.api_version,
        subresource=permission.resource.partition("/")[2],
        request_uri=redact_uri(entry.request_uri[:_URI_LENGTH_MAX]),
        user_agent=entry.user_agent[:_HEADER_LENGTH_MAX],
        forwarded_for=entry.forwarded_for[:_HEADER_LENGTH_MAX],
        user_uid=user.uid,
        user_extra=dict(user.extra),
        impersonated_user=impersonated.name,
        impersonated_groups=impersonated.groups,
        impersonated_uid=impersonated.uid,
        impersonated_extra=dict(impersonated.extra),
    )


def _escape_surrogates(value: Any) -> Any:  # noqa: ANN401 - the value of any field
    if isinstance(value, tuple):
        return tuple(map(_escape_surrogates, value))
    return value.encode(errors="backslashreplace").decode() if isinstance(value, str) else value


def encode_notice(timestamp: datetime, event: str, **fields: object) -> bytes:
    """Encode a warning about the audit log itself, such as lost entries."""
    head = {"timestamp": timestamp, "level": "warning", "logger": "decube.audit", "event": event}
    return _ENCODER.encode({**head, **fields})


def encode_size(body: bytes) -> bytes:
    """Return the placeholder for a body that is too large to log."""
    return b'{"bytes":%d}' % len(body) if body else b""
