"""The web session of a request, whose streams end with it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.access.web_sessions import WebSessions
    from decube.serving.rest.asgi import Scope

_TOKEN_KEY: Final = "decube.web-session"  # noqa: S105 - the name of a field
_SESSIONS_KEY: Final = "decube.web-sessions"


def set_session(scope: Scope, sessions: WebSessions, token: bytes) -> None:
    """Record the web session of a request. `token` is its `Authorization` header."""
    scope["state"] |= {_TOKEN_KEY: token, _SESSIONS_KEY: sessions}


def session_of(scope: Scope) -> bytes | None:
    """Return the token of a request's web session, or None."""
    token: bytes | None = scope.get("state", {}).get(_TOKEN_KEY)
    return token


async def check_session(scope: Scope) -> None:
    """Raise `Unauthenticated` if the web session of a request has ended."""
    if (token := session_of(scope)) is not None:
        await scope["state"][_SESSIONS_KEY].find(token)
