"""DigitalOcean's list of droplets, as its API reference describes it."""

from __future__ import annotations

import json
from contextlib import contextmanager
from typing import TYPE_CHECKING
from urllib.parse import parse_qs, urlencode, urlsplit

from tests.support.network.http_server import responding, send

if TYPE_CHECKING:
    from collections.abc import Iterator
    from http.server import BaseHTTPRequestHandler

TOKEN = "dop_v1_of-no-worth"  # noqa: S105


class DigitalOcean:
    """`droplets` are the objects in the list. `status` is that of all responses.

    Pages have at most `page_size` droplets, whatever the request says.
    """

    def __init__(self) -> None:
        self.url = ""
        self.droplets: list[dict[str, object]] = []
        self.status = 200
        self.page_size = 200

    def add(
        self,
        *tags: str,
        private: str = "",
        public: str = "",
        v6: str = "",
        status: str = "active",
    ) -> None:
        """Add a droplet with these addresses."""
        v4 = [
            {"ip_address": host, "netmask": "255.255.0.0", "gateway": "10.0.0.1", "type": kind}
            for host, kind in ((public, "public"), (private, "private"))
            if host
        ]
        networks = {"v4": v4, "v6": [{"ip_address": v6, "type": "public"}] if v6 else []}
        number = len(self.droplets) + 1
        self.droplets.append(
            {"id": number, "name": f"d{number}", "status": status, "tags": tags}
            | {"region": {"slug": "nyc3"}, "networks": networks}
        )

    def respond(self, request: BaseHTTPRequestHandler) -> None:
        """Respond to a request."""
        parts = urlsplit(request.path)
        if request.headers["authorization"] != f"Bearer {TOKEN}":
            _send(request, 401, {"id": "unauthorized", "message": "Unable to authenticate you"})
        elif self.status != 200:
            _send(request, self.status, {"id": "too_many_requests", "message": "as the test wants"})
        elif parts.path != "/v2/droplets":
            _send(request, 404, {"id": "not_found", "message": ""})
        else:
            _send(request, 200, self._page({k: v[0] for k, v in parse_qs(parts.query).items()}))

    def _page(self, query: dict[str, str]) -> dict[str, object]:
        tag = query["tag_name"].lower()
        found = [
            droplet for droplet in self.droplets if tag in [t.lower() for t in droplet["tags"]]
        ]
        size, page = min(self.page_size, int(query["per_page"])), int(query["page"])
        rest = found[(page - 1) * size :]
        more = {"next": f"{self.url}/v2/droplets?{urlencode({**query, 'page': page + 1})}"}
        pages = {"pages": more} if len(rest) > size else {}
        # A token without the scope "tag:read" sees no tags.
        shown = [{**droplet, "tags": None} for droplet in rest[:size]]
        return {"droplets": shown, "links": pages, "meta": {"total": len(found)}}


@contextmanager
def digitalocean() -> Iterator[DigitalOcean]:
    """Run the API on loopback."""
    api = DigitalOcean()
    with responding(api.respond) as address:
        api.url = f"http://{address}"
        yield api


def _send(request: BaseHTTPRequestHandler, status: int, content: object) -> None:
    headers = {"ratelimit-limit": "5000", "ratelimit-remaining": "4999"}
    send(request, json.dumps(content).encode(), status, headers | {"retry-after": "29"})
