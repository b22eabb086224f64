"""The lab's outside world: a mirror of all registries, and a DNS server that knows no name.

python -m tools.conformance.services ADDRESS IMAGE_DIRECTORY...
"""

from __future__ import annotations

import socket
import sys
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qs, urlsplit

from tools.conformance.image_store import MANIFEST_TYPE, ImageStore

if TYPE_CHECKING:
    from collections.abc import Sequence

REGISTRY_PORT: Final = 5000
_DNS_HEADER_BYTES: Final = 12
_NXDOMAIN: Final = b"\x81\x83\0\1" + bytes(6)
"""The header after the id: a recursive response with one question and no records."""


class Mirror(ThreadingHTTPServer):
    """Serves the images of `stores` for all registries: containerd names the one that it means."""

    def __init__(self, address: tuple[str, int], stores: Sequence[ImageStore]) -> None:
        super().__init__(address, _PullHandler)
        self.stores = stores


class _PullHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Mirror

    def do_GET(self) -> None:
        """Respond to `/v2/NAME/KIND/REFERENCE?ns=REGISTRY` with a manifest or a blob."""
        url = urlsplit(self.path)
        *_, name, kind, reference = ("", "", *url.path.removeprefix("/v2/").rsplit("/", 2))
        repository = "/".join([*parse_qs(url.query).get("ns", ()), name])
        found = (store.find(repository, reference) for store in self.server.stores)
        if (blob := next(filter(None, found), None)) is None:
            self.send_error(HTTPStatus.NOT_FOUND)
            return
        self.send_response(HTTPStatus.OK)
        media_type = MANIFEST_TYPE if kind == "manifests" else "application/octet-stream"
        self.send_header("Content-Type", media_type)
        self.send_header("Content-Length", str(blob.stat().st_size))
        self.send_header("Docker-Content-Digest", blob.name)
        self.end_headers()
        if self.command == "GET":
            with blob.open("rb") as data:
                self.connection.sendfile(data)

    do_HEAD = do_GET  # noqa: N815 - a name of the library


def _serve_nxdomain(address: str) -> None:
    """Answer at once, because resolvers would wait for seconds for each search domain."""
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind((address, 53))
        while True:
            query, client = server.recvfrom(4096)
            name_end = query.find(b"\0", _DNS_HEADER_BYTES) + 1
            question = query[_DNS_HEADER_BYTES : name_end + 4]  # with its type and class
            server.sendto(query[:2] + _NXDOMAIN + question, client)


def main(address: str, *directories: str) -> None:
    """Serve until the process is killed."""
    Thread(target=_serve_nxdomain, args=(address,), daemon=True).start()
    stores = [ImageStore(Path(directory)) for directory in directories]
    Mirror((address, REGISTRY_PORT), stores).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
