"""Authentication, authorization and audit logging of REST requests.

The user is authenticated before routing, and authorized after it. Without access control,
`GuardedMode` does both after routing, and only for guarded routes. A request from the web page also
has a session; its streams end with that session.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.access.guard import ABSENT, Guard, RequestCredentials
from decube.access.guarded_mode import GuardedMode, is_open
from decube.access.permissions import Attributes, Permission, Verb
from decube.access.users import ANONYMOUS, OWNER, User
from decube.kit.errors import DecubeError, Unauthenticated
from decube.serving.open_streams import Permit
from decube.serving.rest.errors import DENIAL_KEY, REQUEST_ID_KEY
from decube.serving.rest.headers import HEADERS_KEY
from decube.serving.rest.permissions import attributes_of
from decube.serving.rest.responses import Deleted, json_response
from decube.serving.rest.routing import endpoint_of
from decube.serving.rest.sessions import check_session, session_of
from decube.serving.rest.transport.connection import (
    address_of,
    admit,
    certificate_of,
    is_body_pending,
    is_owner,
    peer_identity_of,
)

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.access.audit.policy import Stage
    from decube.serving.rest.asgi import Scope
    from decube.serving.rest.request import Request

_USER_KEY: Final = "decube.user"
_ATTRIBUTES_KEY: Final = "decube.attributes"
_OBJECT_KEY: Final = "decube.object"
_REASON_KEY: Final = "decube.reason"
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
    """Applies access control to REST requests."""

    def __init__(self, guard: Guard, mode: GuardedMode | None = None) -> None:
        self._guard = guard
        self._mode = mode

    async def authenticate(self, scope: Scope, headers: Mapping[bytes, bytes]) -> None:
        """Authenticate the user of a request. Raises `Unauthenticated` and `Exhausted`."""
        if not self._guard.is_on:
            admit(scope, ANONYMOUS)
            return
        state = scope["state"]
        if is_owner(scope):
            state[_USER_KEY] = OWNER
            return
        # A stream that ends because of its token still belongs to its user.
        state.setdefault(_USER_KEY, ANONYMOUS)
        try:
            user = self._guard.authenticate(_get_credentials(scope, headers))
            set_user(scope, user if isinstance(user, User) else await user)
        except DecubeError as error:
            state[DENIAL_KEY] = error.message
            raise

    async def authorize(self, request: Request) -> None:
        """Check the permission that the route declares. Raises `Denied` and `Unauthenticated`."""
        endpoint = endpoint_of(request.scope)
        required = endpoint.route.permission
        mode = None if is_open(required.permission) else self._mode
        if not self._guard.is_on and self._guard.audit is None and mode is None:
            return
        if required.namespace == "body" and is_body_pending(request.scope):
            self._deny_if_never_allowed(request.scope, required.permission)
        query = endpoint.signature.query_of(request.scope).values
        state = request.scope["state"]
        state[_ATTRIBUTES_KEY] = declared = await attributes_of(required, request, query)
        state[_ATTRIBUTES_KEY] = located = await endpoint.locate(request, declared)
        if located.name != declared.name:
            set_object(request.scope, declared.name)
        if self._guard.is_on:
            self._check_permission(request.scope)
        elif mode is not None:
            await _check_guarded_mode(mode, request.scope)

    async def keep_body(self, request: Request) -> None:
        """Save the body of an authorized request, if the audit policy records it."""
        audit = self._guard.audit
        if audit is None or not audit.has_bodies:
            return
        state = request.scope["state"]
        has_body = endpoint_of(request.scope).signature.body_type is not None
        if has_body and audit.has_request_body(user_of(request.scope), state[_ATTRIBUTES_KEY]):
            state[_BODY_KEY] = await request.body()

    async def recheck(self, scope: Scope) -> None:
        """Revalidate a long-running request, whose token or permission can have been revoked.

        Raises like `authenticate` and `authorize`.
        """
        renewed = await check_session(scope)
        state = scope["state"]
        if not self._guard.is_on:
            attributes = state.get(_ATTRIBUTES_KEY)
            if self._mode and attributes is not None and not is_open(attributes.permission):
                await _recheck_guarded_mode(self._mode, scope)
            return
        if _ATTRIBUTES_KEY not in state:
            raise Unauthenticated("access control was turned on: send the request again")
        headers = {b"authorization": renewed} if renewed else state[HEADERS_KEY]
        await self.authenticate(scope, headers)
        self._check_permission(scope)

    def permit_of(self, scope: Scope) -> Permit:
        """Return the callbacks that authenticate and authorize a running stream again."""
        state = scope["state"]
        credential = (
            state[HEADERS_KEY].get(b"authorization"),
            session_of(scope),
            *peer_identity_of(scope).items(),
            state.get(_ATTRIBUTES_KEY),
        )
        return Permit(credential, partial(self.recheck, scope))

    def _deny_if_never_allowed(self, scope: Scope, permission: Permission) -> None:
        """Deny a request without waiting for the body that names its namespace."""
        if self._guard.is_on and not self._guard.allows_any_object(user_of(scope), permission):
            scope["state"][_ATTRIBUTES_KEY] = Attributes(permission)
            self._check_permission(scope)

    def _check_permission(self, scope: Scope) -> None:
        state = scope["state"]
        try:
            self._guard.check(user_of(scope), state[_ATTRIBUTES_KEY])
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
        """Write the audit entry of a request. `body` is the response body."""
        audit = self._guard.audit
        if audit is None:
            return
        state = scope["state"]
        user, attributes = user_of(scope), state.get(_ATTRIBUTES_KEY)
        if attributes is not None and (name := state.get(_OBJECT_KEY)):
            attributes = Attributes(attributes.permission, attributes.namespace, name)
        is_allowed = DENIAL_KEY not in state
        reason = state.get(_REASON_KEY, "") if is_allowed else state[DENIAL_KEY]
        has_body = (
            is_allowed and attributes is not None and audit.has_response_body(user, attributes)
        )
        audit.record(
            audit.Entry(
                request_id=state[REQUEST_ID_KEY],
                user=user,
                address=address_of(scope),
                action=attributes or _attributes_without_route(scope),
                is_allowed=is_allowed,
                status=status,
                reason=ABSENT if body == _NOT_DELETED else reason,
                duration_s=duration_s,
                stage=stage,
                user_agent=state.get(HEADERS_KEY, {}).get(b"user-agent", b"").decode("latin-1"),
                request_body=state.get(_BODY_KEY, b"") if is_allowed else b"",
                response_body=body if has_body else b"",
            )
        )


def _get_credentials(scope: Scope, headers: Mapping[bytes, bytes]) -> RequestCredentials:
    authorization = headers.get(b"authorization", b"").decode("latin-1")
    # A token takes precedence over the certificate.
    certificate = None if authorization else certificate_of(scope)
    return RequestCredentials(authorization, certificate, address_of(scope))


async def _check_guarded_mode(mode: GuardedMode, scope: Scope) -> None:
    """Authenticate and authorize a request to a sensitive route while access control is off."""
    state = scope["state"]
    credentials, attributes = _get_credentials(scope, state[HEADERS_KEY]), state[_ATTRIBUTES_KEY]
    try:
        set_user(scope, OWNER if is_owner(scope) else await mode.admit(credentials, attributes))
        mode.check(state[_USER_KEY], attributes)
    except DecubeError as error:
        state[DENIAL_KEY] = error.message
        raise


async def _recheck_guarded_mode(mode: GuardedMode, scope: Scope) -> None:
    """Also end a stream that is open to all, if it shows more to a user whose token is revoked."""
    user = user_of(scope)
    await _check_guarded_mode(mode, scope)
    if user != ANONYMOUS and user_of(scope) == ANONYMOUS:
        set_user(scope, user)
        raise Unauthenticated("the credential of this request is no longer valid")


def _attributes_without_route(scope: Scope) -> Attributes:
    """Return the audit attributes of a request that was rejected before routing."""
    verb = _VERBS.get(str(dict(scope).get("method")), "get")
    return Attributes(Permission(verb, ""), path=scope["path"])


def set_user(scope: Scope, user: User) -> None:
    """Set the authenticated user, also for a handler that authenticates the request itself."""
    scope["state"][_USER_KEY] = user
    if user is not ANONYMOUS:
        admit(scope, user)


def set_action(scope: Scope, action: Attributes) -> None:
    """Set the audited action of a public route, which the default audit policy would omit."""
    scope["state"][_ATTRIBUTES_KEY] = action


def set_object(scope: Scope, name: str) -> None:
    """Set the audited object name if the path lacks it, as when creating an object."""
    scope["state"][_OBJECT_KEY] = name[:_NAME_LENGTH_MAX]


def set_dry_run(scope: Scope) -> None:
    """Record in the audit entry that a request changes nothing, because it is a dry run."""
    scope["state"][_REASON_KEY] = "dry run"


def user_of(scope: Scope) -> User:
    """Return the user of a request: anonymous on open routes without access control."""
    user: User = scope["state"].get(_USER_KEY, ANONYMOUS)
    return user
