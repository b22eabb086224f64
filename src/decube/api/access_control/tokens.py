"""Creates, lists and revokes bearer tokens, and issues short-lived signed tokens.

Whoever creates a token can act as its user. So users create tokens for themselves; for others they
need the permission to impersonate them, as in Kubernetes, or to create the executor.
"""

from __future__ import annotations

import math
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Final

from decube.access.authentication.bearer_tokens.types import Token, TokenSpec, validate_token_spec
from decube.access.authentication.signed_tokens.types import SignedTokenRequest
from decube.access.executor_labels import reserve_labels
from decube.access.permissions import Attributes, Permission
from decube.access.retired_machines import raise_generation, row_name_of_user
from decube.access.users import ADMINISTRATORS, EXECUTORS, User, user_name_error
from decube.api.access_control.reviews import acting_user
from decube.api.access_control.types import SignedTokenCreated, SignedTokenView, Verification
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, Denied, Invalid, Unauthenticated, Unavailable
from decube.kit.ids import RandomIds
from decube.model.names import validate_name
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.access.authentication.authenticator import Authenticator
    from decube.access.authentication.bearer_tokens.service import BearerTokens, NewToken
    from decube.access.authorization.authorizer import Authorizer
    from decube.access.control import AccessControl
    from decube.api.access_control.types import SignedTokenDraft, TokenDraft
    from decube.objects.codec import UnreadableRows
    from decube.objects.pagination import Page
    from decube.store.protocol import Store

_CLOCK: Final = SystemClock()
_SECONDS_MAX: Final = 100 * 365 * 24 * 3600
_USERS_OF_SERVERS: Final = ("decube-admin", "etcd-client", "kube-apiserver", "front-proxy-client")
_GROUPS: Final[Mapping[str, str]] = {
    "executor": EXECUTORS,
    "node": "system:nodes",
    "service": "system:services",
}


class Tokens:
    """Creates, lists and revokes the bearer tokens of a store."""

    def __init__(self, store: Store, unreadable: UnreadableRows, control: AccessControl) -> None:
        self._store = store
        self._unreadable = unreadable
        self._control = control
        self._fallback_tokens: BearerTokens | None = None

    async def create(self, creator: User, draft: TokenDraft) -> NewToken:
        """Create a token, which records its creator.

        Raises `Invalid`, and `Denied` if the creator may not act as that user.
        """
        seconds = draft.expires_in_seconds
        if seconds is None:
            ttl_s = min(self._control.token_ttl_s, _SECONDS_MAX)
            seconds = math.ceil(ttl_s) if draft.kind == "user" else 0
        if not 0 <= seconds <= _SECONDS_MAX:
            raise Invalid(
                f"expires_in_seconds is not between 0 and {_SECONDS_MAX}",
                field="expires_in_seconds",
            )
        if draft.labels and draft.kind != "executor":
            raise Invalid("only the token of an executor has labels", field="labels")
        user, groups = identity_of(draft)
        self._authorize_token_creation(acting_user(self._control, creator), draft, user, groups)
        spec = TokenSpec(
            user=user,
            groups=groups,
            note=draft.note,
            created_by=creator.name,
            executor_labels=draft.labels,
        )
        validate_token_spec(spec)
        await reserve_labels(self._store, draft.labels)
        # Administrators must get in to free space. Nobody else may grow a full store.
        is_emergency = ADMINISTRATORS in creator.groups
        duration = timedelta(seconds=seconds) if seconds else None
        return await self._tokens.create(spec, duration, on_full_store=is_emergency)

    async def list(self, limit: int, continue_token: str) -> Page[Token]:
        """Read a page of tokens."""
        return await self._tokens.list(limit, continue_token)

    async def revoke(self, token_id: str) -> bool:
        """Delete a token, and return whether it existed. All servers reject it within a second."""
        return await self._tokens.revoke(token_id)

    async def revoke_certificates(self, user: str) -> bool:
        """Lock out a user's present certificates; return False for a user of the cluster itself."""
        if problem := user_name_error(user):
            raise Invalid(f"user {problem}", field="user")
        if user.startswith("system:") or user in _USERS_OF_SERVERS:
            return False
        name, generation = row_name_of_user(user), int(_CLOCK.unix_s())
        if self._control.revocations is not None:
            await self._control.revocations.add_machine(name, generation)
        await raise_generation(self._store, name, generation)
        if self._control.authenticator is not None:
            await self._control.authenticator.compare()
        return True

    async def user_of(self, secret: str) -> User:
        """Return the user of a token. Raises `Unauthenticated`."""
        user = await self._tokens.fetch_user(secret)
        if user.expires_at_s and user.expires_at_s <= _CLOCK.unix_s():
            raise Unauthenticated("the token has expired")
        return user

    @property
    def _tokens(self) -> BearerTokens:
        if self._control.authenticator is not None:
            return self._control.authenticator.tokens
        if self._fallback_tokens is None:
            # A server without access control does not need this module.
            from decube.access.authentication.bearer_tokens.service import BearerTokens  # noqa: PLC0415

            self._fallback_tokens = BearerTokens(
                self._store,
                self._unreadable,
                clock=_CLOCK,
                ids=RandomIds(),
                record_revocation=self._control.record_revocation,
            )
        return self._fallback_tokens

    def _authorize_token_creation(
        self, creator: User, draft: TokenDraft, user: str, groups: tuple[str, ...]
    ) -> None:
        """Raise `Denied` if the creator may not create this token."""
        if creator.method == "signed-token":
            raise Denied(
                "a signed token cannot create tokens, which would outlive it",
                hint="use the credential from which it came",
            )
        if creator.method == "run-token":
            raise Denied("the token of a run cannot create tokens, which would outlive it")
        if draft.kind == "executor" and ADMINISTRATORS not in creator.groups:
            # A label gets the runs of other executors, so the right to one name is not enough.
            name = "" if draft.labels else draft.name
            attributes = Attributes(Permission("create", "executors"), name=name)
            authorizer_of(self._control).check(creator, attributes)
            return
        authorize_impersonation(self._control, creator, user, groups)


