"""The session of the web page that sent a request. Its streams end with it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from litestar.types import Scope

    from decube.access.web_sessions import WebSessions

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
