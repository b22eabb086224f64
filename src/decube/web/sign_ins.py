"""Signs users of the web page in at their identity provider, and refreshes their tokens.

The authorization code flow of OpenID Connect with PKCE. The page keeps `state`, `nonce` and
`verifier` in its tab, which binds the code to it: the server remembers nothing until the sign-in is
complete, so anonymous clients cannot fill its memory. The token is authenticated like any other.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import hmac
import re
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlencode, urlsplit

from decube.access.authentication.jwt import parse_jwt
from decube.access.guard import RequestCredentials
from decube.access.users import User
from decube.access.web_sessions import Credential, WebSession, WebSessions
from decube.kit.errors import Conflict, DecubeError, Invalid, NotFound, Unauthenticated, Unavailable
from decube.web.oidc_client import OidcClient
from decube.web.types import SignInReturn, SignInStarted

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.access.authentication.authenticator import Authenticator
    from decube.access.authentication.issuers.configuration import AuthenticationConfiguration
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids

REFRESH_MARGIN_S: Final = 30.0
RETRY_INTERVAL_S: Final = 10.0
_PAGE_URL: Final = re.compile(r"(?i)https?://[^/?#][^?#]*")
"""The form of a redirect URI. The provider compares it with the registered ones."""


class _VerifiedToken(NamedTuple):
    """An ID token that the authenticator accepted, with its subject and expiry."""

    credential: Credential
    subject: str
    expires_at_s: float


class SignIns:
    """The OIDC sign-in for all issuers that have a `webClient`.

    `authenticator` returns the token authenticator, or None while access control is off.
    """

    def __init__(
        self,
        configuration: AuthenticationConfiguration | None,
        authenticator: Callable[[], Authenticator | None],
        sessions: WebSessions,
        clock: Clock,
        ids: Ids,
    ) -> None:
        self._authenticator = authenticator
        self._sessions = sessions
        self._clock = clock
        self._ids = ids
        self._providers = {
            entry.issuer.url: OidcClient(entry.issuer, entry.issuer.web_client, clock)
            for entry in (configuration.jwt if configuration is not None else ())
            if entry.issuer.web_client is not None
        }

    @property
    def providers(self) -> Sequence[OidcClient]:
        """The providers in the order of the configuration; none while access control is off."""
        return tuple(self._providers.values()) if self._authenticator() is not None else ()

    async def start(self, url: str, page: str) -> SignInStarted:
        """Return the authorization URL of an issuer, with state, nonce and PKCE verifier."""
        provider = self._provider(url)
        if not _PAGE_URL.fullmatch(page):
            raise Invalid("page has to be the address of the web page", field="page")
        endpoint = (await provider.endpoints()).authorization_endpoint
        state, nonce, verifier = (self._ids.token() for _ in range(3))
        digest = hashlib.sha256(verifier.encode()).digest()
        query = urlencode(
            {
                "response_type": "code",
                "client_id": provider.client.client_id,
                "redirect_uri": page,
                "scope": " ".join(("openid", *provider.client.scopes)),
                "state": state,
                "nonce": nonce,
                "code_challenge": base64.urlsafe_b64encode(digest).rstrip(b"=").decode(),
                "code_challenge_method": "S256",
            }
        )
        separator = "&" if urlsplit(endpoint).query else "?"
        address = f"{endpoint}{separator}{query}"
        return SignInStarted(address=address, state=state, nonce=nonce, verifier=verifier)

    async def finish(self, callback: SignInReturn, address: str) -> WebSession:
        """Exchange the provider's code for a session. Raises `Unauthenticated`, `Unavailable`."""
        provider = self._provider(callback.issuer)
        tokens = await provider.tokens(
            grant_type="authorization_code",
            code=callback.code,
            redirect_uri=callback.page,
            code_verifier=callback.verifier,
        )
        if not tokens.id_token:
            raise Unauthenticated(f"{provider.name} responded without an ID token")
        nonce = parse_jwt(tokens.id_token).string_claim("nonce")
        if not nonce or not hmac.compare_digest(nonce.encode(), callback.nonce.encode()):
            raise Unauthenticated(
                f"the token of {provider.name} is for another sign-in", hint="sign in again"
            )
        verified = await self.verify_token(tokens.id_token, provider, address)
        refresh_token = tokens.refresh_token or ""
        refresher = _TokenRefresher(self, provider, verified, refresh_token, self._clock)
        return self._sessions.start(verified.credential, refresher.current)

    async def verify_token(
        self, token: str, provider: OidcClient, address: str = ""
    ) -> _VerifiedToken:
        """Authenticate a new ID token.

        Raises `Unauthenticated`, and names clock skew as a cause.
        """
        jwt = parse_jwt(token)
        authenticator = self._authenticator()
        if authenticator is None:
            raise Conflict("this server needs no sign-in: access control is off")
        leeway_s = provider.issuer.clock_leeway.seconds
        try:
            result = authenticator.authenticate(
                RequestCredentials(f"Bearer {token}", None, address)
            )
            user = result if isinstance(result, User) else await result
        except Unauthenticated as error:
            issued_s, now_s = jwt.claims.get("iat"), self._clock.unix_s()
            # The provider has just issued it.
            if isinstance(issued_s, int | float) and abs(issued_s - now_s) > max(
                leeway_s, RETRY_INTERVAL_S
            ):
                direction = "behind" if issued_s > now_s else "ahead of"
                raise Unauthenticated(
                    f"the clock of this server is {abs(issued_s - now_s):.0f} s {direction} that "
                    f"of {provider.name}, so its tokens are rejected",
                    hint="an administrator corrects the clock",
                ) from error
            raise
        credential = Credential(f"Bearer {token}".encode(), {}, user.name, frozenset(user.groups))
        return _VerifiedToken(credential, jwt.string_claim("sub"), user.expires_at_s - leeway_s)

    def _provider(self, url: str) -> OidcClient:
        provider = self._providers.get(url)
        if provider is None:
            raise NotFound("the web page has no sign-in at this issuer")
        return provider


