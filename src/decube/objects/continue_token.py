"""Continue tokens: where the next page of a list starts. Clients treat them as opaque.

A token contains the revision of the first page, the last key of the previous page, a digest of the
query, and a checksum. So a token is rejected when it is damaged, or used with another namespace or
selector. It grants no permission: a forged token only reads what the query may list anyway.

    base64url( checksum[8] + json{"v": 1, "r": revision, "k": last key, "l": digest} )
"""

from __future__ import annotations

import base64
import binascii
from hashlib import blake2b

import msgspec

from decube.kit.errors import Invalid
from decube.model.metadata import ResourceVersion

FIELD = "continue"
TOKEN_LENGTH_MAX = 1024

_CHECKSUM_BYTES = 8


class _ContinuePayload(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    v: int
    r: int
    k: str
    l: str  # noqa: E741 - one letter each keeps the token short


class ListCursor(msgspec.Struct, frozen=True):
    """A list's cursor: the last key (without the prefix) and the revision, 0 for the latest."""

    resource_version: ResourceVersion
    last_key: str


def listing_digest(*parts: str) -> str:
    """Hash a list's resource, namespace and selector, to bind a continue token to them."""
    digest = blake2b(digest_size=_CHECKSUM_BYTES)
    for part in parts:
        digest.update(f"{len(part)}:{part}".encode())
    return digest.hexdigest()


def encode_cursor(position: ListCursor, listing: str) -> str:
    """Encode a continue token for a position in a list."""
    payload = msgspec.json.encode(
        _ContinuePayload(1, position.resource_version, position.last_key, listing)
    )
    return base64.urlsafe_b64encode(_token_checksum(payload) + payload).decode().rstrip("=")


def decode_cursor(token: str, listing: str) -> ListCursor:
    """Decode a continue token. Raises `Invalid` if it is corrupt or from another list."""
    if len(token) > TOKEN_LENGTH_MAX:
        raise Invalid(f"{FIELD} is not a token of this API: too long", field=FIELD)
    try:
        raw = base64.b64decode(token + "=" * (-len(token) % 4), altchars=b"-_", validate=True)
        checksum, payload = raw[:_CHECKSUM_BYTES], raw[_CHECKSUM_BYTES:]
        if checksum != _token_checksum(payload):
            raise Invalid(
                f"{FIELD} is not a token of this API, or damaged: "
                "pass the one of the previous page unchanged",
                field=FIELD,
            )
        read = msgspec.json.decode(payload, type=_ContinuePayload)
    except (binascii.Error, ValueError, msgspec.DecodeError) as error:
        raise Invalid(f"{FIELD} is not a token of this API", field=FIELD) from error
    if read.v != 1 or read.r < 0:
        raise Invalid(f"{FIELD} is of another version of this API: list again", field=FIELD)
    if read.l != listing:
        raise Invalid(
            f"{FIELD} belongs to another list: pass it with the parameters it came with",
            field=FIELD,
        )
    return ListCursor(ResourceVersion(read.r), read.k)


def _token_checksum(payload: bytes) -> bytes:
    return blake2b(payload, digest_size=_CHECKSUM_BYTES, person=b"decube-continue").digest()
