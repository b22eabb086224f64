"""Access control of the gRPC API: who calls, whether that is allowed, and the audit entry."""

from __future__ import annotations

import asyncio
import ssl
from contextlib import asynccontextmanager
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote

from decube.access.guard import ABSENT, Presented
from decube.access.guarded_mode import is_open
from decube.access.permissions import PUBLIC, Attributes, namespace_wanted
from decube.access.users import User
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Denied, Unauthenticated, mapping_of
from decube.kit.ids import RandomIds
from decube.serving.open_streams import Permit
from decube.serving.part import Caller

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from google.protobuf.message import Message
    from grpc.aio import ServicerContext

    from decube.access.audit.policy import Stage
    from decube.access.guard import Guard
    from decube.access.guarded_mode import GuardedMode
    from decube.serving.part import GrpcCall

_OK, _INTERNAL = 200, 500
_CLOCK: Final = SystemClock()
_IDS: Final = RandomIds()


class GrpcAccess:
    """The guard, for calls."""

    def __init__(self, guard: Guard, mode: GuardedMode | None = None) -> None:
        self._guard = guard
        self._mode = mode

    def needs_nothing(self, declared: GrpcCall) -> bool:
        """Return whether a call can run without `admit`."""
        if self._guard.is_on or self._guard.audit is not None:
            return False
        return not declared.gets_caller and self._mode_of(declared) is None

    def _mode_of(self, declared: GrpcCall) -> GuardedMode | None:
        """Return what decides about a call while access control is off; None for an open one."""
        return None if is_open(declared.permission) else self._mode

    @asynccontextmanager
    async def admit(
        self, declared: GrpcCall, request: Message, context: ServicerContext[Any, Any]
    ) -> AsyncIterator[Admitted]:
        """Serve a call in this context if its caller may do that; then write the audit entry.

        Raises `Denied` and `Unauthenticated`.
        """
        mode = self._mode_of(declared)
        admitted = Admitted(self._guard, mode, declared, request, context)
        caller = admitted.caller
        try:
            if declared.token and not caller.authorization:
                caller.authorization = await _authorization_in(request, declared, caller.address)
            # A token counts before the certificate, which takes longer to find.
            if (self._guard.is_on or mode is not None) and not caller.authorization:
                admitted.certificate = _certificate(context)
            await admitted.check()
            admitted.is_allowed = True
            yield admitted
        except DecubeError as error:
            admitted.status, admitted.reason = mapping_of(error).http_status, error.message
            # The call itself refuses what only its request shows.
            if isinstance(error, Denied | Unauthenticated):
                admitted.is_allowed = False
            raise
        except asyncio.CancelledError:
            # The client of a stream ends it when it has seen enough.
            admitted.status = _OK if admitted.is_stream else _INTERNAL
            raise
        except BaseException:
            admitted.status = _INTERNAL
            raise
        finally:
            admitted.record()