class SignedTokens:
    """Exchanges a long-lived credential for a short-lived signed token, and verifies such tokens.

    Other machines and services then see only the signed token, which ends with its origin.
    """

    def __init__(self, control: AccessControl) -> None:
        self._control = control

    async def create(self, creator: User, draft: SignedTokenDraft) -> SignedTokenCreated:
        """Issue a token for the creator, or for another user that it may impersonate.

        Raises `Invalid`, `Denied`, and `Conflict` while access control is off: then requests need
        no token.
        """
        authenticator = self._require_authenticator()
        user, groups = self._token_user(creator, draft)
        issued = await authenticator.signed.issue(
            SignedTokenRequest(
                user=user,
                groups=groups,
                audience=draft.audience,
                ttl_s=draft.expires_in_seconds,
                origin=creator,
            )
        )
        info = SignedTokenView(
            id=issued.id,
            user=user,
            groups=groups,
            audience=draft.audience,
            expires_at=_timestamp(issued.ends_at_s),
            expires_in_seconds=issued.ttl_s,
        )
        return SignedTokenCreated(info, issued.text)

    async def verify(self, token: str, audience: str) -> Verification:
        """Verify a signed token for the service that received it. Raises `Conflict`."""
        try:
            user = await self._require_authenticator().user_of_signed(token, audience)
        except Unauthenticated as error:
            return Verification(valid=False, reason=error.message)
        return Verification(
            valid=True, user=user.name, groups=user.groups, expires_at=_timestamp(user.expires_at_s)
        )

    def _require_authenticator(self) -> Authenticator:
        # The Kubernetes API keeps an authenticator also while access control is off.
        if self._control.authenticator is None or not self._control.is_on:
            raise Conflict(
                "access control is off: requests need no token",
                reason="access_off",
                hint="`decube access init` turns it on",
            )
        return self._control.authenticator

    def _token_user(self, creator: User, draft: SignedTokenDraft) -> tuple[str, tuple[str, ...]]:
        """Return the user and groups of a token. Raises `Invalid` and `Denied`."""
        if not draft.name:
            if draft.groups or draft.kind != "user":
                raise Invalid("name is required for another user than yourself", field="name")
            return creator.name, creator.groups
        user, groups = identity_of(draft)
        authorize_impersonation(self._control, creator, user, groups)
        return user, groups


def identity_of(draft: TokenDraft | SignedTokenDraft) -> tuple[str, tuple[str, ...]]:
    """Return the user and the groups of a token. Raises `Invalid`."""
    if draft.kind == "user":
        return draft.name, draft.groups
    if draft.groups:
        raise Invalid(f"the groups of {draft.kind}s are given: leave them out", field="groups")
    return f"system:{draft.kind}:{validate_name(draft.name)}", (_GROUPS[draft.kind],)


def authorize_impersonation(
    control: AccessControl, creator: User, user: str, groups: tuple[str, ...]
) -> None:
    """Raise `Denied` if the creator may not impersonate a user with these groups."""
    if ADMINISTRATORS in creator.groups:
        return
    authorizer = authorizer_of(control)
    if user != creator.name:
        authorizer.check(creator, _impersonate_action("users", user))
    for group in groups:
        if group not in creator.groups:
            authorizer.check(creator, _impersonate_action("groups", group))


def authorizer_of(control: AccessControl) -> Authorizer:
    """Return the authorizer. Raises `Unavailable` if access control was just turned off."""
    if control.authorizer is None:
        raise Unavailable("access control was turned off during the request")
    return control.authorizer


def _impersonate_action(resource: str, name: str) -> Attributes:
    return Attributes(Permission("impersonate", resource, ""), name=name)


def _timestamp(epoch_s: float) -> str:
    return rfc3339(datetime.fromtimestamp(epoch_s, UTC))
