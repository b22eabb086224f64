"""Pebble, Let's Encrypt's CA for tests, with a name server. Only for the network of a `Switch`.

It rejects some nonces and reuses some authorizations, as it does by default.
"""

from __future__ import annotations

import json
import os
import socket
import ssl
import subprocess
import urllib.request
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final

from tests.support.tools import require
from tests.support.waiting import wait_until

from decube.kit.clock import SystemClock
from decube.kit.crypto.ca import LeafRequest, Validity, create_root_ca, issue_certificate

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

EAB_KEY_ID: Final = "tests"
EAB_KEY: Final = "c2VjcmV0IG9mIHRoZSB0ZXN0cycgZXh0ZXJuYWwgYWNjb3VudA"
ADDRESS: Final = "172.30.0.254"
"""That of the test on a `Switch`. Outside of that network, Pebble cannot start."""
DIRECTORY: Final = f"https://{ADDRESS}:14000/dir"


class Pebble:
    """A running CA."""

    def __init__(self, directory: Path) -> None:
        self.log = directory / "pebble.log"
        self.trust = directory / "root.pem"
        self._key_file = directory / "eab.key"
        self._key_file.write_text(EAB_KEY + "\n")

    @property
    def options(self) -> list[str]:
        """The options with which `decube https enable` uses it."""
        return [
            *("--agree-tos", "--directory", DIRECTORY, "--trust", str(self.trust)),
            *("--eab-key-id", EAB_KEY_ID, "--eab-key-file", str(self._key_file)),
            *("--resolver", f"{ADDRESS}:8053"),
        ]

    def add_host(self, host: str, *addresses: str) -> None:
        """Give a name its addresses."""
        self._request(f"http://{ADDRESS}:8055/add-a", {"host": host, "addresses": addresses})

    def set_texts(self, name: str, values: Iterable[str]) -> None:
        """Replace the TXT records of a name that ends with a dot."""
        self._request(f"http://{ADDRESS}:8055/clear-txt", {"host": name})
        for value in values:
            self._request(f"http://{ADDRESS}:8055/set-txt", {"host": name, "value": value})

    def suggest_renewal(self, certificate: str, time: str) -> None:
        """Set the renewal window (ARI) of a certificate to the minute that starts at `time`."""
        window = {"suggestedWindow": {"start": f"{time}:00Z", "end": f"{time}:59Z"}}
        body = {"Certificate": certificate, "ARIResponse": json.dumps(window)}
        self._request(f"https://{ADDRESS}:15000/set-renewal-info/", body)

    def root(self) -> str:
        """Return the root of the certificates that it issues."""
        return self._request(f"https://{ADDRESS}:15000/roots/0")

    def count(self, text: str) -> int:
        """Return how often its log has a text, such as `Added order`."""
        return self.log.read_text().count(text)

    def _request(self, url: str, body: object = None) -> str:
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.trust))
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
        with opener.open(url, json.dumps(body).encode() if body else None, timeout=10) as response:
            return str(response.read().decode())


@contextmanager
def running_pebble(
    directory: Path, lifetime_s: int = 90 * 86_400, *, needs_eab: bool = True
) -> Iterator[Pebble]:
    """Run the CA and its name server in the current network."""
    directory.mkdir()
    pebble, validity = Pebble(directory), Validity(SystemClock().now(), timedelta(days=1))
    root = create_root_ca("Pebble's port", validity)
    request = LeafRequest("pebble", [ADDRESS], server=True, client=False)
    pebble.trust.write_bytes(root.certificate)
    (directory / "pair.pem").write_bytes(
        b"".join(issue_certificate(root.signer(), request, validity))
    )
    settings: dict[str, Any] = {
        "listenAddress": f"{ADDRESS}:14000",
        "managementListenAddress": f"{ADDRESS}:15000",
        "certificate": str(directory / "pair.pem"),
        "privateKey": str(directory / "pair.pem"),
        "httpPort": 80,
        "keyAlgorithm": "ecdsa",
        "externalAccountBindingRequired": needs_eab,
        "externalAccountMACKeys": {EAB_KEY_ID: EAB_KEY},
        "domainBlocklist": ["blocked.example"],
        "retryAfter": {"authz": 1, "order": 1},
        "profiles": {"default": {"description": "", "validityPeriod": lifetime_s}},
    }
    file = directory / "pebble.json"
    file.write_text(json.dumps({"pebble": settings}))
    unused = [f"-{name}=" for name in ("defaultIPv4", "defaultIPv6", "doh", "http01", "https01")]
    listeners = [f"-dnsserver={ADDRESS}:8053", f"-management={ADDRESS}:8055", "-tlsalpn01="]
    commands = (
        [require("pebble-challtestsrv"), *unused, *listeners],
        [require("pebble"), "-strict", f"-config={file}", f"-dnsserver={ADDRESS}:8053"],
    )
    with ExitStack() as ending:
        log = ending.enter_context(pebble.log.open("ab"))
        for command in commands:
            variables = {"PATH": os.environ["PATH"], "PEBBLE_VA_NOSLEEP": "1"}
            process = subprocess.Popen(command, stdout=log, stderr=log, env=variables)
            ending.enter_context(process)
            ending.callback(process.kill)
        wait_until(lambda: all(map(_is_open, (8053, 8055, 14000, 15000))), "Pebble listens")
        yield pebble


def _is_open(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((ADDRESS, port)) == 0
