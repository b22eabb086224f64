"""Signs users of the page in at their identity provider, and renews their credentials.

The authorization code flow of OpenID Connect with PKCE. The page keeps `state`, `nonce` and
`verifier` in its tab, which binds the code to it: the server remembers nothing until the sign-in is
complete, so that strangers cannot fill its memory. Access control checks the token like any other.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import hmac
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlencode, urlsplit

from decube.access.authentication.jwt import read_jwt
from decube.access.guard import Presented
from decube.access.users import User
from decube.access.web_sessions import Credential
from decube.kit.errors import Conflict, DecubeError, Invalid, NotFound, Unauthenticated, Unavailable
from decube.parts.web.oidc_client import OidcClient
from decube.parts.web.types import SignInStarted

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.access.authentication.authenticator import Authenticator
    from decube.access.authentication.issuers.configuration import AuthenticationConfiguration
    from decube.access.web_sessions import WebSession, WebSessions
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.parts.web.types import SignInReturn

REFRESH_MARGIN_S: Final = 30.0
RETRY_INTERVAL_S: Final = 10.0


class _Accepted(NamedTuple):
    """A token that access control accepted, and when it has to be renewed."""

    token: str
    subject: str
    ends_at_s: float


class SignIns:
    """The sign-ins at all issuers that have a `webClient`.

    `authenticator` returns what checks tokens, None while the server needs no users.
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
            one.issuer.url: OidcClient(one.issuer, one.issuer.web_client, clock)
            for one in (configuration.jwt if configuration is not None else ())
            if one.issuer.web_client is not None
        }

    @property
    def providers(self) -> Sequence[OidcClient]:
        """The providers in the order of the configuration; none while nothing needs a user."""
        return tuple(self._providers.values()) if self._authenticator() is not None else ()

    async def start(self, url: str, page: str) -> SignInStarted:
        """Return the address for a sign-in at an issuer. Raises `Unavailable`."""
        provider = self._provider(url)
        _check_page(page)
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
        join = "&" if urlsplit(endpoint).query else "?"
        address = f"{endpoint}{join}{query}"
        return SignInStarted(address=address, state=state, nonce=nonce, verifier=verifier)

    async def finish(self, returned: SignInReturn, address: str) -> WebSession:
        """Exchange the provider's code for a session. Raises `Unauthenticated`, `Unavailable`."""
        provider = self._provider(returned.issuer)
        tokens = await provider.tokens(
            grant_type="authorization_code",
            code=returned.code,
            redirect_uri=returned.page,
            code_verifier=returned.verifier,
        )
        if not tokens.id_token:
            raise Unauthenticated(f"{provider.name} answered without an ID token")
        nonce = read_jwt(tokens.id_token).text_of("nonce")
        if not nonce or not hmac.compare_digest(nonce.encode(), returned.nonce.encode()):
            raise Unauthenticated(
                f"the token of {provider.name} is for another sign-in", hint="sign in again"
            )
        accepted = await self.accepted(tokens.id_token, provider, address)
        renewal = _Renewal(self, provider, accepted, tokens.refresh_token, self._clock)
        return self._sessions.start(_credential(accepted), renewal.current)

    async def accepted(self, token: str, provider: OidcClient, address: str = "") -> _Accepted:
        """Let access control check a new token. Raises `Unauthenticated` with the reason."""
        jwt = read_jwt(token)
        authenticator = self._authenticator()
        if authenticator is None:
            raise Conflict("this server needs no sign-in: access control is off")
        try:
            found = authenticator.authenticate(Presented(f"Bearer {token}", None, address))
            user = found if isinstance(found, User) else await found
        except Unauthenticated as error:
            issued_s, now_s = jwt.claims.get("iat"), self._clock.now().timestamp()
            leeway_s = provider.issuer.clock_leeway.seconds
            # The provider has just issued it.
            if isinstance(issued_s, int | float) and abs(issued_s - now_s) > max(
                leeway_s, RETRY_INTERVAL_S
            ):
                late = "behind" if issued_s > now_s else "ahead of"
                raise Unauthenticated(
                    f"the clock of this server is {abs(issued_s - now_s):.0f} s {late} that of "
                    f"{provider.name}, so its tokens are refused",
                    hint="an administrator corrects the clock",
                ) from error
            raise
        leeway_s = provider.issuer.clock_leeway.seconds
        return _Accepted(token, jwt.text_of("sub"), user.expires_at_s - leeway_s)

    def _provider(self, url: str) -> OidcClient:
        found = self._providers.get(url)
        if found is None:
            raise NotFound("the web page has no sign-in at this issuer")
        return found


class _Renewal:
    """The credential of one session, whose token usually lives for minutes."""

    def __init__(
        self,
        sign_ins: SignIns,
        provider: OidcClient,
        accepted: _Accepted,
        refresh_token: str,
        clock: Clock,
    ) -> None:
        self._sign_ins = sign_ins
        self._provider = provider
        self._accepted = accepted
        self._refresh_token = refresh_token
        self._clock = clock
        self._renewing = asyncio.Lock()
        self._failure: DecubeError | None = None
        self._failed_s = 0.0

    async def current(self) -> Credential:
        """Return the credential, renewed if it ends soon.

        Raises `Unauthenticated` if the provider ended the session, `Unavailable` if it is silent.
        """
        if self._left_s() > REFRESH_MARGIN_S:
            return _credential(self._accepted)
        async with self._renewing:
            if self._refresh_token and self._left_s() <= REFRESH_MARGIN_S:
                await self._renew()
        if self._left_s() > 0:
            return _credential(self._accepted)
        if self._failure is not None:
            raise self._failure
        raise Unauthenticated(
            f"the session at {self._provider.name} has ended", hint="sign in again"
        )

    def _left_s(self) -> float:
        return self._accepted.ends_at_s - self._clock.now().timestamp()

    async def _renew(self) -> None:
        """Ask for a new token, at most every few seconds while the provider is silent."""
        now_s = self._clock.monotonic_s()
        if self._failure is not None and now_s - self._failed_s < RETRY_INTERVAL_S:
            return
        try:
            tokens = await self._provider.tokens(
                grant_type="refresh_token", refresh_token=self._refresh_token
            )
            # Providers may replace the token for renewals each time.
            self._refresh_token = tokens.refresh_token or self._refresh_token
            if tokens.id_token:
                found = await self._sign_ins.accepted(tokens.id_token, self._provider)
                if found.subject != self._accepted.subject:
                    raise Unauthenticated(f"{self._provider.name} renewed another user's session")
                self._accepted = found
            else:
                self._refresh_token = ""
            self._failure = None
        except Unavailable as error:
            self._failure, self._failed_s = error, now_s


def _credential(accepted: _Accepted) -> Credential:
    return Credential(f"Bearer {accepted.token}".encode(), {})


def _check_page(page: str) -> None:
    """Refuse what cannot be the address of this page. The provider compares it with its own."""
    parts = urlsplit(page)
    if parts.scheme not in ("http", "https") or not parts.netloc or parts.query or parts.fragment:
        raise Invalid("page has to be the address of the web page", field="page")
