"""The routes for a sign-in at an identity provider.

The page asks for its address, goes there, and brings the provider's code back.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from litestar import get, post
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.kit.errors import Denied, NotFound
from decube.parts.web.api.shapes import WebSessionCreated
from decube.parts.web.types import IdentityProvider, ProviderList, SignInReturn, SignInStart
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.clients import address_of
from decube.serving.rest.headers import headers_of
from decube.serving.rest.permissions import PUBLIC_ROUTE
from decube.serving.rest.queries import read_query
from decube.serving.rest.responses import json_response

if TYPE_CHECKING:
    from litestar.handlers import HTTPRouteHandler

    from decube.parts.web.sign_ins import SignIns

PROVIDERS: Final = "/api/v1/web/providers"
SIGN_INS: Final = "/api/v1/web/sign-ins"
RETURNS: Final = "/api/v1/web/sign-ins/return"
_OK, _CREATED = 200, 201
_starts, _returns = BodyReader(SignInStart), BodyReader(SignInReturn)


class SignInRoutes:
    """Request handlers. `sign_ins` is None if the server trusts no provider."""

    def __init__(self, sign_ins: SignIns | None) -> None:
        self._sign_ins = sign_ins

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        return [
            get(PROVIDERS, opt=PUBLIC_ROUTE)(self.providers),
            post(SIGN_INS, opt=PUBLIC_ROUTE)(self.start),
            post(RETURNS, opt=PUBLIC_ROUTE)(self.finish),
        ]

    async def providers(self, scope: Scope) -> ASGIApp:
        """Return where users can sign in."""
        read_query(scope, ())
        found = self._sign_ins.providers if self._sign_ins is not None else ()
        listed = [IdentityProvider(issuer=one.issuer.url, name=one.name) for one in found]
        return json_response(_OK, ProviderList(providers=listed))

    async def start(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Return the address of the provider for a new sign-in."""
        read_query(scope, ())
        wanted = _starts.read(scope, body)
        origin = headers_of(scope).get(b"origin", b"").decode("latin-1")
        # A page of another origin must not send users back to itself.
        if origin and not wanted.page.startswith(f"{origin}/"):
            raise Denied("page is not the address of the page that asks")
        return json_response(_CREATED, await self._known().start(wanted.issuer, wanted.page))

    async def finish(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Exchange the provider's code for the token of a session."""
        read_query(scope, ())
        returned = _returns.read(scope, body)
        opened = await self._known().finish(returned, address_of(scope))
        created = WebSessionCreated(token=opened.token, expires_in_seconds=opened.expires_in_s)
        return json_response(_CREATED, created)

    def _known(self) -> SignIns:
        if self._sign_ins is None:
            raise NotFound("the web page has no sign-in at an identity provider")
        return self._sign_ins
