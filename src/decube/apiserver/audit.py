"""Audit logging of the Kubernetes API, with the fields of kube-apiserver's audit events.

Every request is logged at the stage `response-complete`. Watches and connections to pods are also
logged at `response-started`.
"""

from __future__ import annotations

import hmac
import re
from typing import TYPE_CHECKING, Final, cast

from msgspec.structs import replace

from decube.access.permissions import Attributes, Permission, Verb
from decube.access.users import ADMINISTRATORS, ANONYMOUS, User
from decube.apiserver.auth.access_control import name_from_field_selector
from decube.apiserver.http.request_info import RequestInfo, parse_request_info
from decube.client.kubernetes.own_api import OWN_CALL_HEADER, OWN_CALL_PROOF
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.serving.rest.errors import REQUEST_ID_KEY
from decube.serving.rest.transport.connection import address_of

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from decube.access.audit.log import AuditLog
    from decube.access.audit.policy import Stage
    from decube.access.guard import Guard
    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.http.responses import Response
    from decube.serving.rest.asgi import Message, Send


_CLOCK: Final = SystemClock()
_IDS: Final = RandomIds()
_UNAUTHORIZED, _FORBIDDEN, _INTERNAL = 401, 403, 500
_REQUEST_ID: Final = re.compile(r"[A-Za-z0-9._~+/=-]{1,128}")
_NAME_LENGTH_MAX: Final = 256


class Auditor:
    """Creates each request's audit context. Without an audit log, nothing is recorded."""

    def __init__(self, guard: Guard) -> None:
        self._guard = guard

    def begin_request_audit(
        self, request: ApiRequest, started_s: float
    ) -> RequestAuditContext | None:
        """Return the audit context of a new request, or None without an audit log."""
        log = self._guard.audit
        return None if log is None else RequestAuditContext(log, request, started_s)


class RequestAuditContext:
    """Collects and writes one request's audit events."""

    __slots__ = ("_body", "_id", "_log", "_request", "_started_s", "_status", "header")

    def __init__(self, log: AuditLog, request: ApiRequest, started_s: float) -> None:
        self._log = log
        self._request = request
        self._started_s = started_s
        self._id = _get_or_generate_audit_id(request)
        self._status, self._body = _INTERNAL, b""
        self.header = b"audit-id", self._id.encode()

    def remember_response_for_audit(self, response: Response) -> None:
        """Keep a response's status and JSON body for the audit event, before protobuf encoding."""
        self._status, self._body = response.status, response.body

    def wrap_send_for_audit(self, send: Send, *, is_long_running: bool) -> Send:
        """Wrap the ASGI `send` to record a streamed response's status code and add `Audit-Id`."""

        def send_and_record_status(message: Message) -> Awaitable[None]:
            if message["type"] == "http.response.start":
                self._status = message["status"]
                message["headers"] = [*message["headers"], self.header]
                if is_long_running:
                    self._write_audit_event("response-started")
            return send(message)

        return send_and_record_status

    def log_response_complete(self) -> None:
        """Write the request's audit event for the stage `response-complete`."""
        self._write_audit_event("response-complete")

    def _write_audit_event(self, stage: Stage) -> None:
        log, request = self._log, self._request
        info = _request_info_for_audit(request)
        attributes = _audited_request_attributes(request, info)
        user, impersonated = _audited_users(request)
        is_allowed = self._status not in (_UNAUTHORIZED, _FORBIDDEN)
        # Bodies of non-resource URLs can hold credentials, which the audit policy cannot exclude.
        has_object = is_allowed and request.target is not None
        has_request = has_object and log.has_request_body(user, attributes)
        has_response = has_object and log.has_response_body(user, attributes)
        query = request.scope["query_string"].decode("latin-1")
        log.record(
            log.Entry(
                request_id=self._id,
                user=user,
                impersonated=impersonated,
                address=address_of(request.scope),
                forwarded_for=request.header(b"x-forwarded-for") or request.header(b"x-real-ip"),
                user_agent=request.header(b"user-agent"),
                request_uri=f"{request.path}?{query}" if query else request.path,
                api_version=info.version,
                action=attributes,
                is_allowed=is_allowed,
                status=self._status,
                reason=request.failure_reason or request.audited_details,
                duration_s=_CLOCK.monotonic_s() - self._started_s,
                stage=stage,
                request_body=request.content if has_request else b"",
                response_body=self._body if has_response else b"",
            )
        )


def _audited_users(request: ApiRequest) -> tuple[User, User | None]:
    """Return who has acted, and as whom. What the server does for a user is that user's act."""
    user, impersonator = request.user or ANONYMOUS, request.impersonator
    if impersonator is None:
        return user, None
    proof = request.header(OWN_CALL_HEADER.encode()).encode()
    is_own_call = hmac.compare_digest(proof, OWN_CALL_PROOF.encode())
    if is_own_call and ADMINISTRATORS in impersonator.groups:
        return replace(user, method="internal"), None
    return impersonator, user


def _request_info_for_audit(request: ApiRequest) -> RequestInfo:
    if (target := request.audited_target) is None:
        return parse_request_info(request.method, request.path, request.query)
    kind = target.kind
    return RequestInfo(
        target.verb,
        kind.group,
        kind.version,
        kind.resource,
        target.subresource,
        target.authorization_namespace,
        target.name,
    )


def _audited_request_attributes(request: ApiRequest, info: RequestInfo) -> Attributes:
    """Return the verb, resource, namespace and name (or URL path) for a request's audit event."""
    options = request.write_options
    name = info.name or request.object_name or (options.created_name if options else "")
    name = (name or name_from_field_selector(info.verb, request.query))[:_NAME_LENGTH_MAX]
    resource = f"{info.resource}/{info.subresource}" if info.subresource else info.resource
    permission = Permission(cast("Verb", info.verb), resource, info.group)
    return Attributes(permission, info.namespace, name, "" if resource else request.path)


def _get_or_generate_audit_id(request: ApiRequest) -> str:
    """Return the `Audit-Id` or `X-Request-Id` header, else the server's request ID or a new one."""
    request_id = request.header(b"audit-id") or request.header(b"x-request-id")
    if _REQUEST_ID.fullmatch(request_id):
        return request_id
    return request.scope.get("state", {}).get(REQUEST_ID_KEY) or _IDS.request_id()
