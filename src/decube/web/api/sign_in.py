"""The routes for a sign-in at an identity provider.

This is the authorization code flow of OpenID Connect: the page gets the authorization URL,
redirects there, and returns with the code.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.errors import Denied, NotFound
from decube.serving.rest.asgi import Scope
from decube.serving.rest.headers import headers_of
from decube.serving.rest.permissions import PUBLIC_ROUTE
from decube.serving.rest.routing import get, post
from decube.serving.rest.transport.connection import address_of
from decube.web.types import (
    IdentityProvider,
    ProviderList,
    SignInReturn,
    SignInStart,
    SignInStarted,
    WebSessionCreated,
)

if TYPE_CHECKING:
    from decube.web.sign_ins import SignIns

_EXAMPLE: Final = {"issuer": "https://login.example.com", "page": "http://localhost:8080/"}


class SignInRoutes:
    """The handlers of the sign-in. `sign_ins` is None if the server trusts no provider."""

    def __init__(self, sign_ins: SignIns | None) -> None:
        self._sign_ins = sign_ins

    @get("/api/v1/web/providers", PUBLIC_ROUTE)
    async def list_identity_providers(self) -> ProviderList:
        """List the identity providers at which users of the page can sign in."""
        providers = self._sign_ins.providers if self._sign_ins is not None else ()
        return ProviderList(
            providers=[
                IdentityProvider(issuer=provider.issuer.url, name=provider.name)
                for provider in providers
            ]
        )

    @post("/api/v1/web/sign-ins", PUBLIC_ROUTE, example=_EXAMPLE, status=201, errors=(404, 503))
    async def start_sign_in(self, scope: Scope, body: SignInStart) -> SignInStarted:
        """Get the authorization URL of an identity provider for a new sign-in.

        `page` is the URL of the web page, which must be registered at the provider. 404 if the
        issuer is not in the list, 503 if it cannot be reached.
        """
        origin = headers_of(scope).get(b"origin", b"").decode("latin-1")
        # The redirect URI must have the origin of the requesting page.
        if origin and not body.page.startswith(f"{origin}/"):
            raise Denied("page is not the address of the page that asks")
        return await self._require_sign_ins().start(body.issuer, body.page)

    @post(
        "/api/v1/web/sign-ins/return",
        PUBLIC_ROUTE,
        example={
            **_EXAMPLE,
            "code": "the code in the address",
            "nonce": "as returned at the start",
            "verifier": "as returned at the start",
        },
        status=201,
        errors=(404, 409, 429, 503),
    )
    async def finish_sign_in(self, scope: Scope, body: SignInReturn) -> WebSessionCreated:
        """Exchange the code of an identity provider for the token of a session."""
        session = await self._require_sign_ins().finish(body, address_of(scope))
        return WebSessionCreated(token=session.token, expires_in_seconds=session.expires_in_s)

    def _require_sign_ins(self) -> SignIns:
        if self._sign_ins is None:
            raise NotFound("the web page has no sign-in at an identity provider")
        return self._sign_ins
