"""Authenticates and authorizes requests to the Kubernetes API."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import TYPE_CHECKING, Final, cast

from decube.access.authorization.rules import ALL
from decube.access.guard import RequestCredentials
from decube.access.permissions import Attributes, Permission, Verb, denial_message
from decube.access.users import ANONYMOUS, OWNER, User, tenant_of
from decube.apiserver.auth.impersonation import (
    IMPERSONATION_HEADERS,
    authorize_impersonation_headers,
)
from decube.apiserver.auth.signers import SignerAuthorizer
from decube.apiserver.http.request_info import parse_unknown_resource_request
from decube.apiserver.identity.join_tokens import is_join_token_secret
from decube.apiserver.job_resources.kinds import JOBS_GROUP, to_job_permission
from decube.kit.errors import Denied, Unauthenticated
from decube.kit.http.messages import bearer_token
from decube.kube.errors import StatusError, forbidden
from decube.kube.node_users import NODES_GROUP, node_name_of_user
from decube.serving.open_streams import Permit
from decube.serving.rest.sessions import check_session, session_of
from decube.serving.rest.transport.connection import address_of, admit, certificate_of, is_owner

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.access.control import AlwaysOnGuard
    from decube.apiserver.auth.node_authorizer import NodeAuthorizer
    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.http.request_info import ResourceRequest
    from decube.apiserver.identity.account_tokens import ServiceAccountAuthenticator
    from decube.apiserver.identity.ledger import CredentialLedger
    from decube.kube.metadata import Object

_PATH_VERBS: Final[Mapping[str, Verb]] = {
    "GET": "get",
    "POST": "create",
    "PUT": "update",
    "PATCH": "patch",
    "DELETE": "delete",
}
_INTERACTIVE_SUBRESOURCES: Final = ("attach", "exec", "portforward")
"""Their WebSocket upgrade is a GET, but they require the verb `create` too."""
_ACCOUNTS_GROUP: Final = "system:serviceaccounts"
_EVERYTHING: Final = Attributes(Permission(cast("Verb", ALL), ALL, ALL))
_NAME_SELECTOR: Final = re.compile(r"metadata\.name==?([^=]+)")
_JOB_SELECTOR: Final = re.compile(r"spec\.job==?([^=]+)")


class ApiServerAccessControl:
    """Authenticates requests, and authorizes them with RBAC and the node authorizer."""

    def __init__(
        self,
        guard: AlwaysOnGuard,
        accounts: ServiceAccountAuthenticator,
        node_authorizer: NodeAuthorizer,
    ) -> None:
        self.signers = SignerAuthorizer(guard)
        self.ledger: CredentialLedger | None = None
        self._guard = guard
        self._node_authorizer = node_authorizer
        self._accounts = accounts

    async def authenticate_request(self, request: ApiRequest) -> User:
        """Set and return `request.user`, after any impersonation. Raises `StatusError`."""
        credential = _credentials_from_request(request)
        try:
            user = await self._authenticate_credential(credential)
            if self.ledger is not None and credential is not None and user is not ANONYMOUS:
                _record_use(self.ledger, credential, user, request)
        except Unauthenticated as error:
            raise StatusError("Unauthorized", error.message) from error
        request.user, request.new_permit = user, self._new_permit
        if user is not ANONYMOUS:
            admit(request.scope, user)
        if request.has_any_header(IMPERSONATION_HEADERS):
            request.user = authorize_impersonation_headers(self._guard, user, request)
            request.impersonator = user
        return request.user

    def _new_permit(self, request: ApiRequest) -> Permit:
        """Return callbacks that repeat authentication and authorization while a stream is open."""
        scope, credential = request.scope, _credentials_from_request(request)
        user = request.user or ANONYMOUS
        registration = self._node_authorizer.node_create_revision(user)

        async def reauthenticate() -> object:
            current = credential
            if (renewed := await check_session(scope)) and current is not None:
                current = current._replace(authorization=renewed.decode("latin-1"))
            holder = await self._authenticate_credential(current)
            if self.ledger is not None and current is not None and current.certificate:
                self.ledger.check_certificate(current.certificate, holder.name)
            return self._guard.policy_version, self._node_authorizer.permissions_version(user)

        def reauthorize() -> None:
            if registration and registration != self._node_authorizer.node_create_revision(user):
                raise Denied(f'node "{node_name_of_user(user)}" was deleted')
            try:
                self._authorize_again(user, request)
            except StatusError as error:
                raise Denied(error.message) from error
            if request.reauthorize_parts is not None:
                request.reauthorize_parts()

        key = credential, session_of(scope), user
        is_of_node = request.impersonator is None and bool(node_name_of_user(user))
        return Permit(key, reauthenticate, reauthorize, is_of_node)

    def _authorize_again(self, user: User, request: ApiRequest) -> None:
        if request.impersonator is not None:
            authorize_impersonation_headers(self._guard, request.impersonator, request)
        if request.target is not None:
            self.authorize_resource_request(user, request.target, request.query)
        for target in request.required_targets:
            self.authorize(user, target)

    async def _authenticate_credential(self, credential: RequestCredentials | None) -> User:
        """Return the user that a credential identifies. Raises `Unauthenticated`."""
        if credential is None:
            return OWNER
        if token := bearer_token(credential.authorization):
            identified = await self._accounts.authenticate_token(token)
            if identified is not None:
                await self._guard.require_serving()
                return identified.user
        result = self._guard.authenticate(credential)
        return result if isinstance(result, User) else await result

    def authorize_resource_request(
        self, user: User, target: ResourceRequest, query: Mapping[str, str]
    ) -> None:
        """Authorize a resource request by its path and query. Raises `StatusError`."""
        self.authorize(user, target, query)
        if target.verb == "get" and target.subresource in _INTERACTIVE_SUBRESOURCES:
            self.authorize(user, target._replace(verb="create"))

    def authorize(
        self, user: User, target: ResourceRequest, query: Mapping[str, str] | None = None
    ) -> None:
        """Authorize a verb on a resource, by node authorizer or RBAC. Raises `StatusError`."""
        if NODES_GROUP in user.groups and self._node_authorizer.allows(user, target, query or {}):
            return
        name = target.name or (name_from_field_selector(target.verb, query) if query else "")
        action = _attributes_of(target, name, query)
        try:
            self._guard.check(user, action)
        except (Denied, Unauthenticated) as error:
            raise forbidden(target.kind, name, denial_message(user.name, action)) from error

    def confining_namespace(self, user: User | None, target: ResourceRequest) -> str:
        """Return the namespace of an authorized request, unless the user may make it in all."""
        namespace = target.authorization_namespace
        if not namespace or user is None or NODES_GROUP in user.groups:
            return ""
        everywhere = Attributes(_attributes_of(target, "", None).permission)
        return "" if self._guard.allows(user, everywhere) else namespace

    def tenant_of(self, user: User, target: ResourceRequest | None) -> str:
        """Return whose share of a limit an authorized request takes."""
        return tenant_of(user.name, self.confining_namespace(user, target) if target else "")

    def authorize_node_credential_issuance(self, user: User) -> None:
        """Require cluster-admin to issue join tokens or node certificates. Raises `StatusError`."""
        self.require_cluster_admin(user, "issue credentials for nodes")

    def require_cluster_admin(self, user: User, action: str) -> None:
        """Raise `StatusError` unless a user may do everything."""
        try:
            self._guard.check(user, _EVERYTHING)
        except (Denied, Unauthenticated) as error:
            message = f'User "{user.name}" cannot {action}: that needs the role cluster-admin'
            raise StatusError("Forbidden", message) from error

    async def authorize_join_token_secret_write(
        self, user: User, secret: Object, _: Object | None
    ) -> None:
        """Require cluster-admin to write a join (bootstrap) token Secret. Raises `StatusError`."""
        if is_join_token_secret(secret):
            self.authorize_node_credential_issuance(user)

    def authorize_unknown_resource_request(self, user: User, request: ApiRequest) -> None:
        """Authorize a request whose path names no served resource. Raises `StatusError`.

        Permission for either the resource or the non-resource URL suffices. An authorized client
        thus gets 404, not 403, if a CRD is not installed.
        """
        if target := parse_unknown_resource_request(request.method, request.path, request.query):
            with suppress(StatusError):
                self.authorize(user, target, request.query)
                return
        self.authorize_non_resource_url(user, request)

    def authorize_non_resource_url(self, user: User, request: ApiRequest) -> None:
        """Authorize a request for a non-resource URL, such as `/apis`. Raises `StatusError`."""
        verb, path = _PATH_VERBS.get(request.method, "get"), request.path
        try:
            self._guard.check(user, Attributes(Permission(verb, ""), path=path))
        except (Denied, Unauthenticated) as error:
            message = f'forbidden: User "{user.name}" cannot {verb} path "{path}"'
            raise StatusError("Forbidden", message) from error


def _record_use(
    ledger: CredentialLedger, credential: RequestCredentials, user: User, request: ApiRequest
) -> None:
    """Record a verified credential. Raises `Unauthenticated` if its CA or key is too old."""
    if credential.certificate:
        ledger.admit_certificate(credential.certificate, user, credential.address)
    elif user.method == "jwt" and _ACCOUNTS_GROUP in user.groups and user.uid:
        token, line = bearer_token(credential.authorization), f"{request.method} {request.path}"
        ledger.admit_account_token(token, user, credential.address, line)
    elif user.method != "run-token" and session_of(request.scope) is None:
        ledger.record_login(user, credential.address)


def _attributes_of(
    target: ResourceRequest, name: str, query: Mapping[str, str] | None
) -> Attributes:
    kind = target.kind
    resource = f"{kind.resource}/{target.subresource}" if target.subresource else kind.resource
    permission = Permission(cast("Verb", target.verb), resource, kind.group)
    if kind.group != JOBS_GROUP:
        return Attributes(permission, target.authorization_namespace, name)
    job = name_from_field_selector(target.verb, query or {}, _JOB_SELECTOR)
    return to_job_permission(Attributes(permission, target.namespace, name), job)


def _credentials_from_request(request: ApiRequest) -> RequestCredentials | None:
    """Return a request's credentials; None on the local admin Unix socket, which needs none."""
    authorization, scope = request.header(b"authorization"), request.scope
    if is_owner(scope):
        return None
    certificate = None if authorization else certificate_of(scope)
    return RequestCredentials(authorization, certificate, address_of(scope))


def name_from_field_selector(
    verb: str, query: Mapping[str, str], term: re.Pattern[str] = _NAME_SELECTOR
) -> str:
    """Return the name that a list's or watch's field selector requires with a `term`, or ""."""
    if verb not in ("list", "watch"):
        return ""
    selector = query.get("fieldSelector", "")
    if "\\" in selector:
        return ""  # an escaped comma does not end a term
    terms = map(term.fullmatch, selector.split(","))
    return next((match[1] for match in terms if match), "")
