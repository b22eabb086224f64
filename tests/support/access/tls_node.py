"""`decube up` over TLS."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from tests.support.cli import Cli
from tests.support.node import NodeProcess

if TYPE_CHECKING:
    from tests.support.access.certificates import Pair, TestCa


class TlsNode(NodeProcess):
    """A server that uses a certificate. It is ready when all its ports are open."""

    def __init__(self, directory: Path, ca: TestCa, pair: Pair, **settings: str) -> None:
        tls = {
            "DECUBE_SECURITY_TLS_ENABLED": "true",
            "DECUBE_SECURITY_CERT_FILE": str(pair.cert_file),
            "DECUBE_SECURITY_KEY_FILE": str(pair.key_file),
            "DECUBE_SECURITY_RELOAD_INTERVAL": "100ms",
        }
        super().__init__(directory, **{**tls, **settings})
        self.ca = ca
        self.pair = pair

    def wait_until_ready(self) -> None:
        """Wait for `node.json`, which is written when all ports are open."""
        directory = Path(self.environment["DECUBE_NODE_DATA_DIR"])
        self.wait_until_written(directory / "node.json", f'"pid": {self.pid},')

    def cli(self, client: Pair | None = None) -> Cli:
        """Return a command line that trusts the server, optionally with a client certificate."""
        client_options = {}
        if client is not None:
            client_options = {
                "DECUBE_CERT": str(client.cert_file),
                "DECUBE_KEY": str(client.key_file),
            }
        return Cli(
            {
                "DECUBE_ADDRESS": self.rest_address,
                "DECUBE_CACERT": str(self.ca.ca_file),
                **client_options,
            },
            reason="it is about certificates, with which a client needs no login",
        )