class Admitted:
    """A call that is served, and what its audit entry says. `status` is the HTTP status."""

    def __init__(
        self,
        guard: Guard,
        mode: GuardedMode | None,
        declared: GrpcCall,
        request: Message,
        context: ServicerContext[Any, Any],
    ) -> None:
        self._guard = guard
        self._mode = mode
        self._is_public = declared.permission == PUBLIC
        self._wanted = _attributes_of(declared, request)
        self._request = request
        self._context = context
        self._request_id = _IDS.request_id()
        self._began_s = _CLOCK.monotonic_s()
        self.caller = Caller(_metadata(context, "authorization"), _address(context), self.check)
        self.certificate: bytes | None = None
        self.is_allowed = self.is_stream = False
        self.status, self.reason = _OK, ""
        self.response: Message | None = None

    async def check(self) -> None:
        """Check token and permission, also again while a stream runs."""
        # A public call can have a secret of its own in the metadata.
        if self._is_public:
            return
        caller = self.caller
        presented = Presented(caller.authorization, self.certificate, caller.address)
        if self._guard.is_on:
            user = self._guard.authenticate(presented)
            caller.user = user if isinstance(user, User) else await user
            self._guard.check(caller.user, self._wanted)
        elif self._mode is not None:
            caller.user = await self._mode.admit(presented, self._wanted)
            self._mode.check(caller.user, self._wanted)

    def permit(self) -> Permit:
        """Return how a stream is revalidated. Equal calls of one client share their checks."""
        return Permit((self.caller.authorization, self.certificate, self._wanted), self.check)

    def record(self, stage: Stage = "response-complete") -> None:
        """Write an audit entry, if there is a log."""
        audit = self._guard.audit
        if audit is None:
            return
        user, wanted = self.caller.user, self._wanted
        request_body = response_body = b""
        if self.is_allowed and audit.has_request_body(user, wanted):
            request_body = json_of(self._request, audit.body_bytes_max)
        if self.response is not None and audit.has_response_body(user, wanted):
            response_body = json_of(self.response, audit.body_bytes_max)
        audit.record(
            audit.Entry(
                request_id=self._request_id,
                user=user,
                address=self.caller.address,
                wanted=wanted,
                is_allowed=self.is_allowed,
                status=self.status,
                reason=self.reason or _reason_in(self.response),
                duration_s=_CLOCK.monotonic_s() - self._began_s,
                stage=stage,
                user_agent=_metadata(self._context, "user-agent"),
                request_body=request_body,
                response_body=response_body,
            )
        )


def _attributes_of(declared: GrpcCall, request: Any) -> Attributes:  # noqa: ANN401 - a message
    """Return what a call wants to do."""
    namespace = ""
    if declared.namespace:
        namespace = namespace_wanted(attrgetter(declared.namespace)(request))
    name = ""
    if declared.name:
        find = attrgetter(declared.name) if isinstance(declared.name, str) else declared.name
        name = find(request)
    return Attributes(declared.permission, namespace, name)


async def _authorization_in(request: Message, declared: GrpcCall, address: str) -> str:
    """Return the token in a message as metadata would have it."""
    token: str = attrgetter(declared.token)(request)
    if declared.find_token is not None:
        token = await declared.find_token(token, address)
    return f"Bearer {token}" if token else ""


def _reason_in(response: Message | None) -> str:
    """Return why an answered call changed nothing, "" if it did."""
    error: str = getattr(response, "error", "")
    return error or ("" if getattr(response, "deleted", True) else ABSENT)


def _metadata(context: ServicerContext[Any, Any], wanted: str) -> str:
    for name, value in context.invocation_metadata() or ():
        if name == wanted:
            return value.decode("latin-1") if isinstance(value, bytes) else value
    return ""


def _certificate(context: ServicerContext[Any, Any]) -> bytes | None:
    """Return the caller's certificate in DER, which the handshake has verified."""
    found = context.auth_context().get("x509_pem_cert")
    return ssl.PEM_cert_to_DER_cert(next(iter(found)).decode()) if found else None


def _address(context: ServicerContext[Any, Any]) -> str:
    """Return the IP address in `ipv4:127.0.0.1:54321` or `ipv6:%5B::1%5D:54321`."""
    _, _, address = unquote(context.peer() or "").partition(":")
    return address.rpartition(":")[0].strip("[]")


# MERGED Messages as JSON, for the audit log.


def json_of(message: Message, bytes_max: int) -> bytes:
    """Return a message as JSON, with the names of its fields in the contract.

    A message that would be larger is returned in its own encoding, because JSON takes much longer.
    """
    from google.protobuf import json_format  # noqa: PLC0415 - only a log with bodies needs it

    if message.ByteSize() > bytes_max:
        return message.SerializeToString()
    try:
        text = json_format.MessageToJson(message, indent=None, preserving_proto_field_name=True)
    except (json_format.Error, ValueError):
        # JSON has no form for some texts in a field mask.
        return message.SerializeToString()
    return text.encode()
