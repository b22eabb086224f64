"""Reads the key set of an issuer: from a file, from a URL, or by OpenID Connect discovery.

Requests go only to the hosts that the configuration names. Redirects are not followed, and a
discovery document that names another host is rejected.
"""

from __future__ import annotations

import asyncio
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

import msgspec

from decube.access.authentication.issuers.configuration import endpoint_url_error
from decube.kit.crypto.trust import client_context
from decube.kit.errors import Unavailable, system_reason
from decube.kit.http.messages import is_success
from decube.kit.http.outgoing import send_request
from decube.kit.tasks import run_in_network_thread
from decube.kit.text import decode

if TYPE_CHECKING:
    import ssl

    from decube.access.authentication.issuers.configuration import Issuer

DISCOVERY_PATH: Final = "/.well-known/openid-configuration"
DOCUMENT_BYTES_MAX: Final = 1 << 20
REQUEST_S_MAX: Final = 10.0
READ_S_MAX: Final = 20.0
"""The limit for all requests, also if an issuer sends each byte of a header slowly."""
FILE_FRESH_S: Final = 1.0
FRESH_S_MIN: Final = 60.0
"""Also for `no-cache`, which Keycloak sends. A token with a new key does not wait for this."""
FRESH_S_MAX: Final = 300.0
_MAX_AGE: Final = re.compile(r"\bmax-age=(\d{1,9})")


class _DiscoveryDocument(msgspec.Struct):
    issuer: str
    jwks_uri: str


class KeyDocument(NamedTuple):
    """A JSON Web Key Set, and how long it may be cached."""

    content: bytes
    fresh_s: float


async def read_key_document(issuer: Issuer) -> KeyDocument:
    """Read an issuer's JSON Web Key Set. Raises `Unavailable` with the reason."""
    try:
        async with asyncio.timeout(READ_S_MAX):
            if issuer.keys_file:
                return KeyDocument(
                    await asyncio.to_thread(_read_key_set_file, Path(issuer.keys_file)),
                    FILE_FRESH_S,
                )
            return await _download_key_set(issuer)
    except TimeoutError as error:
        raise Unavailable(f"it takes more than {READ_S_MAX:.0f} s") from error


def _read_key_set_file(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            return decode(file.read(DOCUMENT_BYTES_MAX)).encode()
    except (OSError, ValueError) as error:
        reason = system_reason(error) if isinstance(error, OSError) else str(error)
        raise Unavailable(f"cannot read {path}: {reason}") from error


async def tls_context_for(issuer: Issuer) -> ssl.SSLContext:
    """Return the TLS context for an issuer, which can have its own CA."""
    return await run_in_network_thread(lambda: client_context(issuer.certificate_authority))


def discovery_address(issuer: Issuer) -> str:
    """Return the address of the issuer's discovery document."""
    return issuer.discovery_url or issuer.url.rstrip("/") + DISCOVERY_PATH


def is_on_own_host(issuer: Issuer, url: str) -> bool:
    """Return whether a discovered URL is on one of the issuer's configured hosts."""
    hosts = (_host_of_url(discovery_address(issuer)), _host_of_url(issuer.url))
    return not endpoint_url_error(url) and _host_of_url(url) in hosts


async def _download_key_set(issuer: Issuer) -> KeyDocument:
    tls = await tls_context_for(issuer)
    if issuer.keys_url:
        return await _http_get(tls, issuer.keys_url)
    url = discovery_address(issuer)
    document = await _http_get(tls, url)
    try:
        discovery = msgspec.json.decode(document.content, type=_DiscoveryDocument)
    except msgspec.DecodeError as error:
        raise Unavailable(f"{url} is not a discovery document: {error}") from error
    if discovery.issuer != issuer.url:
        raise Unavailable(f"{url} is of another issuer than {issuer.url}")
    if not is_on_own_host(issuer, discovery.jwks_uri):
        raise Unavailable(
            f"{url} names keys on another host: if {discovery.jwks_uri!a} is right, set it as"
            " keysURL of the issuer"
        )
    return await _http_get(tls, discovery.jwks_uri)


async def _http_get(tls: ssl.SSLContext, url: str) -> KeyDocument:
    try:
        response = await send_request(
            "GET",
            url,
            headers={"Accept": "application/json"},
            tls=tls,
            timeout_s=REQUEST_S_MAX,
            bytes_max=DOCUMENT_BYTES_MAX,
        )
    except (OSError, ValueError) as error:
        raise Unavailable(f"cannot read {url}: {error}") from error
    if not is_success(response.status):
        raise Unavailable(f"{url} responds with {response.status}")
    return KeyDocument(response.body, _cache_lifetime_s(response.headers.get("cache-control", "")))


def _cache_lifetime_s(cache_control: str) -> float:
    """Return how long to cache a response: its `max-age` within limits, else the minimum."""
    max_age = _MAX_AGE.search(cache_control)
    return min(max(float(max_age[1]), FRESH_S_MIN), FRESH_S_MAX) if max_age else FRESH_S_MIN


def _host_of_url(url: str) -> tuple[str | None, int | None]:
    parts = urlsplit(url)
    return parts.hostname, parts.port or 443
