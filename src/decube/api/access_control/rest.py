"""The REST routes of access control: its state, tokens, and access reviews."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.access.permissions import Attributes, Permission
from decube.api.access_control.bodies import (
    AccessChange,
    AdministratorCreated,
    AllowedList,
    FirstAdministrator,
    ReceivedToken,
    RuleList,
    SignedTokenCreation,
    TokenCreated,
    TokenCreation,
    TokenList,
)
from decube.api.access_control.reviews import NAMESPACES_MAX
from decube.api.access_control.types import (
    AccessStatus,
    Decision,
    Identity,
    SignedTokenCreated,
    SignedTokenDraft,
    TokenDraft,
    Verification,
    view_of,
)
from decube.kit.errors import Invalid
from decube.serving.rest.access import set_object, set_user, user_of
from decube.serving.rest.asgi import Scope
from decube.serving.rest.headers import headers_of
from decube.serving.rest.parameters import ContinueToken, Limit, Path, Query
from decube.serving.rest.permissions import PUBLIC_ROUTE, needs
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routing import STORE_ERRORS, delete, get, post, put

if TYPE_CHECKING:
    from decube.api.access_control.reviews import AccessReviews
    from decube.api.access_control.service import AccessSwitch
    from decube.api.access_control.tokens import SignedTokens, Tokens
    from decube.api.access_control.types import SignedTokenView, TokenView

ROOT: Final = "/api/v1/access"
_AUTHORIZATION_GROUP: Final = "authorization.k8s.io"

Verb = Annotated[str, Query("Such as `get`, `list` or `create`.", required=True, strip=True)]
Resource = Annotated[str, Query("Such as `pods` or `snapshots/restore`.", strip=True)]
ApiGroup = Annotated[str, Query("`decube` for its own resources, empty for pods.", strip=True)]
Namespace = Annotated[str, Query("Empty: everywhere.")]
ObjectName = Annotated[str, Query("The name of one object.")]
NonResourcePath = Annotated[str, Query("A URL, instead of a resource.")]
UserName = Annotated[str, Query("Another user than the one of the request.")]
Groups = Annotated[str, Query("The groups of that user, separated by commas.", name="group")]
ByNamespace = Annotated[
    bool,
    Query(f"Add the rules in each namespace where the user has a role, up to {NAMESPACES_MAX}."),
]
TokenId = Annotated[str, Path("The token's id, not its secret.", name="id")]
_UNSTORED: Final = (
    "the store is full: until it has room, only this server accepts the token, and forgets it at "
    "a restart"
)


class AccessRoutes:
    """The handlers of the routes of access control, apart from roles and bindings."""

    def __init__(
        self,
        switch: AccessSwitch,
        tokens: Tokens,
        signed_tokens: SignedTokens,
        reviews: AccessReviews,
    ) -> None:
        self._switch = switch
        self._tokens = tokens
        self._signed_tokens = signed_tokens
        self._reviews = reviews

    @get(ROOT, PUBLIC_ROUTE)
    async def get_access(self) -> AccessStatus:
        """Check whether access control is on."""
        return await self._switch.status()

    @put(ROOT, needs("update", "access"), example={"is_on": False}, errors=STORE_ERRORS)
    async def change_access(self, scope: Scope, body: AccessChange) -> AccessStatus:
        """Turn access control on or off.

        To turn it on, the request needs the token of an administrator in `Authorization`, which
        proves that the token works.
        """
        if body.is_on and not self._switch.is_on:
            authorization = headers_of(scope).get(b"authorization", b"").decode("latin-1")
            set_user(scope, await self._switch.turn_on(authorization))
        elif not body.is_on and self._switch.is_on:
            await self._switch.turn_off(user_of(scope))
        return await self._switch.status()

    @post(
        f"{ROOT}/init",
        needs("create", "tokens"),
        example={"user": "admin"},
        status=201,
        errors=(409, *STORE_ERRORS),
    )
    async def create_administrator(
        self, scope: Scope, body: FirstAdministrator
    ) -> AdministratorCreated:
        """Create the first administrator's token.

        409 if access control is on already.
        """
        created = await self._switch.create_administrator(user_of(scope), body.user)
        view = view_of(created.token)
        _audit_token(scope, view)
        return AdministratorCreated(view, created.text, await self._switch.warning())

    @get(f"{ROOT}/user", needs("create", "selfsubjectreviews", group="authentication.k8s.io"))
    async def get_user(self, scope: Scope) -> Identity:
        """Get the user who sends the request."""
        return await self._reviews.identity(user_of(scope))

    @get(
        f"{ROOT}/can-i",
        needs("create", "selfsubjectaccessreviews", group=_AUTHORIZATION_GROUP),
        errors=STORE_ERRORS,
    )
    async def can_i(
        self,
        scope: Scope,
        *,
        verb: Verb = "",
        resource: Resource = "",
        api_group: ApiGroup = "",
        namespace: Namespace = "",
        name: ObjectName = "",
        path: NonResourcePath = "",
        user: UserName = "",
        groups: Groups = "",
    ) -> Decision:
        """Check whether a user may do something.

        Asking about another user needs the permission to create subjectaccessreviews.
        """
        subject = self._reviews.subject(user_of(scope), user, _split_groups(groups))
        permission = _reviewed_permission(verb, resource, api_group, path)
        return await self._reviews.can(subject, Attributes(permission, namespace, name, path))

    @get(
        f"{ROOT}/rules",
        needs("create", "selfsubjectrulesreviews", group=_AUTHORIZATION_GROUP),
        errors=STORE_ERRORS,
    )
    async def list_rules(
        self,
        scope: Scope,
        namespace: Namespace = "",
        user: UserName = "",
        groups: Groups = "",
        *,
        by_namespace: ByNamespace = False,
    ) -> RuleList:
        """List the rules that apply to a user."""
        subject = self._reviews.subject(user_of(scope), user, _split_groups(groups))
        return RuleList(
            list(await self._reviews.rules(subject, namespace)),
            await self._reviews.rules_by_namespace(subject) if by_namespace else msgspec.UNSET,
        )

    @get(
        f"{ROOT}/who-can",
        needs("create", "subjectaccessreviews", group=_AUTHORIZATION_GROUP),
        errors=STORE_ERRORS,
    )
    async def who_can(
        self,
        *,
        verb: Verb = "",
        resource: Resource = "",
        api_group: ApiGroup = "",
        namespace: Namespace = "",
        name: ObjectName = "",
        path: NonResourcePath = "",
    ) -> AllowedList:
        """List the subjects that may do something."""
        permission = _reviewed_permission(verb, resource, api_group, path)
        return AllowedList(
            await self._reviews.who_can(Attributes(permission, namespace, name, path))
        )

    @get(f"{ROOT}/tokens", needs("list", "tokens"), errors=(410, *STORE_ERRORS))
    async def list_tokens(self, limit: Limit = 0, continue_token: ContinueToken = "") -> TokenList:
        """List the tokens."""
        page = await self._tokens.list(limit, continue_token)
        tokens = [view_of(token) for token in page.items]
        return TokenList(
            tokens, len(tokens), page.continue_token, page.unreadable, page.unreadable_names
        )

    @post(
        f"{ROOT}/tokens",
        needs("create", "tokens"),
        example={"name": "ada", "note": "laptop", "expires_in_seconds": 7776000},
        status=201,
        errors=STORE_ERRORS,
    )
    async def create_token(self, scope: Scope, body: TokenCreation) -> TokenCreated:
        """Create a token.

        Only this response contains its secret. A token for another user needs the permission to
        impersonate that user, one for an executor the permission to create it, and with `labels`
        to create any executor.
        """
        created = await self._tokens.create(
            user_of(scope), TokenDraft(**msgspec.structs.asdict(body))
        )
        view = view_of(created.token)
        _audit_token(scope, view)
        return TokenCreated(view, created.text, msgspec.UNSET if created.is_stored else _UNSTORED)

    @post(
        f"{ROOT}/signed-tokens",
        needs("create", "signedtokens"),
        example={"audience": "decube", "expires_in_seconds": 3600},
        status=201,
        errors=(409, *STORE_ERRORS),
    )
    async def create_signed_token(
        self, scope: Scope, body: SignedTokenCreation
    ) -> SignedTokenCreated:
        """Exchange a credential for a short-lived token.

        The token ends with the bearer token or client certificate of this request, also when that
        is revoked. Another user than yourself needs the permission to impersonate it. 409 while
        access control is off.
        """
        draft = SignedTokenDraft(**msgspec.structs.asdict(body))
        created = await self._signed_tokens.create(user_of(scope), draft)
        _audit_token(scope, created.info)
        return created

    @post(
        f"{ROOT}/signed-tokens/verify",
        needs("get", "signedtokens/verify"),
        example={"token": "eyJhbGciOi...", "audience": "registry"},
        errors=(409, *STORE_ERRORS),
    )
    async def verify_signed_token(self, body: ReceivedToken) -> Verification:
        """Check a signed token that a service received.

        `valid` is false with the reason if it is wrong, expired, revoked or for another audience.
        409 while access control is off.
        """
        return await self._signed_tokens.verify(body.token, body.audience)

    @delete(f"{ROOT}/tokens/{{id}}", needs("delete", "tokens", name="id"), errors=STORE_ERRORS)
    async def revoke_token(self, token_id: TokenId) -> Deleted:
        """Revoke a token.

        All servers reject it within a second. `deleted` is false if it did not exist.
        """
        return Deleted(await self._tokens.revoke(token_id))

    @delete(f"{ROOT}/certificates", needs("delete", "tokens"), errors=STORE_ERRORS)
    async def revoke_certificates(self, scope: Scope, *, user: UserName = "") -> Deleted:
        """Revoke the client certificates and signed tokens that a user has so far.

        That includes later certificates whose validity is backdated to before now. `deleted` is
        false for the users of the cluster itself, such as machines, which are retired instead.
        """
        set_object(scope, f"user/{user}")
        return Deleted(await self._tokens.revoke_certificates(user))


def _audit_token(scope: Scope, token: TokenView | SignedTokenView) -> None:
    """Record the id and user of a new token in the audit log, where its requests show that id."""
    set_object(scope, f"{token.id} user/{token.user}")


def _split_groups(groups: str) -> tuple[str, ...]:
    return tuple(group for group in groups.split(",") if group)


def _reviewed_permission(verb: str, resource: str, api_group: str, path: str) -> Permission:
    """Return the permission that an access review asks about. Raises `Invalid`."""
    if not verb:
        raise Invalid("verb is required, such as get or create", field="verb")
    if bool(resource) == bool(path):
        raise Invalid("give either a resource or a path", field="resource")
    # Roles can contain verbs that DeCube does not use.
    return Permission(verb, resource, api_group)  # type: ignore[arg-type]
