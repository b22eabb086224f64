"""An image registry on loopback, with TLS and a password."""

from __future__ import annotations

import base64
import json
import ssl
from contextlib import contextmanager
from datetime import timedelta
from http.server import ThreadingHTTPServer
from threading import Thread
from typing import TYPE_CHECKING, Final, NamedTuple

from tests.support.network.http_server import send
from tests.support.nodes.images import Image, Registry

from decube.kit.clock import SystemClock
from decube.kit.crypto.ca import LeafRequest, Validity, create_root_ca, issue_certificate

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

USER: Final = "shop"


class PrivateRegistry(NamedTuple):
    """A running registry. `authorizations` are the credentials that clients have sent."""

    host: str
    ca_file: Path
    password: str
    authorizations: set[str]

    @property
    def basic(self) -> str:
        """The header with the right password."""
        return "Basic " + base64.b64encode(f"{USER}:{self.password}".encode()).decode()

    def config(self, password: str = "") -> dict[str, object]:
        """Return its entry in the `configs` of a registries file."""
        auth = {"username": USER, "password": password or self.password}
        return {self.host: {"auth": auth, "tls": {"ca_file": str(self.ca_file)}}}


class _Handler(Registry):
    """Takes the password with each request; with `uses_tokens` once, as Docker Hub does."""

    registry: PrivateRegistry
    uses_tokens: bool

    def do_GET(self) -> None:  # noqa: N802 - a name of the library
        given = self.headers.get("Authorization", "")
        self.registry.authorizations.add(given)
        if self.path.startswith("/token") and given == self.registry.basic:
            send(self, json.dumps({"token": "granted"}).encode())
        elif given == ("Bearer granted" if self.uses_tokens else self.registry.basic):
            self.path = self.path.replace("/v2/cache/", "/v2/")
            super().do_GET()
        else:
            bearer = f'Bearer realm="https://{self.registry.host}/token",service="registry"'
            challenge = bearer if self.uses_tokens else 'Basic realm="registry"'
            send(self, b"", 401, {"WWW-Authenticate": challenge})

    do_HEAD = do_GET  # noqa: N815 - a name of the library

    def do_POST(self) -> None:  # noqa: N802 - a name of the library
        """Reject OAuth, so that the client asks for its token with GET."""
        self.rfile.read(int(self.headers["Content-Length"]))
        send(self, b"", 404)


class _QuietServer(ThreadingHTTPServer):
    def handle_error(self, *_: object) -> None:
        """Ignore clients that reject the certificate."""


@contextmanager
def private_registry(
    directory: Path,
    password: str,
    *,
    uses_tokens: bool = False,
    address: str = "127.0.0.1",
    image: Image | None = None,
) -> Iterator[PrivateRegistry]:
    """Serve `NAME:1`, also below `/v2/cache`, in the network of the calling thread."""
    validity = Validity(SystemClock().now(), timedelta(days=1))
    ca = create_root_ca("registry", validity)
    request = LeafRequest("registry", [address], server=True, client=False)
    directory.mkdir()
    (directory / "ca.pem").write_bytes(ca.certificate)
    (directory / "server.pem").write_bytes(
        b"".join(issue_certificate(ca.signer(), request, validity))
    )
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(directory / "server.pem")
    with _QuietServer((address, 0), _Handler) as server:
        host = f"{address}:{server.server_port}"
        registry = PrivateRegistry(host, directory / "ca.pem", password, set())
        fields = {"image": image or Image(), "registry": registry, "uses_tokens": uses_tokens}
        server.RequestHandlerClass = type("Handler", (_Handler,), fields)
        server.socket = tls.wrap_socket(
            server.socket, server_side=True, do_handshake_on_connect=False
        )
        thread = Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield registry
        finally:
            server.shutdown()
            thread.join()
