"""An identity provider where people sign in with a browser (OpenID Connect with PKCE).

It rejects what real providers reject: an unknown client or address, a wrong verifier, and a code or
a refresh token that was used before.
"""

from __future__ import annotations

import base64
import hashlib
import json
import ssl
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from html import escape
from typing import TYPE_CHECKING
from urllib.parse import parse_qs, urlencode, urlsplit

from tests.support.access.certificates import TestCa
from tests.support.access.oidc_issuer import DISCOVERY, KEYS, OidcIssuer
from tests.support.network.http_server import responding, send

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path

CLIENT = "decube"
SECRET = "a secret of the client"  # noqa: S105 - of the test
_FORM = "<h1>Company login</h1><p><a href='{yes}'>Continue as ada</a> <a href='{no}'>Cancel</a></p>"


class OidcProvider(OidcIssuer):
    """Signs users of the page at `redirect` in. `clock_error` moves the times in its tokens."""

    def __init__(self, ca: TestCa) -> None:
        super().__init__(ca)
        self.redirect = ""
        self.lifetime = timedelta(hours=1)
        self.clock_error = timedelta()
        self.now = lambda: datetime.now(UTC)  # noqa: TID251 - a program of others
        self.groups = ["developers"]
        self.renewals = 0
        self.is_broken = False
        self._codes: dict[str, Mapping[str, str]] = {}
        self._refresh_token = ""

    def respond(self, request: BaseHTTPRequestHandler) -> None:
        """Serve the form, the endpoint for tokens, or a page of the issuer."""
        parts = urlsplit(request.path)
        if parts.path == "/authorize":
            self._ask_user(request, _fields(parts.query))
        elif parts.path == "/token":
            body = request.rfile.read(int(request.headers["content-length"])).decode()
            status, response = self._tokens(request, _fields(body))
            send(request, json.dumps(response).encode(), status)
        else:
            super().respond(request)

    def _ask_user(self, request: BaseHTTPRequestHandler, query: Mapping[str, str]) -> None:
        if (query["client_id"], query["redirect_uri"]) != (CLIENT, self.redirect):
            send(request, b"unknown client or address", 400)
            return
        assert (query["response_type"], query["code_challenge_method"]) == ("code", "S256")
        assert "openid" in query["scope"].split()
        code = f"code-{len(self._codes)}"
        self._codes[code] = query
        yes = urlencode({"code": code, "state": query["state"], "iss": self.url})
        no = urlencode(
            {"error": "access_denied", "error_description": "Ada said no", "state": query["state"]}
        )
        page = _FORM.format(
            yes=escape(f"{self.redirect}?{yes}"), no=escape(f"{self.redirect}?{no}")
        )
        send(request, page.encode(), headers={"content-type": "text/html"})

    def _tokens(
        self, request: BaseHTTPRequestHandler, form: Mapping[str, str]
    ) -> tuple[int, Mapping[str, object]]:
        if self.is_broken:
            return 500, {}
        secret = base64.b64encode(f"{CLIENT}:{SECRET.replace(' ', '+')}".encode()).decode()
        if request.headers.get("authorization") != f"Basic {secret}":
            return 401, {"error": "invalid_client"}
        if "client_id" in form:  # As Okta, which takes it for a second method.
            return 401, {"error": "invalid_request"}
        nonce = None
        if form["grant_type"] == "refresh_token":
            if form["refresh_token"] != self._refresh_token:
                return 400, {"error": "invalid_grant", "error_description": "the session was ended"}
            self.renewals += 1
        else:
            asked = self._codes.pop(form["code"], None)
            digest = hashlib.sha256(form["code_verifier"].encode()).digest()
            challenge = base64.urlsafe_b64encode(digest).rstrip(b"=").decode()
            if asked is None or asked["code_challenge"] != challenge:
                return 400, {"error": "invalid_grant"}
            assert form["redirect_uri"] == asked["redirect_uri"]
            nonce = asked["nonce"]
        now = self.now() + self.clock_error
        expiry = int((now + self.lifetime).timestamp())
        self._refresh_token = f"refresh-{self.renewals}"
        token = self.token(now, nonce=nonce, exp=expiry, groups=self.groups)
        return 200, {"id_token": token, "refresh_token": self._refresh_token, "access_token": "x"}

    def end_session(self) -> None:
        """Reject renewals of tokens, as after a user left the company."""
        self._refresh_token = "none"  # noqa: S105 - not a token


def _fields(text: str) -> dict[str, str]:
    return {name: values[0] for name, values in parse_qs(text).items()}


@contextmanager
def oidc_provider(directory: Path) -> Iterator[OidcProvider]:
    """Run a provider whose files are in a directory."""
    ca = TestCa(directory, "provider-ca")
    pair = ca.issue("provider")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pair.cert_file, pair.key_file)
    provider = OidcProvider(ca)
    with responding(provider.respond, tls) as address:
        provider.url = f"https://{address}"
        provider.pages[DISCOVERY] = {
            "issuer": provider.url,
            "jwks_uri": provider.url + KEYS,
            "authorization_endpoint": provider.url + "/authorize",
            "token_endpoint": provider.url + "/token",
        }
        provider.rotate()
        yield provider
