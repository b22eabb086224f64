"""An identity provider for tests: OpenID Connect discovery and keys over HTTPS on loopback."""

from __future__ import annotations

import json
import ssl
import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING

from joserfc import jws
from joserfc.jwk import ECKey, KeySet
from tests.support.access.certificates import TestCa
from tests.support.network.http_server import responding, send
from tests.support.waiting import WAIT_S_MAX

if TYPE_CHECKING:
    from collections.abc import Iterator
    from datetime import datetime
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path

DISCOVERY = "/.well-known/openid-configuration"
KEYS = "/keys"


class OidcIssuer:
    """Signs tokens with its newest key. `pages` has what it serves, and `requests` the paths.

    While `responding` is not set, responses are late, with the pages of their requests.
    """

    def __init__(self, ca: TestCa) -> None:
        self.ca_pem = ca.ca_file.read_text()
        self.url = ""
        self.keys: list[ECKey] = []
        self.pages: dict[str, object] = {}
        self.requests: list[str] = []
        self.status = 200
        self.headers = {"Cache-Control": "public, max-age=300"}
        self.responding = threading.Event()
        self.responding.set()

    def rotate(self, *, keep: bool = True) -> None:
        """Sign with a new key, and publish the old ones too if `keep`."""
        key = ECKey.generate_key("P-256", {"kid": f"key-{len(self.requests)}-{len(self.keys)}"})
        self.keys = [*(self.keys if keep else ()), key]
        self.pages[KEYS] = KeySet(self.keys).as_dict(private=False)

    def token(self, now: datetime, **claims: object) -> str:
        """Return a token of Ada for an hour. A claim that is None is left out."""
        now_s = int(now.timestamp())
        usual = {
            "iss": self.url,
            "aud": "decube",
            "sub": "ada",
            "groups": ["developers"],
            "iat": now_s,
            "exp": now_s + 3600,
        }
        found = {name: value for name, value in (usual | claims).items() if value is not None}
        return self.signed(json.dumps(found, separators=(",", ":")).encode())

    def signed(self, claims: bytes) -> str:
        """Return a token with any contents."""
        key = self.keys[-1]
        return jws.serialize_compact({"alg": "ES256", "kid": key.kid}, claims, key)

    def respond(self, request: BaseHTTPRequestHandler) -> None:
        """Serve a page."""
        body = json.dumps(self.pages.get(request.path, {})).encode()
        self.requests.append(request.path)
        assert self.responding.wait(WAIT_S_MAX)
        send(request, body, self.status, self.headers)


@contextmanager
def oidc_issuer(directory: Path, name: str = "issuer") -> Iterator[OidcIssuer]:
    """Run an identity provider whose files are in a directory."""
    ca = TestCa(directory, f"{name}-ca")
    pair = ca.issue(name)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pair.cert_file, pair.key_file)
    issuer = OidcIssuer(ca)
    with responding(issuer.respond, tls) as address:
        issuer.url = f"https://{address}"
        issuer.pages[DISCOVERY] = {"issuer": issuer.url, "jwks_uri": issuer.url + KEYS}
        issuer.rotate()
        yield issuer
