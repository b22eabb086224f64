"""Asks one identity provider for tokens (OpenID Connect Core 1.0, RFC 6749, RFC 7636).

The server asks, not the page: providers want the client's secret or refuse requests of browsers,
and the page may connect only to its own server. Requests go only to hosts that the configuration
names, over HTTPS, and follow no redirects.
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
from decube.kit.http.urls import open_url
from decube.kit.network_threads import in_network_thread
from decube.kit.text_files import read_text

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.access.authentication.issuers.configuration import Issuer
    from decube.access.authentication.issuers.web_client import WebClient
    from decube.kit.clock import Clock

REQUEST_S_MAX: Final = 10.0
FRESH_S: Final = 300.0
REQUESTS_MAX: Final = 16
_BYTES_MAX: Final = 1 << 20
_REFUSALS: Final = (400, 401, 403)
_TEXT_LENGTH_MAX: Final = 300
_BASIC, _POST = "client_secret_basic", "client_secret_post"


class Endpoints(msgspec.Struct, frozen=True):
    """What is used of a discovery document."""

    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    token_endpoint_auth_methods_supported: tuple[str, ...] = (_BASIC,)


class Tokens(msgspec.Struct, frozen=True):
    """A response of the token endpoint. A renewal can leave out both."""

    id_token: str = ""
    refresh_token: str = ""


class _Refusal(msgspec.Struct, frozen=True):
    error: str = ""
    error_description: str = ""


class OidcClient:
    """The endpoints of an issuer for one client."""

    def __init__(self, issuer: Issuer, client: WebClient, clock: Clock) -> None:
        self.issuer = issuer
        self.client = client
        self._clock = clock
        self._endpoints: Endpoints | None = None
        self._read_s = 0.0
        self._reading = asyncio.Lock()
        self._asking = asyncio.Semaphore(REQUESTS_MAX)

    @property
    def name(self) -> str:
        """The host that users know, such as `login.example.com`."""
        return urlsplit(self.issuer.url).netloc

    async def endpoints(self) -> Endpoints:
        """Return the endpoints, from a document that is read at times. Raises `Unavailable`."""
        async with self._reading:
            now_s = self._clock.monotonic_s()
            if self._endpoints is None or now_s - self._read_s > FRESH_S:
                self._endpoints = await self._read_endpoints()
                self._read_s = now_s
            return self._endpoints

    async def tokens(self, **fields: str) -> Tokens:
        """Ask for tokens. Raises `Unauthenticated` with the provider's reason, or `Unavailable`."""
        endpoints = await self.endpoints()
        headers = {"Accept": "application/json"}
        fields["client_id"] = self.client.client_id
        if secret := await asyncio.to_thread(self._secret):
            methods = endpoints.token_endpoint_auth_methods_supported
            if _BASIC in methods or _POST not in methods:
                pair = f"{quote_plus(self.client.client_id)}:{quote_plus(secret)}"
                headers["Authorization"] = f"Basic {base64.b64encode(pair.encode()).decode()}"
            else:
                fields["client_secret"] = secret
        url = self.client.token_url or endpoints.token_endpoint
        body = await self._ask(url, headers, urlencode(fields).encode())
        try:
            return msgspec.json.decode(body, type=Tokens)
        except msgspec.DecodeError as error:
            raise Unavailable(f"{self.name} answered without tokens: {error}") from error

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

    async def _read_endpoints(self) -> Endpoints:
        place = discovery_address(self.issuer)
        try:
            found = msgspec.json.decode(
                await self._ask(place, {"Accept": "application/json"}), type=Endpoints
            )
        except msgspec.DecodeError as error:
            raise Unavailable(f"{place} is not a discovery document: {error}") from error
        if found.issuer != self.issuer.url:
            raise Unavailable(f"{place} is of another issuer than {self.issuer.url}")
        if urlsplit(found.authorization_endpoint).scheme != "https":
            raise Unavailable(f"{place} names a page for the sign-in without https://")
        if not self.client.token_url and not is_on_own_host(self.issuer, found.token_endpoint):
            raise Unavailable(
                f"{place} names tokens on another host",
                hint=f"if {found.token_endpoint!a} is right, an administrator sets it as tokenURL",
            )
        return found

    async def _ask(self, url: str, headers: Mapping[str, str], form: bytes | None = None) -> bytes:
        """Make a request in a thread of its own."""
        async with self._asking:
            try:
                async with asyncio.timeout(2 * REQUEST_S_MAX):
                    return await in_network_thread(lambda: self._request(url, headers, form))
            except TimeoutError as error:
                raise self._silent("it takes too long") from error

    def _request(self, url: str, headers: Mapping[str, str], form: bytes | None) -> bytes:
        tls = tls_context_for(self.issuer)
        try:
            with open_url(
                url, headers=headers, body=form, tls=tls, timeout_s=REQUEST_S_MAX
            ) as response:
                if is_success(response.status):
                    return response.read(_BYTES_MAX)
                if form is not None and response.status in _REFUSALS:
                    raise self._refused(response.read(_BYTES_MAX))
                raise self._silent(f"it answers {response.status}")
        except (ssl.SSLError, ValueError) as error:
            raise self._silent(str(error)) from error
        except OSError as error:
            raise self._silent(system_reason(error)) from error

    def _silent(self, reason: str) -> Unavailable:
        return Unavailable(
            f"the server cannot reach {self.name}: {reason}",
            hint="a code of `decube login --web` signs you in without it",
        )

    def _refused(self, body: bytes) -> Unauthenticated:
        try:
            found = msgspec.json.decode(body, type=_Refusal)
        except msgspec.DecodeError:
            found = _Refusal()
        reason = (found.error_description or found.error or "without a reason")[:_TEXT_LENGTH_MAX]
        return Unauthenticated(f"{self.name} refused the sign-in: {reason}", hint="sign in again")
