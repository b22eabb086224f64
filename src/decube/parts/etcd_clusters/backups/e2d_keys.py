"""Keys that follow from the private key of a cluster's CA, as in e2d.

e2d encrypts its snapshot file with the hash of that key. Own backups are encrypted with age, whose
key pair is derived from the same hash: each machine with the CA's key can read them.
"""

from __future__ import annotations

import base64
import hashlib
import re
from typing import TYPE_CHECKING, Final

from decube.archives.encryption import DecryptionKeys, Recipients
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Iterable

_PEM: Final = re.compile(rb"-----BEGIN [A-Z ]*PRIVATE KEY-----(.*?)-----END ", re.DOTALL)
_PURPOSE: Final = b"decube etcd backup, age"
_BECH32: Final = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
_GENERATOR: Final = (0x3B6A57B2, 0x26508E6D, 0x1EA119FA, 0x3D4233DD, 0x2A1462B3)
_AGE_PREFIX: Final = "age-secret-key-"


def e2d_key(ca_key: bytes) -> bytes:
    """Return e2d's key for snapshots: the SHA-512/256 of a private key in PEM. Raises `Invalid`."""
    match = _PEM.search(ca_key)
    if match is None:
        raise Invalid("the key of the CA is not a private key in PEM")
    try:
        content = base64.b64decode(b"".join(match[1].split()), validate=True)
    except ValueError:
        # Drop the cause, because its message can contain part of the key.
        raise Invalid("the key of the CA is not a valid PEM file") from None
    return hashlib.new("sha512_256", content).digest()


def age_keys(key: bytes) -> tuple[Recipients, DecryptionKeys]:
    """Derive the age key pair for DeCube's own backups from e2d's key."""
    import pyrage  # noqa: PLC0415 - only where backups are encrypted
    from cryptography.hazmat.primitives import hashes  # noqa: PLC0415
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF  # noqa: PLC0415

    secret = HKDF(hashes.SHA256(), length=32, salt=None, info=_PURPOSE).derive(key)
    identity = pyrage.x25519.Identity.from_str(_bech32(_AGE_PREFIX, secret).upper())
    return Recipients([identity.to_public()]), DecryptionKeys([identity], "the CA's private key")


def _bech32(prefix: str, content: bytes) -> str:
    """Encode bytes as Bech32 (BIP 173), the format of age keys."""
    bits = int.from_bytes(content) << (-len(content) * 8 % 5)
    count = -(-len(content) * 8 // 5)
    values = [bits >> 5 * (count - 1 - position) & 31 for position in range(count)]
    expanded = [*(ord(char) >> 5 for char in prefix), 0, *(ord(char) & 31 for char in prefix)]
    check = _polymod([*expanded, *values, *[0] * 6]) ^ 1
    values += [check >> 5 * (5 - position) & 31 for position in range(6)]
    return f"{prefix}1{''.join(_BECH32[value] for value in values)}"


def _polymod(values: Iterable[int]) -> int:
    check = 1
    for value in values:
        top = check >> 25
        check = (check & 0x1FFFFFF) << 5 ^ value
        for position, generator in enumerate(_GENERATOR):
            check ^= generator if top >> position & 1 else 0
    return check