class _TokenRefresher:
    """Refreshes the ID token of one session, which usually expires within minutes."""

    def __init__(
        self,
        sign_ins: SignIns,
        provider: OidcClient,
        verified: _VerifiedToken,
        refresh_token: str,
        clock: Clock,
    ) -> None:
        self._sign_ins = sign_ins
        self._provider = provider
        self._verified = verified
        self._refresh_token = refresh_token
        self._clock = clock
        self._refresh_lock = asyncio.Lock()
        self._failure: DecubeError | None = None
        self._retry_at_s = 0.0

    async def current(self) -> Credential:
        """Return the session's credential, refreshed if it expires soon.

        Raises `Unauthenticated` if the provider ended the session, `Unavailable` if it is down.
        """
        if self._remaining_s() > REFRESH_MARGIN_S:
            return self._verified.credential
        async with self._refresh_lock:
            if self._refresh_token and self._remaining_s() <= REFRESH_MARGIN_S:
                await self._refresh()
        if self._remaining_s() > 0:
            return self._verified.credential
        if self._failure is not None:
            raise self._failure
        raise Unauthenticated(
            f"the session at {self._provider.name} has ended", hint="sign in again"
        )

    def _remaining_s(self) -> float:
        return self._verified.expires_at_s - self._clock.unix_s()

    async def _refresh(self) -> None:
        """Use the refresh token, at most every few seconds while the provider is unreachable."""
        if self._failure is not None and self._clock.monotonic_s() < self._retry_at_s:
            return
        try:
            tokens = await self._provider.tokens(
                grant_type="refresh_token", refresh_token=self._refresh_token
            )
            # Providers may replace the refresh token each time.
            self._refresh_token = tokens.refresh_token or self._refresh_token
            if tokens.id_token:
                refreshed = await self._sign_ins.verify_token(tokens.id_token, self._provider)
                if refreshed.subject != self._verified.subject:
                    raise Unauthenticated(f"{self._provider.name} renewed another user's session")
                self._verified = refreshed
            else:
                self._refresh_token = ""
            self._failure = None
        except Unavailable as error:
            self._failure, self._retry_at_s = error, self._clock.monotonic_s() + RETRY_INTERVAL_S
        except Conflict as error:
            raise Unauthenticated(error.message) from error
