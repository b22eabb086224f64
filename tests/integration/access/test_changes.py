"""Credentials end and change while requests run, without a wrong response."""

from __future__ import annotations

import http.client
import json
import ssl
import threading
from contextlib import closing, contextmanager
from datetime import timedelta
from typing import TYPE_CHECKING, NamedTuple

import yaml
from tests.support.access.certificates import TestCa
from tests.support.access.oidc_issuer import oidc_issuer
from tests.support.access.tls_node import TlsNode
from tests.support.cli import Cli
from tests.support.waiting import wait_until

from decube.kit.clock import SystemClock
from decube.kit.crypto.certificates import read_certificates

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.access.certificates import Pair
    from tests.support.access.oidc_issuer import OidcIssuer

CLOCK = SystemClock()
PAUSE_S = 0.01
REJECTED = {401, 429}
"""The second one, if an address had many rejections."""


class TimedResponse(NamedTuple):
    """The result of one request. Times are those of the wall clock."""

    began_s: float
    ended_s: float
    status: int


class Caller:
    """Sends requests on one connection, one after the other."""

    def __init__(self, node: TlsNode, token: str = "", certificate: Pair | None = None) -> None:
        context = ssl.create_default_context(cafile=node.ca.ca_file)
        if certificate is not None:
            context.load_cert_chain(certificate.cert_file, certificate.key_file)
        self._connection = http.client.HTTPSConnection(
            "127.0.0.1", node.ports["rest"], timeout=30, context=context
        )
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        self.responses: list[TimedResponse] = []
        self._ended = threading.Event()

    def call(self) -> int:
        """Send one request."""
        began_s = CLOCK.now().timestamp()
        self._connection.request("GET", "/api/v1/access/user", headers=self._headers)
        response = self._connection.getresponse()
        response.read()
        self.responses.append(TimedResponse(began_s, CLOCK.now().timestamp(), response.status))
        return response.status

    @contextmanager
    def running(self) -> Iterator[None]:
        """Send requests in a thread until the end of the block."""

        def work() -> None:
            while not self._ended.wait(PAUSE_S):
                self.call()

        thread = threading.Thread(target=work)
        thread.start()
        try:
            yield
        finally:
            self._ended.set()
            thread.join()
            self.close()

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()

    def check(self, *, valid_until_s: float, rejected_from_s: float) -> None:
        """Check that each request got the response of its time."""
        early = {each.status for each in self.responses if each.ended_s < valid_until_s}
        late = {each.status for each in self.responses if each.began_s > rejected_from_s}
        assert early == {200}
        assert late <= REJECTED
        assert late


def configuration(issuer: OidcIssuer) -> str:
    authenticator = {
        "issuer": {
            "url": issuer.url,
            "audiences": ["decube"],
            "certificateAuthority": issuer.ca_pem,
        },
        "claimMappings": {"username": {"claim": "sub", "prefix": ""}},
    }
    return yaml.safe_dump(
        {
            "apiVersion": "apiserver.config.k8s.io/v1",
            "kind": "AuthenticationConfiguration",
            "jwt": [authenticator],
        }
    )


def test_changed_credentials_get_the_right_response_at_once(tmp_path: Path) -> None:
    ca = TestCa(tmp_path)
    file = tmp_path / "issuers.yaml"
    settings = {
        "DECUBE_ACCESS_AUTHENTICATION_FILE": str(file),
        "DECUBE_SECURITY_CA_FILE": str(ca.ca_file),
        "DECUBE_SECURITY_CLIENT_AUTH": "request",
        "DECUBE_SECURITY_LISTENERS_GRPC_CLIENT_AUTH": "none",
    }
    with oidc_issuer(tmp_path) as issuer:
        file.write_text(configuration(issuer))
        with TlsNode(tmp_path, ca, ca.issue("server"), **settings) as node:
            node.ensure_started()
            admin = Cli(
                {**node.cli().environment, "XDG_CONFIG_HOME": str(tmp_path / "config")},
                reason="only the owner can turn access control on",
            )
            assert admin("access", "init", "--yes").returncode == 0
            created = admin("access", "tokens", "create", "bob", "-o", "json").stdout
            token = json.loads(created)
            ada = Caller(node, issuer.token(CLOCK.now()))
            wait_until(lambda: ada.call() == 200, "the issuer's keys are known")
            ada.responses.clear()
            certificate = ca.issue("eve", duration=timedelta(seconds=12))
            [parsed] = read_certificates(certificate.cert_file.read_bytes())
            expires_at_s = parsed.not_valid_after_utc.timestamp()

            bob, eve = Caller(node, token["token"]), Caller(node, certificate=certificate)
            with bob.running(), eve.running(), ada.running():
                wait_until(lambda: len(bob.responses) > 10, "requests run")
                issuer.rotate()
                with closing(Caller(node, issuer.token(CLOCK.now()))) as newer:
                    assert newer.call() == 200
                revoking_s = CLOCK.now().timestamp()
                admin("access", "tokens", "revoke", token["id"])
                revoked_s = CLOCK.now().timestamp()
                wait_until(lambda: bob.responses[-1].began_s > revoked_s, "requests follow")
                wait_until(lambda: eve.responses[-1].began_s > expires_at_s, "requests follow")
                replacing_s = CLOCK.now().timestamp()
                issuer.rotate(keep=False)
                with closing(Caller(node, issuer.token(CLOCK.now()))) as newest:
                    assert newest.call() == 200
                replaced_s = CLOCK.now().timestamp()
                wait_until(lambda: ada.responses[-1].began_s > replaced_s, "requests follow")

    bob.check(valid_until_s=revoking_s, rejected_from_s=revoked_s)
    eve.check(valid_until_s=expires_at_s, rejected_from_s=expires_at_s)
    ada.check(valid_until_s=replacing_s, rejected_from_s=replaced_s)
