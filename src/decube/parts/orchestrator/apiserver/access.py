"""Who sends a request to the Kubernetes API, and whether it is allowed."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import TYPE_CHECKING, Final, cast

from decube.access.authorization.rules import ALL
from decube.access.guard import Presented
from decube.access.permissions import Attributes, Permission, denial_message
from decube.access.users import ANONYMOUS, OWNER, User
from decube.kit.errors import Denied, Unauthenticated
from decube.parts.orchestrator.apiserver.impersonation import HEADERS, impersonated
from decube.parts.orchestrator.identity.join_tokens import is_join_token
from decube.parts.orchestrator.model.errors import StatusError, forbidden
from decube.parts.orchestrator.model.kinds import kind_of
from decube.parts.orchestrator.model.node_users import node_of
from decube.serving.open_streams import Permit
from decube.serving.rest.access import check_session, session_of
from decube.serving.rest.transport.connection import address_of, certificate_of, is_owner

if TYPE_CHECKING:
    from collections.abc import Mapping

    from litestar.types import Scope

    from decube.access.always_on import AlwaysOn
    from decube.access.permissions import Verb
    from decube.parts.orchestrator.apiserver.incoming import Incoming
    from decube.parts.orchestrator.apiserver.node_access import NodeAccess
    from decube.parts.orchestrator.apiserver.request import Target
    from decube.parts.orchestrator.identity.account_tokens import AccountTokens
    from decube.parts.orchestrator.model.metadata import Object

_PATH_VERBS: Final[Mapping[str, Verb]] = {
    "GET": "get",
    "POST": "create",
    "PUT": "update",
    "PATCH": "patch",
    "DELETE": "delete",
}
_SESSIONS: Final = ("attach", "exec", "portforward")
"""A WebSocket begins with GET, but the permission to read does not allow these."""
_EVERYTHING: Final = Attributes(Permission(cast("Verb", ALL), ALL, ALL))
_ONE_NAME: Final = re.compile(r"metadata\.name==?([^=]+)")


class Access:
    """The guard, for requests of Kubernetes' clients."""

    def __init__(self, guard: AlwaysOn, accounts: AccountTokens, nodes: NodeAccess) -> None:
        self._guard = guard
        self._nodes = nodes
        self._accounts = accounts

    async def user_of(self, request: Incoming) -> User:
        """Authenticate a request, and set and return its `user`. Raises `StatusError`."""
        try:
            user = await self._authenticate(_presented(request))
        except Unauthenticated as error:
            raise StatusError("Unauthorized", error.message) from error
        request.user = user
        if request.has_any(HEADERS):
            request.user = impersonated(self._guard, user, request)
            request.impersonator = user
        return request.user

    def permit_of(self, request: Incoming) -> Permit:
        """Return how a long response to an authorized request is revalidated."""
        scope, presented = cast("Scope", request.scope), _presented(request)
        user = request.user or ANONYMOUS
        registration = self._nodes.registration_of(user)

        async def authenticate() -> object:
            await check_session(scope)
            await self._authenticate(presented)
            return self._guard.policy_version, self._nodes.version_of(user)

        def authorize() -> None:
            if registration and registration != self._nodes.registration_of(user):
                raise Denied(f'node "{node_of(user)}" was deleted')
            try:
                if request.impersonator is not None:
                    impersonated(self._guard, request.impersonator, request)
                if request.target is not None:
                    self.check_request(user, request.target, request.query)
            except StatusError as error:
                raise Denied(error.message) from error

        return Permit((presented, session_of(scope), user), authenticate, authorize)

    async def _authenticate(self, presented: Presented | None) -> User:
        """Return the owner, a service account or another user. Raises `Unauthenticated`."""
        if presented is None:
            return OWNER
        scheme, _, token = presented.authorization.partition(" ")
        if scheme.lower() == "bearer":
            identified = await self._accounts.identify(token.strip())
            if identified is not None:
                return identified.user
        found = self._guard.authenticate(presented)
        return found if isinstance(found, User) else await found

    def check_request(self, user: User, target: Target, query: Mapping[str, str]) -> None:
        """Check all permissions that the path and query of a request need. Raises `StatusError`."""
        self.check(user, target, query)
        if target.verb == "get" and target.subresource in _SESSIONS:
            self.check(user, target._replace(verb="create"))

    def check(self, user: User, target: Target, query: Mapping[str, str] | None = None) -> None:
        """Check a request for objects. Raises `StatusError`."""
        kind = target.kind
        if self._nodes.allows(user, target, query or {}):
            return
        part = f"/{target.subresource}" if target.subresource else ""
        permission = Permission(cast("Verb", target.verb), f"{kind.resource}{part}", kind.group)
        name = target.name or selected_name(target.verb, query)
        # A namespace is in itself, so its own roles can allow to read it.
        namespace = target.name if kind.group_resource == "namespaces" else target.namespace
        action = Attributes(permission, namespace, name)
        try:
            self._guard.check(user, action)
        except (Denied, Unauthenticated) as error:
            raise forbidden(kind, name, denial_message(user.name, action)) from error

    def check_approval(self, user: User, request: Object) -> None:
        """Check that a user may approve requests to this signer. Raises `StatusError`."""
        signer = request["spec"]["signerName"]
        domain, _, _ = signer.partition("/")
        for name in (signer, f"{domain}/*"):
            wanted = Permission(cast("Verb", "approve"), "signers", "certificates.k8s.io")
            with suppress(Denied, Unauthenticated):
                self._guard.check(user, Attributes(wanted, name=name))
                return
        text = f'user not permitted to approve requests with signerName "{signer}"'
        kind = kind_of(request["apiVersion"], request["kind"])
        raise forbidden(kind, request["metadata"]["name"], text)

    def check_may_issue_join_tokens(self, user: User) -> None:
        """Check that a user is an administrator, since a token is an identity. Raises `StatusError`."""
        try:
            self._guard.check(user, _EVERYTHING)
        except (Denied, Unauthenticated) as error:
            text = (
                f'User "{user.name}" cannot issue credentials for nodes: that needs the role '
                "cluster-admin"
            )
            raise StatusError("Forbidden", text) from error

    async def check_secret(self, user: User, secret: Object, _: Object | None) -> None:
        """Keep users who may write Secrets from writing a join token. Raises `StatusError`."""
        if is_join_token(secret):
            self.check_may_issue_join_tokens(user)

    def check_path(self, user: User, request: Incoming) -> None:
        """Check a request that is not about objects. Raises `StatusError`."""
        verb, path = _PATH_VERBS.get(request.method, "get"), request.path
        try:
            self._guard.check(user, Attributes(Permission(verb, ""), path=path))
        except (Denied, Unauthenticated) as error:
            text = f'forbidden: User "{user.name}" cannot {verb} path "{path}"'
            raise StatusError("Forbidden", text) from error


def _presented(request: Incoming) -> Presented | None:
    """Return the credential of a request; None for the owner's socket, which needs none."""
    authorization, scope = request.header(b"authorization"), cast("Scope", request.scope)
    if is_owner(scope):
        return None
    certificate = None if authorization else certificate_of(scope)
    return Presented(authorization, certificate, address_of(scope))


def selected_name(verb: str, query: Mapping[str, str] | None) -> str:
    """Return the name of the only object that a list or watch can have, "" if there is none."""
    if not query or verb not in ("list", "watch"):
        return ""
    selector = query.get("fieldSelector", "")
    if "\\" in selector:
        return ""  # an escaped comma does not end a term
    terms = map(_ONE_NAME.fullmatch, selector.split(","))
    return next((found[1] for found in terms if found), "")
