"""An OpenID Connect client of one identity provider (OIDC Core 1.0, RFC 6749, RFC 7636).

The server sends the requests, not the page: providers require the client secret or reject requests
from browsers, and the page may connect only to its own server. Requests go only to configured
hosts, over HTTPS, and follow no redirects.
"""

from __future__ import annotations

import asyncio
import base64
import ssl
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import quote_plus, urlencode, urlsplit

import msgspec

from decube.access.authentication.issuers.source import (
    discovery_address,
    is_on_own_host,
    tls_context_for,
)
from decube.kit.errors import Unauthenticated, Unavailable, system_reason
from decube.kit.http.messages import is_success
from decube.kit.http.outgoing import send_request
from decube.kit.text import read_text

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.access.authentication.issuers.configuration import Issuer, WebClient
    from decube.kit.clock import Clock

REQUEST_S_MAX: Final = 10.0
DISCOVERY_TTL_S: Final = 300.0
REQUESTS_MAX: Final = 16
_BYTES_MAX: Final = 1 << 20
_OAUTH_ERROR_STATUSES: Final = (400, 401, 403)
_TEXT_LENGTH_MAX: Final = 300
_FORM: Final = "application/x-www-form-urlencoded"
_BASIC, _POST = "client_secret_basic", "client_secret_post"


class Endpoints(msgspec.Struct, frozen=True):
    """The fields of an OIDC discovery document that are used."""

    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    token_endpoint_auth_methods_supported: tuple[str, ...] | None = None


class Tokens(msgspec.Struct, frozen=True):
    """A response of the token endpoint. After a refresh, both tokens are optional."""

    id_token: str | None = None
    refresh_token: str | None = None


class _OAuthError(msgspec.Struct, frozen=True):
    error: str = ""
    error_description: str = ""


class OidcClient:
    """Calls the discovery and token endpoints of one issuer."""

    def __init__(self, issuer: Issuer, client: WebClient, clock: Clock) -> None:
        self.issuer = issuer
        self.client = client
        self._clock = clock
        self._endpoints: Endpoints | None = None
        self._discovered_s = 0.0
        self._request_slots = asyncio.Semaphore(REQUESTS_MAX)

    @property
    def name(self) -> str:
        """The host that users know, such as `login.example.com`."""
        return urlsplit(self.issuer.url).netloc

    async def endpoints(self) -> Endpoints:
        """Return the endpoints from the cached discovery document. Raises `Unavailable`."""
        # Without a lock, behind which the timeouts of a silent provider would add up.
        now_s = self._clock.monotonic_s()
        if self._endpoints is None or now_s - self._discovered_s > DISCOVERY_TTL_S:
            self._endpoints = await self._discover()
            self._discovered_s = now_s
        return self._endpoints

    async def tokens(self, **fields: str) -> Tokens:
        """Request tokens. Raises `Unauthenticated` with the provider's reason, or `Unavailable`."""
        endpoints = await self.endpoints()
        headers = {"Accept": "application/json", "Content-Type": _FORM}
        fields["client_id"] = self.client.client_id
        if secret := await asyncio.to_thread(self._secret):
            methods = endpoints.token_endpoint_auth_methods_supported or ()
            if _BASIC in methods or _POST not in methods:
                pair = f"{quote_plus(self.client.client_id)}:{quote_plus(secret)}"
                headers["Authorization"] = f"Basic {base64.b64encode(pair.encode()).decode()}"
                del fields["client_id"]  # Okta takes it for a second authentication method.
            else:
                fields["client_secret"] = secret
        url = self.client.token_url or endpoints.token_endpoint
        body = await self._fetch(url, headers, urlencode(fields).encode())
        try:
            return msgspec.json.decode(body, type=Tokens)
        except msgspec.DecodeError as error:
            raise Unavailable(f"{self.name} responded without tokens: {error}") from error

    def _secret(self) -> str:
        """Read the secret each time, so that it can change while the server runs."""
        file = self.client.client_secret_file
        if not file:
            return ""
        try:
            return read_text(Path(file)).strip()
        except (OSError, ValueError) as error:
            reason = system_reason(error) if isinstance(error, OSError) else str(error)
            raise Unavailable(
                f"the server cannot read its secret for {self.name}: {reason}",
                hint="an administrator corrects clientSecretFile",
            ) from error

    async def _discover(self) -> Endpoints:
        url = discovery_address(self.issuer)
        try:
            endpoints = msgspec.json.decode(
                await self._fetch(url, {"Accept": "application/json"}), type=Endpoints
            )
        except msgspec.DecodeError as error:
            raise Unavailable(f"{url} is not a discovery document: {error}") from error
        if endpoints.issuer != self.issuer.url:
            raise Unavailable(f"{url} is of another issuer than {self.issuer.url}")
        if urlsplit(endpoints.authorization_endpoint).scheme != "https":
            raise Unavailable(f"{url} names a page for the sign-in without https://")
        if not self.client.token_url and not is_on_own_host(self.issuer, endpoints.token_endpoint):
            raise Unavailable(
                f"{url} names tokens on another host",
                hint=f"if {endpoints.token_endpoint!a} is right, an administrator sets it as "
                "tokenURL",
            )
        return endpoints

    async def _fetch(
        self, url: str, headers: Mapping[str, str], form: bytes | None = None
    ) -> bytes:
        """Send a request. The timeout includes the wait for a slot."""
        try:
            async with asyncio.timeout(2 * REQUEST_S_MAX), self._request_slots:
                response = await send_request(
                    "GET" if form is None else "POST",
                    url,
                    headers=headers,
                    body=form,
                    tls=await tls_context_for(self.issuer),
                    timeout_s=REQUEST_S_MAX,
                    bytes_max=_BYTES_MAX,
                )
        except TimeoutError as error:
            raise self._unreachable("it takes too long") from error
        except (ssl.SSLError, ValueError) as error:
            raise self._unreachable(str(error)) from error
        except OSError as error:
            raise self._unreachable(system_reason(error)) from error
        if is_success(response.status):
            return response.body
        if form is not None and response.status in _OAUTH_ERROR_STATUSES:
            raise self._rejected(response.body)
        raise self._unreachable(f"it responds with {response.status}")

    def _unreachable(self, reason: str) -> Unavailable:
        return Unavailable(
            f"the server cannot reach {self.name}: {reason}",
            hint="a code of `decube login --web` signs you in without it",
        )

    def _rejected(self, body: bytes) -> Unauthenticated:
        try:
            error = msgspec.json.decode(body, type=_OAuthError)
        except msgspec.DecodeError:
            error = _OAuthError()
        reason = (error.error_description or error.error or "without a reason")[:_TEXT_LENGTH_MAX]
        return Unauthenticated(f"{self.name} rejected the sign-in: {reason}", hint="sign in again")
