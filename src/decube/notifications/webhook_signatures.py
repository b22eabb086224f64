"""Signs and verifies webhooks, as https://www.standardwebhooks.com and GitHub specify. No I/O.

| scheme | signed with HMAC-SHA256 | identifies a delivery |
|---|---|---|
| standard | `webhook-id`, `webhook-timestamp` and the body | `webhook-id`, which retries keep |
| github | only the body | the body, because anybody could change `X-GitHub-Delivery` |

A Standard Webhooks secret can stand for two keys: libraries decode it from base64, with or without
its prefix and padding, and openssl takes its text. Webhooks are signed and verified with both.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unauthenticated

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence
    from datetime import datetime

SECRET_PREFIX: Final = "whsec_"  # noqa: S105 - only the form
TOLERANCE_S: Final = 300
"""How far the timestamp of a delivery may be from this server's clock, in either direction."""
_TIMESTAMP: Final = re.compile(rb"[0-9]{1,15}")


class OutdatedSignature(Unauthenticated):
    """The sender has the secret, but the time of the delivery is not acceptable."""


def signature_headers(
    secret: str, message_id: str, now: datetime, body: bytes
) -> Mapping[str, str]:
    """Return the headers of a Standard Webhook.

    Retries have the same id. Without a key there is no signature, since anybody could forge it.
    """
    timestamp = str(int(now.timestamp()))
    headers = {"webhook-id": message_id, "webhook-timestamp": timestamp}
    if secret.removeprefix(SECRET_PREFIX):
        signatures = _standard_signatures([secret], message_id.encode(), timestamp.encode(), body)
        headers["webhook-signature"] = b" ".join(signatures).decode()
    return headers


def decode_secret(secret: str) -> bytes:
    """Return the key that libraries of Standard Webhooks read in a secret; none if not base64."""
    encoded = secret.removeprefix(SECRET_PREFIX).rstrip("=")
    try:
        return base64.b64decode(encoded + "=" * (-len(encoded) % 4), validate=True)
    except ValueError:
        return b""


def signing_keys(secret: str) -> list[bytes]:
    """Return the HMAC keys of a Standard Webhooks secret. The standard's own form has only one."""
    if secret.startswith(SECRET_PREFIX):
        with suppress(ValueError):
            return [base64.b64decode(secret.removeprefix(SECRET_PREFIX), validate=True)]
    return [key for key in (secret.encode(), decode_secret(secret)) if key]


def verify_standard(
    secrets: Sequence[str],
    headers: Mapping[bytes, bytes],
    body: bytes,
    now: datetime,
    not_before_s: int = 0,
) -> str:
    """Verify a Standard Webhook, and return the digest of its id. Raises `Unauthenticated`."""
    message_id = _required_header(headers, "webhook-id")
    timestamp = _required_header(headers, "webhook-timestamp")
    if not _TIMESTAMP.fullmatch(timestamp):
        raise Unauthenticated("header webhook-timestamp is not a number of seconds since 1970")
    # A sender that replaces its secret signs with both.
    given = _required_header(headers, "webhook-signature").split()
    _require_match(given, _standard_signatures(secrets, message_id, timestamp, body))
    age_s = int(now.timestamp()) - int(timestamp)
    if abs(age_s) > TOLERANCE_S:
        raise OutdatedSignature(
            f"webhook-timestamp is {abs(age_s)} seconds in the {'past' if age_s > 0 else 'future'}"
            f", at most {TOLERANCE_S} are allowed",
            hint="sign each attempt with the current time, and check the clocks of both sides",
        )
    if int(timestamp) < not_before_s:
        raise OutdatedSignature(
            "the delivery was signed before the store went back in time, and may have had its run"
        )
    return hashlib.sha256(message_id).hexdigest()


def verify_github(secrets: Sequence[str], headers: Mapping[bytes, bytes], body: bytes) -> str:
    """Verify a webhook of GitHub, and return the digest of its body. Raises `Unauthenticated`."""
    given = _required_header(headers, "x-hub-signature-256")
    digests = (hmac.digest(secret.encode(), body, "sha256") for secret in secrets)
    _require_match([given], (b"sha256=" + digest.hex().encode() for digest in digests))
    return hashlib.sha256(body).hexdigest()


def _standard_signatures(
    secrets: Sequence[str], message_id: bytes, timestamp: bytes, body: bytes
) -> Iterator[bytes]:
    signed = b".".join((message_id, timestamp, body))
    for secret in secrets:
        for key in signing_keys(secret):
            yield b"v1," + base64.b64encode(hmac.digest(key, signed, "sha256"))


def _required_header(headers: Mapping[bytes, bytes], name: str) -> bytes:
    if value := headers.get(name.encode(), b"").strip():
        return value
    raise Unauthenticated(
        f"header {name} is missing", hint="give the sender the secret, and check the scheme"
    )


def _require_match(given: Sequence[bytes], expected: Iterable[bytes]) -> None:
    if not any(hmac.compare_digest(valid, other) for valid in expected for other in given):
        raise Unauthenticated(
            "the signature does not match",
            hint="check the sender's secret, and that no proxy changes the body",
        )
