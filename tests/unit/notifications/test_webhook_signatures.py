"""Signatures are verified as their specifications' own examples require."""

from __future__ import annotations

import hmac
from base64 import b64encode
from datetime import UTC, datetime, timedelta

import pytest

from decube.kit.errors import Unauthenticated
from decube.notifications.webhook_signatures import (
    signature_headers,
    verify_github,
    verify_standard,
)

SECRET = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"  # noqa: S105 - the example
BODY = b'{"test": 2432232314}'
SENT = datetime.fromtimestamp(1614265330, UTC)
SIGNATURE = b"v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
HEADERS = {
    b"webhook-id": b"msg_p5jXN8AQM9LWM0D4loKWxJek",
    b"webhook-timestamp": b"1614265330",
    b"webhook-signature": SIGNATURE,
}


def test_one_of_several_signatures_and_secrets_suffices() -> None:
    headers = {**HEADERS, b"webhook-signature": b"v1a,AAAA v1,BBBB " + SIGNATURE}
    assert verify_standard(["another", SECRET], headers, BODY, SENT + timedelta(seconds=300))


@pytest.mark.parametrize(
    ("changed", "message"),
    [
        ({b"webhook-id": b"other"}, "does not match"),
        ({b"webhook-id": b""}, "webhook-id is missing"),
        ({b"webhook-timestamp": b"1614265331"}, "does not match"),
        ({b"webhook-timestamp": b"9" * 5000}, "not a number"),
        ({b"webhook-signature": SIGNATURE.replace(b"v1", b"v2")}, "does not match"),
        ({b"webhook-signature": b"v1,\xff"}, "does not match"),
    ],
)
def test_a_changed_header_is_rejected(changed: dict[bytes, bytes], message: str) -> None:
    with pytest.raises(Unauthenticated, match=message):
        verify_standard([SECRET], HEADERS | changed, BODY, SENT)


@pytest.mark.parametrize(("age_s", "message"), [(301, "in the past"), (-301, "in the future")])
def test_a_timestamp_must_be_recent(age_s: int, message: str) -> None:
    with pytest.raises(Unauthenticated, match=f"301 seconds {message}"):
        verify_standard([SECRET], HEADERS, BODY, SENT + timedelta(seconds=age_s))


def test_github_signs_the_body() -> None:
    digest = b"757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"
    secrets, headers = ["It's a Secret to Everybody"], {b"x-hub-signature-256": b"sha256=" + digest}
    assert verify_github(secrets, headers, b"Hello, World!")
    with pytest.raises(Unauthenticated, match="does not match"):
        verify_github(secrets, headers, b"Hello, World!\n")
    with pytest.raises(Unauthenticated, match="does not match"):
        verify_github([], headers, b"Hello, World!")


KEY = bytes(range(100, 132))
ENCODED = b64encode(KEY).decode()


@pytest.mark.parametrize(
    ("secret", "keys"),
    [
        (f"whsec_{ENCODED}", [KEY]),
        (f"whsec_{ENCODED[:-1]}", [f"whsec_{ENCODED[:-1]}".encode(), KEY]),
        (ENCODED, [ENCODED.encode(), KEY]),
        ("correct horse, bättery", ["correct horse, bättery".encode()]),
        ("====", [b"===="]),
    ],
)
def test_a_secret_works_as_libraries_decode_it_and_as_text(secret: str, keys: list[bytes]) -> None:
    """Only `whsec_` with padding was decoded. The text, which receivers rely on, comes first."""
    signed = b"%s.1614265330.%s" % (HEADERS[b"webhook-id"], BODY)
    signatures = [b"v1," + b64encode(hmac.digest(key, signed, "sha256")) for key in keys]
    sent = signature_headers(secret, HEADERS[b"webhook-id"].decode(), SENT, BODY)
    assert sent["webhook-signature"].encode().split() == signatures
    for signature in signatures:
        assert verify_standard([secret], HEADERS | {b"webhook-signature": signature}, BODY, SENT)
