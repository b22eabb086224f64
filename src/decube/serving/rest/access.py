"""Access control of the REST API: who sends a request, whether it is allowed, and its audit entry.

The user is known before the route, the permission after it. Without access control, `GuardedMode`
decides after the route; requests to open routes then only pass checks of attributes.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from decube.access.guard import ABSENT, Presented
from decube.access.guarded_mode import is_guarded, is_open
from decube.access.permissions import Attributes, Permission, Verb
from decube.access.users import ANONYMOUS, OWNER, User
from decube.kit.errors import DecubeError, Unauthenticated
from decube.serving.open_streams import Permit
from decube.serving.rest.errors import DENIAL_KEY, REQUEST_ID_KEY
from decube.serving.rest.headers import HEADERS_KEY
from decube.serving.rest.permissions import PERMISSION, attributes_of
from decube.serving.rest.responses import Deleted, json_response
from decube.serving.rest.transport.connection import (
    address_of,
    certificate_of,
    is_owner,
    peer_identity_of,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

    from litestar import Request
    from litestar.types import Scope

    from decube.access.audit.policy import Stage
    from decube.access.guard import Guard
    from decube.access.guarded_mode import GuardedMode
    from decube.access.web_sessions import WebSessions

_USER_KEY: Final = "decube.user"
_WANTED_KEY: Final = "decube.wanted"
_OBJECT_KEY: Final = "decube.object"
_BODY_KEY: Final = "decube.body"
_NAME_LENGTH_MAX: Final = 256
_NOT_DELETED: Final = json_response(200, Deleted(deleted=False)).body
_VERBS: Final[Mapping[str, Verb]] = {
    "GET": "get",
    "POST": "create",
    "PUT": "update",
    "PATCH": "patch",
    "DELETE": "delete",
}


class RestAccess:
    """The guard, for requests of REST."""

    def __init__(self, guard: Guard, mode: GuardedMode | None = None) -> None:
        self._guard = guard
        self._mode = mode

    @property
    def keeps_bodies(self) -> bool:
        """Whether the audit log wants the bodies of some requests."""
        return self._guard.audit is not None and self._guard.audit.has_bodies

    async def identify(self, scope: Scope, headers: Mapping[bytes, bytes]) -> None:
        """Find the user of a request. Raises `Unauthenticated` and `Exhausted`."""
        if not self._guard.is_on:
            return
        state = scope["state"]
        if is_owner(scope):
            state[_USER_KEY] = OWNER
            return
        # A stream that ends because of its token still belongs to its user.
        state.setdefault(_USER_KEY, ANONYMOUS)
        try:
            user = self._guard.authenticate(_presented(scope, headers))
            state[_USER_KEY] = user if isinstance(user, User) else await user
        except DecubeError as error:
            state[DENIAL_KEY] = error.message
            raise

    async def authorize(self, request: Request[Any, Any, Any]) -> None:
        """Check the permission that the route declares. Raises `Denied` and `Unauthenticated`."""
        declared = request.route_handler.opt[PERMISSION]
        mode = None if is_open(declared.permission) else self._mode
        if not self._guard.is_on and self._guard.audit is None and mode is None:
            return
        request.scope["state"][_WANTED_KEY] = await attributes_of(declared, request)
        if self._guard.is_on:
            self._check(request.scope)
        elif mode is not None:
            await _admit(mode, request.scope)

    async def keep_body(self, request: Request[Any, Any, Any]) -> None:
        """Keep the body of an allowed request for the audit log, if that wants it."""
        audit = self._guard.audit
        if audit is None or not audit.has_bodies:
            return
        state = request.scope["state"]
        has_body = "body" in request.route_handler.parsed_fn_signature.parameters
        if has_body and audit.has_request_body(user_of(request.scope), state[_WANTED_KEY]):
            state[_BODY_KEY] = await request.body()

    async def recheck(self, scope: Scope) -> None:
        """Check a long request again: its token, its permission and access control can change.

        Raises like `identify` and `authorize`.
        """
        await check_session(scope)
        state = scope["state"]
        if not self._guard.is_on:
            wanted = state.get(_WANTED_KEY)
            if self._mode is not None and wanted is not None and is_guarded(wanted.permission):
                await _admit(self._mode, scope)
            return
        if _WANTED_KEY not in state:
            raise Unauthenticated("access control was turned on: send the request again")
        await self.identify(scope, state[HEADERS_KEY])
        self._check(scope)

    def permit_of(self, scope: Scope) -> Permit:
        """Return how a stream is revalidated. Equal requests of one client share their checks."""
        state = scope["state"]
        credential = (
            state[HEADERS_KEY].get(b"authorization"),
            session_of(scope),
            *peer_identity_of(scope).items(),
            state.get(_WANTED_KEY),
        )
        return Permit(credential, partial(self.recheck, scope))

    def _check(self, scope: Scope) -> None:
        state = scope["state"]
        try:
            self._guard.check(user_of(scope), state[_WANTED_KEY])
        except DecubeError as error:
            state[DENIAL_KEY] = error.message
            raise

    def record(
        self,
        scope: Scope,
        status: int,
        duration_s: float = 0.0,
        body: bytes = b"",
        stage: Stage = "response-complete",
    ) -> None:
        """Write an audit entry of a request. `body` is that of the response."""
        audit = self._guard.audit
        if audit is None:
            return
        state = scope["state"]
        user, wanted = user_of(scope), state.get(_WANTED_KEY)
        if wanted is not None and (name := state.get(_OBJECT_KEY)):
            wanted = Attributes(wanted.permission, wanted.namespace, name)
        is_allowed = DENIAL_KEY not in state
        has_body = is_allowed and wanted is not None and audit.has_response_body(user, wanted)
        audit.record(
            audit.Entry(
                request_id=state[REQUEST_ID_KEY],
                user=user,
                address=address_of(scope),
                wanted=wanted or _without_route(scope),
                is_allowed=is_allowed,
                status=status,
                reason=ABSENT if body == _NOT_DELETED else state.get(DENIAL_KEY, ""),
                duration_s=duration_s,
                stage=stage,
                user_agent=state.get(HEADERS_KEY, {}).get(b"user-agent", b"").decode("latin-1"),
                request_body=state.get(_BODY_KEY, b"") if is_allowed else b"",
                response_body=body if has_body else b"",
            )
        )


def _presented(scope: Scope, headers: Mapping[bytes, bytes]) -> Presented:
    authorization = headers.get(b"authorization", b"").decode("latin-1")
    # A token counts before the certificate.
    certificate = None if authorization else certificate_of(scope)
    return Presented(authorization, certificate, address_of(scope))


async def _admit(mode: GuardedMode, scope: Scope) -> None:
    """Identify and check the user of a request while access control is off."""
    state = scope["state"]
    presented, wanted = _presented(scope, state[HEADERS_KEY]), state[_WANTED_KEY]
    try:
        state[_USER_KEY] = OWNER if is_owner(scope) else await mode.admit(presented, wanted)
        mode.check(state[_USER_KEY], wanted)
    except DecubeError as error:
        state[DENIAL_KEY] = error.message
        raise


def _without_route(scope: Scope) -> Attributes:
    """Return the attributes of a request that was refused before its route was found."""
    verb = _VERBS.get(str(dict(scope).get("method")), "get")
    return Attributes(Permission(verb, ""), path=scope["path"])


def set_user(scope: Scope, user: User) -> None:
    """Set the user of a request that its route identifies, for the audit log."""
    scope["state"][_USER_KEY] = user


def set_object(scope: Scope, name: str) -> None:
    """Name the object of a request for the audit log, if its path does not, such as a new one."""
    scope["state"][_OBJECT_KEY] = name[:_NAME_LENGTH_MAX]


def user_of(scope: Scope) -> User:
    """Return the user of a request: anonymous on open routes without access control."""
    user: User = scope["state"].get(_USER_KEY, ANONYMOUS)
    return user


# MERGED The session of the web page that sent a request. Its streams end with it.

_TOKEN_KEY: Final = "decube.web-session"  # noqa: S105 - the name of a field
_SESSIONS_KEY: Final = "decube.web-sessions"


def set_session(scope: Scope, sessions: WebSessions, token: bytes) -> None:
    """Record that a page sent a request. `token` is its `Authorization`."""
    scope["state"] |= {_TOKEN_KEY: token, _SESSIONS_KEY: sessions}


def session_of(scope: Scope) -> bytes | None:
    """Return the token of a request's session, None if no page sent it."""
    token: bytes | None = scope.get("state", {}).get(_TOKEN_KEY)
    return token


async def check_session(scope: Scope) -> None:
    """Raise `Unauthenticated` if the session of a request has ended."""
    if (token := session_of(scope)) is not None:
        await scope["state"][_SESSIONS_KEY].find(token)
