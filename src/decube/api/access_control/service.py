"""Turns access control on and off, without locking everybody out.

The first administrator gets a token while access control is off. Only a request with that token
turns it on, so the token works. The owner of the data directory can always turn it off again,
through the socket there.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.access.users import ADMINISTRATORS, User
from decube.api.access_control.types import AccessStatus, TokenDraft
from decube.kit.errors import Conflict, DecubeError, Denied, Unauthenticated
from decube.kit.http.messages import bearer_token

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.access.authentication.bearer_tokens.service import NewToken
    from decube.access.control import AccessControl
    from decube.access.guarded_mode import GuardedMode
    from decube.api.access_control.tokens import Tokens


class AccessSwitch:
    """Reports whether access control is on, and turns it on and off."""

    def __init__(
        self,
        control: AccessControl,
        tokens: Tokens,
        backend: str,
        exposure: Callable[[], Awaitable[str]] | None,
        mode: GuardedMode | None,
    ) -> None:
        self._mode = mode
        self._control = control
        self._tokens = tokens
        self._backend = backend
        self._exposure = exposure

    @property
    def is_on(self) -> bool:
        """Whether access control is on."""
        return self._control.is_on

    async def status(self) -> AccessStatus:
        """Return the state of access control on this server."""
        is_guarded = False
        if self._mode is not None and not self.is_on:
            try:
                is_guarded = await self._mode.is_active()
            except DecubeError:
                is_guarded = True  # without the store, guarded routes are only for the owner
        state = self._control.state
        return AccessStatus(
            is_on=state.is_on, is_guarded=is_guarded, since=state.since, backend=self._backend
        )

    async def create_administrator(self, creator: User, user: str) -> NewToken:
        """Create the first administrator's token. Raises `Conflict` if access control is on."""
        if self._control.is_on:
            raise Conflict(
                "access control is on already",
                hint="`decube access recover` creates a token for the owner of the data directory",
            )
        draft = TokenDraft(name=user, groups=(ADMINISTRATORS,), note="first administrator")
        return await self._tokens.create(creator, draft)

    async def warning(self) -> str:
        """Return a warning about data that access control cannot protect, or ""."""
        return await self._exposure() if self._exposure is not None else ""

    async def turn_on(self, authorization: str) -> User:
        """Turn access control on, and return the administrator who owns the request's token.

        Raises `Unauthenticated` without a valid token, and `Denied` for another user.
        """
        administrator = await self._administrator_of(authorization)
        await self._control.switch(is_on=True, by=administrator.name)
        return administrator

    async def turn_off(self, by: User) -> None:
        """Turn access control off for all servers. Tokens and roles stay."""
        await self._control.switch(is_on=False, by=by.name)

    async def _administrator_of(self, authorization: str) -> User:
        if not (token := bearer_token(authorization)):
            raise Unauthenticated(
                "a request that turns access control on needs the token of an administrator",
                hint="`decube access init` creates one and uses it",
            )
        user = await self._tokens.user_of(token)
        if ADMINISTRATORS not in user.groups:
            raise Denied(
                f"{user.name} is not an administrator, and would be locked out", user=user.name
            )
        return user
