"""The web session of a request, whose streams end with it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unauthenticated

if TYPE_CHECKING:
    from decube.access.web_sessions import Credential, WebSessions
    from decube.serving.rest.asgi import Scope

SESSIONS_PATH: Final = "/api/v1/web/sessions"
_TOKEN_KEY: Final = "decube.web-session"  # noqa: S105 - the name of a field
_SESSIONS_KEY: Final = "decube.web-sessions"
_CREDENTIAL_KEY: Final = "decube.web-credential"


def set_session(scope: Scope, sessions: WebSessions, token: bytes, credential: Credential) -> None:
    """Record the web session of a request. `token` is its `Authorization` header."""
    scope["state"] |= {_TOKEN_KEY: token, _SESSIONS_KEY: sessions, _CREDENTIAL_KEY: credential}


def session_of(scope: Scope) -> bytes | None:
    """Return the token of a request's web session, or None."""
    token: bytes | None = scope.get("state", {}).get(_TOKEN_KEY)
    return token


async def check_session(scope: Scope) -> bytes:
    """Return the current `Authorization` header of a request's web session; b"" without one.

    Raises `Unauthenticated` if the session has ended, or a renewal has changed its user or groups:
    a running stream keeps those of its start.
    """
    if (token := session_of(scope)) is None:
        return b""
    initial: Credential = scope["state"][_CREDENTIAL_KEY]
    current: Credential = await scope["state"][_SESSIONS_KEY].find(token)
    if (current.user, current.groups) != (initial.user, initial.groups):
        raise Unauthenticated("your name or groups have changed: send the request again")
    return current.authorization
