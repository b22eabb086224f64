"""Discovers DigitalOcean droplets by their tags.

The API requests are few and simple, so no SDK is used.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from urllib.parse import urlencode

import msgspec
import structlog

from decube.etcd_clusters.discovery.settings import DiscoverySettings, validate_url
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import Invalid, Unavailable
from decube.kit.http.messages import is_success
from decube.kit.http.outgoing import OutgoingResponse, send_request
from decube.kit.net.addresses import Address

if TYPE_CHECKING:
    from collections.abc import Mapping


API: Final = "https://api.digitalocean.com"
TOKEN_VARIABLES: Final = ("DIGITALOCEAN_ACCESS_TOKEN", "DIGITALOCEAN_TOKEN", "ACCESS_TOKEN")
_PAGE_SIZE: Final = 200
_PAGES_MAX: Final = 100
_IDLE_S_MAX: Final = 10.0
_RESPONSE_BYTES_MAX: Final = 16 << 20
_TOO_MANY_REQUESTS: Final = 429
_UNAUTHORIZED: Final = 401
# DigitalOcean's rate limit is per minute.
_PAUSE_S: Final = 60.0
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.cluster")


class _DropletNetworkInterface(msgspec.Struct):
    ip_address: str
    type: str = ""


class _DropletNetworks(msgspec.Struct):
    v4: list[_DropletNetworkInterface] = []
    v6: list[_DropletNetworkInterface] = []


class _Droplet(msgspec.Struct):
    id: int
    status: str = "active"
    networks: _DropletNetworks = msgspec.field(default_factory=_DropletNetworks)

    @property
    def host(self) -> str | None:
        """The private IPv4 address, otherwise the public one, otherwise an IPv6 address."""
        private = [
            interface.ip_address for interface in self.networks.v4 if interface.type == "private"
        ]
        all_addresses = [
            interface.ip_address for interface in (*self.networks.v4, *self.networks.v6)
        ]
        return next(iter((*private, *all_addresses)), None)


class _PageUrls(msgspec.Struct):
    next: str = ""


class _PaginationLinks(msgspec.Struct):
    pages: _PageUrls = msgspec.field(default_factory=_PageUrls)


class _DropletPage(msgspec.Struct):
    droplets: list[_Droplet]
    links: _PaginationLinks = msgspec.field(default_factory=_PaginationLinks)


def open_droplets(
    settings: DiscoverySettings, port: int, environment: Mapping[str, str]
) -> TaggedDroplets:
    """Return the droplet discovery for the settings. Raises `Invalid` without a valid token."""
    tokens = (settings.token, *(environment.get(name, "") for name in TOKEN_VARIABLES))
    token = next((stripped for candidate in tokens if (stripped := candidate.strip())), "")
    if not (token and token.isascii() and token.isprintable()):
        problem = "is not a token" if token else "is missing"
        raise Invalid(
            f"discovery: token {problem}: set it, or the variable {TOKEN_VARIABLES[0]}",
            field="discovery.token",
        )
    if any(settings.matches.values()):
        _log.warning("tags at DigitalOcean have no values: only the names in matches are used")
    url = settings.endpoint or environment.get("DIGITALOCEAN_API_URL") or API
    validate_url(url, "endpoint")
    return TaggedDroplets(url.rstrip("/"), token, tuple(settings.matches), port)


class TaggedDroplets:
    """Discovers the new and active droplets that have all the given tags."""

    def __init__(
        self, url: str, token: str, tags: tuple[str, ...], port: int, clock: Clock = _CLOCK
    ) -> None:
        self._url = url
        self._token = token
        self._tags = tags
        self._port = port
        self._clock = clock
        self._limited_until_s = clock.monotonic_s()

    async def find(self) -> tuple[str, ...]:
        """Return the address of each droplet. Makes no request while rate-limited."""
        if (pause_s := self._limited_until_s - self._clock.monotonic_s()) > 0:
            raise _rate_limit_error(pause_s)
        return tuple(
            str(Address(droplet.host, self._port))
            for droplet in await self._list_tagged_droplets()
            if droplet.host and droplet.status in ("new", "active")
        )

    async def _list_tagged_droplets(self) -> list[_Droplet]:
        """Return the droplets that have all tags. The API filters by only one tag at a time."""
        first, *others = [await self._droplets_with_tag(tag) for tag in self._tags]
        return [
            droplet for droplet in first.values() if all(droplet.id in tagged for tagged in others)
        ]

    async def _droplets_with_tag(self, tag: str) -> dict[int, _Droplet]:
        droplets: dict[int, _Droplet] = {}
        for page_number in range(1, _PAGES_MAX + 1):
            page = await self._fetch_droplet_page(tag, page_number)
            droplets |= {droplet.id: droplet for droplet in page.droplets}
            if not page.links.pages.next:
                return droplets
        raise Unavailable(f"DigitalOcean lists more than {_PAGES_MAX * _PAGE_SIZE} droplets")

    async def _fetch_droplet_page(self, tag: str, page_number: int) -> _DropletPage:
        query = urlencode({"tag_name": tag, "page": page_number, "per_page": _PAGE_SIZE})
        try:
            response = await send_request(
                "GET",
                f"{self._url}/v2/droplets?{query}",
                headers={"Authorization": f"Bearer {self._token}"},
                timeout_s=_IDLE_S_MAX,
                bytes_max=_RESPONSE_BYTES_MAX,
            )
            if not is_success(response.status):
                raise self._error_from_response(response)
            return msgspec.json.decode(response.body, type=_DropletPage)
        except (OSError, ValueError) as error:
            raise Unavailable(f"cannot list droplets at {self._url}: {error}") from error

    def _error_from_response(self, response: OutgoingResponse) -> Invalid | Unavailable:
        if response.status == _UNAUTHORIZED:
            return Invalid("DigitalOcean rejects the access token", field="discovery.token")
        if response.status == _TOO_MANY_REQUESTS:
            seconds = response.headers.get("retry-after", "")
            pause_s = float(seconds) if seconds.isdecimal() else _PAUSE_S
            self._limited_until_s = self._clock.monotonic_s() + pause_s
            return _rate_limit_error(pause_s)
        return Unavailable(f"DigitalOcean responds with {response.status}")


def _rate_limit_error(pause_s: float) -> Unavailable:
    return Unavailable(
        f"DigitalOcean accepts no more requests for {pause_s:.0f} s", retry_after_s=pause_s
    )
