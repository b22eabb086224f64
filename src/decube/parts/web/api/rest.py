"""The files of the page, and its sign-in."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from litestar import delete, get, post
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.access.users import ANONYMOUS
from decube.access.web_sessions import CODE_S_MAX, Credential
from decube.kit.errors import Conflict, Denied
from decube.parts.web.api.shapes import WebCode, WebSessionCreated, WebSignIn
from decube.parts.web.files import compressed, page_file
from decube.serving.rest.access import user_of
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.clients import facts_of
from decube.serving.rest.errors import Problem
from decube.serving.rest.headers import headers_of
from decube.serving.rest.permissions import PUBLIC_ROUTE, needs
from decube.serving.rest.queries import read_query
from decube.serving.rest.responses import Deleted, Response, json_response
from decube.serving.rest.web_session import session_of

if TYPE_CHECKING:
    from litestar.handlers import HTTPRouteHandler

    from decube.access.guard import Guard
    from decube.access.web_sessions import WebSessions

CODES: Final = "/api/v1/web/codes"
SESSIONS: Final = "/api/v1/web/sessions"
FILES: Final = "/web"
_OK, _CREATED, _NOT_FOUND = 200, 201, 404
_KEPT: Final = b"max-age=31536000, immutable"
_sign_ins = BodyReader(WebSignIn)


class WebRoutes:
    """Request handlers."""

    def __init__(self, sessions: WebSessions, guard: Guard) -> None:
        self._sessions = sessions
        self._guard = guard

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        myself = needs("create", "selfsubjectreviews", group="authentication.k8s.io")
        return [
            get(f"{FILES}/{{file:path}}", opt=PUBLIC_ROUTE)(self.file),
            post(CODES, opt=myself)(self.create_code),
            post(SESSIONS, opt=PUBLIC_ROUTE)(self.sign_in),
            delete(SESSIONS, status_code=_OK, opt=PUBLIC_ROUTE)(self.sign_out),
        ]

    async def file(self, scope: Scope) -> ASGIApp:
        """Return a file of the page."""
        known = page_file(str(scope["path_params"]["file"]).lstrip("/"))
        if known is None:
            raise Problem(_NOT_FOUND, "not_found", "the web page has no such file")
        found, is_final = known
        fields = [
            (b"content-type", found.media_type),
            (b"etag", found.etag),
            (b"cache-control", _KEPT if is_final else b"no-cache"),
            (b"vary", b"accept-encoding"),
            (b"x-content-type-options", b"nosniff"),
        ]
        if b"gzip" in headers_of(scope).get(b"accept-encoding", b""):
            return Response(_OK, compressed(found), (*fields, (b"content-encoding", b"gzip")))
        return Response(_OK, found.content, fields)

    async def create_code(self, scope: Scope) -> ASGIApp:
        """Return a code for a page that is to act as the user of this request."""
        read_query(scope, ())
        if session_of(scope) is not None:
            raise Denied("a web page cannot sign in another one: run `decube login --web`")
        facts = facts_of(scope)
        authorization = headers_of(scope).get(b"authorization", b"")
        if not self._guard.is_on and not facts and user_of(scope) is ANONYMOUS:
            raise Conflict(
                "without access control, only the owner of the server can sign in",
                reason="not_the_owner",
                hint="run `decube login --web --address unix:DATA_DIR/rest.sock` on the machine of "
                "the server, as its user",
            )
        code = self._sessions.new_code(Credential(authorization, facts))
        return json_response(_CREATED, WebCode(code=code, expires_in_seconds=CODE_S_MAX))

    async def sign_in(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Exchange a code for the token of a session."""
        read_query(scope, ())
        opened = self._sessions.open(_sign_ins.read(scope, body).code)
        return json_response(
            _CREATED,
            WebSessionCreated(token=opened.token, expires_in_seconds=opened.expires_in_s),
        )

    async def sign_out(self, scope: Scope) -> ASGIApp:
        """End the session of this request."""
        read_query(scope, ())
        token = session_of(scope)
        if token is not None:
            self._sessions.close(token)
        return json_response(_OK, Deleted(token is not None))
