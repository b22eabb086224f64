"""Orders at a CA that behaves as real ones do, and as Pebble cannot."""

from __future__ import annotations

import base64
import json
import ssl
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from tests.support.network.http_server import responding, send

from decube.controllers.https.acme_client import AcmeClient
from decube.controllers.https.records import CaFailure, OrderRecord
from decube.kit.clock import SystemClock
from decube.kit.crypto.ca import LeafRequest, Validity, create_root_ca, issue_certificate
from decube.kit.crypto.pem import load_pem_pair
from decube.model.https import AcmeSettings

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from http.server import BaseHTTPRequestHandler

type Response = tuple[int, dict[str, Any]]


def error(code: str, detail: str = "no") -> dict[str, str]:
    return {"type": f"urn:ietf:params:acme:error:{code}", "detail": detail}


class Ca:
    """Responds to a path with `responses[path](payload)`."""

    def __init__(self) -> None:
        validity = Validity(SystemClock().now(), timedelta(days=1))
        self.root, self.tls = create_root_ca("r", validity), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        leaf = LeafRequest("ca", ["127.0.0.1"], server=True, client=False)
        self.pair = issue_certificate(self.root.signer(), leaf, validity)
        load_pem_pair(self.tls, *self.pair)
        self.url = ""
        self.requests: list[tuple[str, Any]] = []
        self.responses: dict[str, Callable[[Any], Response]] = {
            "/": lambda _: (200, {name: f"{self.url}/{name}" for name in _DIRECTORY}),
            "/newNonce": lambda _: (200, {}),
            "/newAccount": lambda _: (200, {"status": "valid"}),
            "/newOrder": lambda _: (201, {"status": "pending"}),
            "/challenge": lambda _: (200, {}),
        }

    def respond(self, request: BaseHTTPRequestHandler) -> None:
        body = request.rfile.read(int(request.headers["content-length"] or 0))
        text = base64.urlsafe_b64decode(json.loads(body)["payload"] + "==") if body else b""
        self.requests.append((request.path, json.loads(text or "null")))
        status, value = self.responses[request.path](self.requests[-1][1])
        headers = {"Replay-Nonce": "bm9uY2U", "Location": f"{self.url}/order"}
        headers["Content-Type"] = "application/json"
        send(request, json.dumps(value).encode() * (request.command != "HEAD"), status, headers)

    def client(self, eab_key: str = "", zones: tuple[str, ...] = ()) -> AcmeClient:
        pem = self.root.certificate.decode()
        chosen = AcmeSettings(
            directory=f"{self.url}/",
            terms_agreed_at="1",
            ca_pem=pem,
            eab_key_id=eab_key and "1",
            eab_hmac_key=eab_key,
            dns_zones=zones,
        )
        return AcmeClient(chosen, ec.generate_private_key(ec.SECP256R1()), SystemClock())

    def failure_of_order(self, order: str, authorization: str, **challenge: object) -> CaFailure:
        challenge |= {"type": "http-01", "url": f"{self.url}/challenge", "status": "pending"}
        urls = [f"{self.url}/authorization"]
        self.responses["/order"] = lambda _: (200, {"status": order, "authorizations": urls})
        state = {"status": authorization, "challenges": [challenge]}
        self.responses["/authorization"] = lambda _: (200, state)
        return self.failure()

    def failure(self) -> CaFailure:
        with pytest.raises(CaFailure) as raised:
            self.client().advance_order(f"{self.url}/order", "", ["a.test"])
        return raised.value


_DIRECTORY = ("newNonce", "newAccount", "newOrder", "renewalInfo")


@pytest.fixture
def ca() -> Iterator[Ca]:
    ca = Ca()
    with responding(ca.respond, ca.tls) as address:
        ca.url = f"https://{address}"
        yield ca


@pytest.mark.parametrize("status", [201, 200], ids=["new", "existing"])
def test_a_ca_may_require_the_external_account_for_a_look_up(ca: Ca, status: int) -> None:
    ca.responses["/newAccount"] = lambda payload: (
        (status, {"status": "valid"})
        if "externalAccountBinding" in payload
        else (400, error("externalAccountRequired"))
    )
    client = ca.client(eab_key="c2VjcmV0IG9mIHRoZSBhY2NvdW50")
    assert client.create_order(["a.test"], "") == f"{ca.url}/order"


def test_a_renewal_names_its_predecessor_unless_the_ca_rejects_that(ca: Ca) -> None:
    ca.responses["/newOrder"] = lambda payload: (
        (409, error("alreadyReplaced")) if "replaces" in payload else (201, {})
    )
    assert ca.client().create_order(["a.test"], ca.pair.certificate.decode())
    assert ["replaces" in sent for path, sent in ca.requests if path == "/newOrder"] == [
        True,
        False,
    ]


def test_an_open_challenge_reports_its_error_and_is_tried_again(ca: Ca) -> None:
    failure = ca.failure_of_order("pending", "pending", error=error("connection", "unreachable"))
    assert (str(failure), failure.is_temporary) == ("the CA reports connection: unreachable", True)
    assert ca.requests[-1] == ("/challenge", {})


@pytest.mark.parametrize("order", ["pending", "invalid"])
def test_an_expired_authorization_ends_its_order(ca: Ca, order: str) -> None:
    record = OrderRecord(order_url="open")
    record.note_failure(ca.failure_of_order(order, "expired"), 0)
    assert record.order_url == ""
    assert "expired" in str(record.problem)


def test_an_order_is_given_up_only_if_the_ca_keeps_missing_it(ca: Ca) -> None:
    """Let's Encrypt reads from replicas, and one 404 discarded an issued certificate."""
    ca.responses["/order"] = lambda _: (404, error("malformed"))
    record, failure = OrderRecord(order_url="open"), ca.failure()
    while record.order_url:
        assert record.problem is None
        now_s = record.retry_at_s
        record.note_failure(failure, now_s)
    assert 120 < now_s < 600


def test_a_host_in_a_zone_is_validated_only_once_its_record_is_published(ca: Ca) -> None:
    challenge = {"type": "dns-01", "url": f"{ca.url}/challenge", "token": "t"}
    state = {"status": "pending", "identifier": {"value": "a.test"}, "challenges": [challenge]}
    order = {"status": "pending", "authorizations": [f"{ca.url}/authorization"]}
    ca.responses |= {"/order": lambda _: (200, order), "/authorization": lambda _: (200, state)}
    advance = partial(ca.client(zones=("a.test",)).advance_order, f"{ca.url}/order", "")
    _, proofs = advance(["*.a.test"])
    assert [proof.name for proof in proofs] == ["_acme-challenge.a.test"]
    assert ("/challenge", {}) not in ca.requests
    assert advance(["*.a.test"], proofs) == ("", [])
    assert ca.requests[-1] == ("/challenge", {})
