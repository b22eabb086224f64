"""Creates, lists and revokes tokens for the users of the API.

Who creates a token can act as its user. So users create tokens for themselves; for others they need
the permission to impersonate them, as in Kubernetes, or to create the executor.
"""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Final

from decube.access.authentication.bearer_tokens.types import TokenSpec
from decube.access.permissions import Attributes, Permission
from decube.access.users import ADMINISTRATORS
from decube.kit.clock import SystemClock
from decube.kit.errors import Denied, Invalid, Unauthenticated
from decube.kit.ids import RandomIds
from decube.parts.access.identities import authorizer_of, check_may_act_as, identity_of
from decube.parts.access.questions import acting_user

if TYPE_CHECKING:
    from decube.access.authentication.bearer_tokens.service import BearerTokens, NewToken
    from decube.access.authentication.bearer_tokens.types import Token
    from decube.access.control import AccessControl
    from decube.access.users import User
    from decube.objects.listing import Page
    from decube.objects.unreadable import UnreadableRows
    from decube.parts.access.types import TokenDraft
    from decube.store.protocol import Store

_CLOCK: Final = SystemClock()
_SECONDS_MAX: Final = 100 * 365 * 24 * 3600


class Tokens:
    """The bearer tokens of a store."""

    def __init__(self, store: Store, unreadable: UnreadableRows, control: AccessControl) -> None:
        self._store = store
        self._unreadable = unreadable
        self._control = control
        self._while_off: BearerTokens | None = None

    async def create(self, creator: User, draft: TokenDraft) -> NewToken:
        """Create a token, which records its creator.

        Raises `Invalid`, and `Denied` if the creator may not act as that user.
        """
        if not 0 <= draft.expires_in_seconds <= _SECONDS_MAX:
            raise Invalid(
                f"expires_in_seconds is not between 0 and {_SECONDS_MAX}",
                field="expires_in_seconds",
            )
        user, groups = identity_of(draft)
        self._check(acting_user(self._control, creator), draft, user, groups)
        spec = TokenSpec(
            user=user,
            groups=groups,
            note=draft.note,
            created_by=creator.name,
        )
        seconds = draft.expires_in_seconds
        return await self._tokens.create(spec, timedelta(seconds=seconds) if seconds else None)

    async def list(self, limit: int, continue_token: str) -> Page[Token]:
        """Read a page of tokens."""
        return await self._tokens.list(limit, continue_token)

    async def revoke(self, identity: str) -> bool:
        """Delete a token; return whether it existed. All servers refuse it within a second."""
        return await self._tokens.revoke(identity)

    async def user_of(self, text: str) -> User:
        """Return the user of a token. Raises `Unauthenticated`."""
        user = await self._tokens.newer_user_of(text)
        if user.expires_at_s and user.expires_at_s <= _CLOCK.now().timestamp():
            raise Unauthenticated("the token has expired")
        return user

    @property
    def _tokens(self) -> BearerTokens:
        if self._control.authenticator is not None:
            return self._control.authenticator.tokens
        if self._while_off is None:
            # A server without access control does not need this module.
            from decube.access.authentication.bearer_tokens.service import (  # noqa: PLC0415
                BearerTokens,
            )

            self._while_off = BearerTokens(
                self._store, self._unreadable, clock=_CLOCK, ids=RandomIds()
            )
        return self._while_off

    def _check(self, creator: User, draft: TokenDraft, user: str, groups: tuple[str, ...]) -> None:
        """Raise `Denied` if the creator may not act as a user with these groups."""
        if creator.method == "signed-token":
            raise Denied(
                "a signed token cannot create tokens, which would outlive it",
                hint="use the credential from which it came",
            )
        if draft.kind == "executor" and ADMINISTRATORS not in creator.groups:
            wanted = Attributes(Permission("create", "executors"), name=draft.name)
            authorizer_of(self._control).check(creator, wanted)
            return
        check_may_act_as(self._control, creator, user, groups)
