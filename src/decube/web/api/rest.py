"""The REST routes of the web page's static files and sessions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.access.users import ANONYMOUS
from decube.access.web_sessions import CODE_S_MAX, Credential, WebSessions
from decube.kit.errors import Conflict, Denied
from decube.kit.http.negotiation import accepts_gzip
from decube.serving.rest.access import user_of
from decube.serving.rest.asgi import ASGIApp, Scope
from decube.serving.rest.errors import HttpError
from decube.serving.rest.headers import headers_of
from decube.serving.rest.permissions import PUBLIC_ROUTE, needs
from decube.serving.rest.responses import Deleted, Response
from decube.serving.rest.routing import delete, get, post
from decube.serving.rest.sessions import SESSIONS_PATH, session_of
from decube.serving.rest.transport.connection import peer_identity_of
from decube.web.files import compressed, page_file
from decube.web.types import WebCode, WebSessionCreated, WebSignIn

if TYPE_CHECKING:
    from decube.access.guard import Guard

_IMMUTABLE: Final = b"max-age=31536000, immutable"


class WebRoutes:
    """The handlers of static files, sign-in codes and sessions."""

    def __init__(self, sessions: WebSessions, guard: Guard) -> None:
        self._sessions = sessions
        self._guard = guard

    @get("/web/{file:path}", PUBLIC_ROUTE, documented=False, ignores_query=True)
    async def get_file(self, scope: Scope, file: str) -> ASGIApp:
        """Serve a static file of the page."""
        lookup = page_file(str(file).lstrip("/"))
        if lookup is None:
            raise HttpError(404, "not_found", "the web page has no such file")
        asset, is_immutable = lookup
        headers = [
            (b"content-type", asset.media_type),
            (b"etag", asset.etag),
            (b"cache-control", _IMMUTABLE if is_immutable else b"no-cache"),
            (b"vary", b"accept-encoding"),
            (b"x-content-type-options", b"nosniff"),
        ]
        if accepts_gzip(headers_of(scope).get(b"accept-encoding", b"").decode("latin-1")):
            return Response(200, compressed(asset), (*headers, (b"content-encoding", b"gzip")))
        return Response(200, asset.content, headers)

    @post(
        "/api/v1/web/codes",
        needs("create", "selfsubjectreviews", group="authentication.k8s.io"),
        status=201,
        errors=(409, 429),
    )
    async def create_web_code(self, scope: Scope) -> WebCode:
        """Create a code that signs a web page in as the user of this request.

        It is valid once, and for two minutes. 409 without access control, except for the owner of
        the server.
        """
        if session_of(scope) is not None:
            raise Denied("a web page cannot sign in another one: run `decube login --web`")
        identity = peer_identity_of(scope)
        authorization = headers_of(scope).get(b"authorization", b"")
        if not self._guard.is_on and not identity and user_of(scope) is ANONYMOUS:
            raise Conflict(
                "without access control, only the owner of the server can sign in",
                reason="not_the_owner",
                hint="run `decube login --web --address unix:DATA_DIR/rest.sock` on the machine of "
                "the server, as its user",
            )
        code = self._sessions.new_code(Credential(authorization, identity, user_of(scope).name))
        return WebCode(code=code, expires_in_seconds=CODE_S_MAX)

    @post(SESSIONS_PATH, PUBLIC_ROUTE, example={"code": "BCDF-GHJK"}, status=201)
    async def sign_in(self, body: WebSignIn) -> WebSessionCreated:
        """Exchange a code for the token of a session."""
        session = self._sessions.open(body.code)
        return WebSessionCreated(token=session.token, expires_in_seconds=session.expires_in_s)

    @delete(SESSIONS_PATH, PUBLIC_ROUTE)
    async def sign_out(self, scope: Scope) -> Deleted:
        """End the session of this request."""
        token = session_of(scope)
        if token is not None:
            self._sessions.close(token)
        return Deleted(token is not None)
