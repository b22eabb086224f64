"""Authentication, authorization and audit logging of gRPC calls."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from decube.access.guard import ABSENT, Guard, RequestCredentials
from decube.access.guarded_mode import GuardedMode, is_open
from decube.access.permissions import PUBLIC, Attributes, requested_namespace
from decube.access.users import ANONYMOUS, User
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Denied, Unauthenticated, status_codes_for_error
from decube.kit.ids import RandomIds
from decube.serving.open_streams import Permit
from decube.serving.part import Caller, GrpcCall

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from google.protobuf.message import Message

    from decube.access.audit.policy import Stage
    from decube.serving.grpc.context import CallContext
    from decube.serving.part import Locate

_OK, _INTERNAL = 200, 500
_CLOCK: Final = SystemClock()
_IDS: Final = RandomIds()


class GrpcAccess:
    """Applies access control to gRPC calls."""

    def __init__(self, guard: Guard, mode: GuardedMode | None, stopping: asyncio.Event) -> None:
        self._guard = guard
        self._mode = mode
        self._stopping = stopping

    def can_skip_checks(self, call: GrpcCall) -> bool:
        """Return whether a call needs neither authorization nor an audit entry."""
        if self._guard.is_on or self._guard.audit is not None:
            return False
        return not call.gets_caller and self._guarded_mode_for(call) is None

    def _guarded_mode_for(self, call: GrpcCall) -> GuardedMode | None:
        """Return the check that a call needs even while access control is off, or None."""
        return None if is_open(call.permission) else self._mode

    async def deny_without_request(
        self, call: GrpcCall, empty_request: Message, context: CallContext
    ) -> None:
        """Raise like `authorize` if no request could be allowed, so that none is waited for."""
        mode = self._guarded_mode_for(call)
        needs_request = call.token and not context.metadata(b"authorization")
        if needs_request or call.permission == PUBLIC or not (self._guard.is_on or mode):
            return
        denied = AuthorizedCall(
            self._guard, mode, call, empty_request, context, stopping=self._stopping
        )
        try:
            await denied.check_any_object()
        except DecubeError as error:
            denied.note_error(error)
            denied.record()
            raise

    @asynccontextmanager
    async def authorize(
        self, call: GrpcCall, request: Message, context: CallContext
    ) -> AsyncIterator[AuthorizedCall]:
        """Authenticate and authorize a call, run the block, and write the audit entry.

        Raises `Denied` and `Unauthenticated`.
        """
        mode = self._guarded_mode_for(call)
        authorized = AuthorizedCall(
            self._guard, mode, call, request, context, stopping=self._stopping
        )
        caller = authorized.caller
        try:
            if call.token and not caller.authorization:
                caller.authorization = await _authorization_from_request(
                    request, call, caller.address
                )
            await authorized.check()
            authorized.is_allowed = True
            yield authorized
        except DecubeError as error:
            authorized.note_error(error)
            raise
        except asyncio.CancelledError:
            # The client of a stream ends it when it has seen enough.
            authorized.status = _OK if authorized.is_stream else _INTERNAL
            raise
        except BaseException:
            authorized.status = _INTERNAL
            raise
        finally:
            authorized.record()


class AuthorizedCall:
    """A call in progress, with the fields of its audit entry. `status` is an HTTP status."""

    def __init__(  # noqa: PLR0913 - the server's state, and the call
        self,
        guard: Guard,
        mode: GuardedMode | None,
        call: GrpcCall,
        request: Message,
        context: CallContext,
        *,
        stopping: asyncio.Event,
    ) -> None:
        self._guard = guard
        self._mode = mode
        self._is_public = call.permission == PUBLIC
        self._attributes = _attributes_of(call, request)
        self._locate = call.locate
        self._request = request
        self._context = context
        self._request_id = _IDS.request_id()
        self._started_s = _CLOCK.monotonic_s()
        self.caller = Caller(
            context.metadata(b"authorization"), context.address, self.check, stopping
        )
        self.is_allowed = self.is_stream = False
        self.status, self.reason = _OK, ""
        self.response: Message | None = None

    async def check(self) -> None:
        """Authenticate and authorize the caller. Called again while a stream runs."""
        # A public call can have a secret of its own in the metadata.
        if not self._is_public:
            await self._authenticate()
            if self._locate is not None:
                await self._locate_object(self._locate)
            self._check_permission()

    async def _locate_object(self, locate: Locate) -> None:
        declared = self._attributes
        self._attributes = await locate(self._request, self.caller.user, declared)
        self._locate = None
        if self._attributes.name != declared.name:
            self.caller.object_name = declared.name

    async def check_any_object(self) -> None:
        """Like `check`, but deny only a caller who lacks the permission for all objects."""
        permission = self._attributes.permission
        self._attributes = Attributes(permission)
        await self._authenticate()
        if not self._guard.allows_any_object(self.caller.user, permission):
            self._check_permission()

    @property
    def _certificate(self) -> bytes | None:
        """A token takes precedence over the certificate."""
        return None if self.caller.authorization else self._context.certificate

    async def _authenticate(self) -> None:
        caller = self.caller
        presented = RequestCredentials(caller.authorization, self._certificate, caller.address)
        if self._guard.is_on:
            user = self._guard.authenticate(presented)
            caller.user = user if isinstance(user, User) else await user
        elif self._mode is not None:
            caller.user = await self._mode.admit(presented, self._attributes)
        if caller.user is not ANONYMOUS:
            self._context.exchange.admit(caller.user)

    def _check_permission(self) -> None:
        if self._guard.is_on:
            self._guard.check(self.caller.user, self._attributes)
        elif self._mode is not None:
            self._mode.check(self.caller.user, self._attributes)

    def permit(self) -> Permit:
        """Return the callbacks that authenticate and authorize a running stream again."""
        return Permit((self.caller.authorization, self._certificate, self._attributes), self.check)

    def note_error(self, error: DecubeError) -> None:
        """Keep the error that ends the call for its audit entry."""
        self.status, self.reason = status_codes_for_error(error).http_status, error.message
        # A handler can deny a call because of fields in its request.
        if isinstance(error, Denied | Unauthenticated):
            self.is_allowed = False

    def record(self, stage: Stage = "response-complete") -> None:
        """Write an audit entry, if there is a log."""
        audit = self._guard.audit
        if audit is None:
            return
        user, attributes = self.caller.user, self._attributes
        if name := self.caller.object_name:
            attributes = Attributes(attributes.permission, attributes.namespace, name)
        request_body = response_body = b""
        if self.is_allowed and audit.has_request_body(user, attributes):
            request_body = _encode_for_audit(self._request, audit.body_bytes_max)
        if self.response is not None and audit.has_response_body(user, attributes):
            response_body = _encode_for_audit(self.response, audit.body_bytes_max)
        audit.record(
            audit.Entry(
                request_id=self._request_id,
                user=user,
                address=self.caller.address,
                action=attributes,
                is_allowed=self.is_allowed,
                status=self.status,
                reason=self.reason or _no_op_reason(self.response),
                duration_s=_CLOCK.monotonic_s() - self._started_s,
                stage=stage,
                user_agent=self._context.metadata(b"user-agent"),
                request_body=request_body,
                response_body=response_body,
            )
        )


def _attributes_of(call: GrpcCall, request: Any) -> Attributes:  # noqa: ANN401 - a message
    """Return the authorization attributes of a call: permission, namespace and name."""
    namespace = ""
    if call.namespace:
        namespace = requested_namespace(attrgetter(call.namespace)(request))
    name = ""
    if call.name:
        name_of = attrgetter(call.name) if isinstance(call.name, str) else call.name
        name = name_of(request)
    return Attributes(call.permission, namespace, name)


async def _authorization_from_request(request: Message, call: GrpcCall, address: str) -> str:
    """Return the token in a request field as an `authorization` value."""
    token: str = attrgetter(call.token)(request)
    if call.find_token is not None:
        token = await call.find_token(token, address)
    return f"Bearer {token}" if token else ""


def _no_op_reason(response: Message | None) -> str:
    """Return why a successful call changed nothing, for the audit log, or ""."""
    error: str = getattr(response, "error", "")
    return error or ("" if getattr(response, "deleted", True) else ABSENT)


def _encode_for_audit(message: Message, bytes_max: int) -> bytes:
    """Encode a message as JSON for the audit log, with the field names of the proto file.

    A message above `bytes_max` stays in protobuf's encoding, because JSON takes much longer.
    """
    from google.protobuf import json_format  # noqa: PLC0415 - only a log with bodies needs it

    if message.ByteSize() > bytes_max:
        return message.SerializeToString()
    try:
        encoded = json_format.MessageToJson(message, indent=None, preserving_proto_field_name=True)
    except json_format.Error, ValueError:
        # JSON has no form for some strings in a field mask.
        return message.SerializeToString()
    return encoded.encode()
