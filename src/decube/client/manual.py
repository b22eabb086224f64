"""Finds the address at which a browser reaches a server's copy of the manual."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from decube.kit.errors import NotFound, Unimplemented

if TYPE_CHECKING:
    from decube.client.rest import RestClient

_ALL_ADDRESSES: Final = ("0.0.0.0", "::")  # noqa: S104 - compared, not bound


def find_manual_server(client: RestClient) -> str | None:
    """Return the URL of a server, or None if it does not serve the manual. Raises `DecubeError`."""
    try:
        client.call("GET", "/manual/manual.json")
    except NotFound, Unimplemented:
        return None
    if client.destination.socket is None:
        return client.urls[0].rstrip("/")
    address = client.call("GET", "/node/info")["address"]
    url = urlsplit(address if "://" in address else f"http://{address}")
    if url.hostname in _ALL_ADDRESSES:
        return f"{url.scheme}://{socket.gethostname()}:{url.port}"
    return f"{url.scheme}://{url.netloc}"
