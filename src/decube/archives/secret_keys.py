"""Derives age keys from secrets, so that the cluster secret also opens snapshots and backups."""

from __future__ import annotations

import hashlib
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.archives.encryption import DecryptionKeys, Recipients
from decube.kit.crypto.encryption import SECRET_BYTES_MIN

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    import pyrage

_PURPOSE: Final = b"decube.archives"
_BECH32: Final = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
_GENERATOR: Final = (0x3B6A57B2, 0x26508E6D, 0x1EA119FA, 0x3D4233DD, 0x2A1462B3)
_AGE_PREFIX: Final = "age-secret-key-"


class ArchiveKeys(NamedTuple):
    """What a reader has: a file with the private keys of recipients, and secrets."""

    identity_file: Path | None = None
    secrets: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"ArchiveKeys({self.identity_file})"

    def load(self, secret_id: str) -> DecryptionKeys | None:
        """Return the keys for a manifest's `encryption_secret_id`. Blocks. Raises `Invalid`."""
        if secret_id:
            identities = [_identity_of(secret) for secret in dict.fromkeys(self.secrets)]
            origin = f"the cluster secrets, which lack the one with the id {secret_id},"
            return DecryptionKeys(identities, origin)
        return DecryptionKeys.load(self.identity_file) if self.identity_file else None


def recipients_of(secrets: Iterable[str]) -> Recipients:
    """Return the public keys for chunks that each of these secrets decrypts."""
    return Recipients([_identity_of(secret).to_public() for secret in dict.fromkeys(secrets)])


def derive_identity(key: bytes, purpose: bytes) -> pyrage.x25519.Identity:
    """Derive a private age key from a random key, with HKDF-SHA-256."""
    import pyrage  # noqa: PLC0415 - only where archives are encrypted
    from cryptography.hazmat.primitives import hashes  # noqa: PLC0415
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF  # noqa: PLC0415

    secret = HKDF(hashes.SHA256(), length=32, salt=None, info=purpose).derive(key)
    return pyrage.x25519.Identity.from_str(_encode_bech32(_AGE_PREFIX, secret).upper())


@lru_cache(maxsize=64)
def _identity_of(secret: str) -> pyrage.x25519.Identity:
    # A setting can end with a line break, which the operator's copy in a file loses.
    key = secret.strip().encode(errors="surrogateescape")
    if len(key) < SECRET_BYTES_MIN:  # Guessing a short one must be expensive.
        key = hashlib.scrypt(key, salt=_PURPOSE, n=1 << 14, r=8, p=1)
    return derive_identity(key, _PURPOSE)


def _encode_bech32(prefix: str, content: bytes) -> str:
    """Encode bytes as Bech32 (BIP 173), the format of age keys."""
    bits = int.from_bytes(content) << (-len(content) * 8 % 5)
    count = -(-len(content) * 8 // 5)
    values = [bits >> 5 * (count - 1 - position) & 31 for position in range(count)]
    expanded = [*(ord(char) >> 5 for char in prefix), 0, *(ord(char) & 31 for char in prefix)]
    check = _bech32_checksum([*expanded, *values, *[0] * 6]) ^ 1
    values += [check >> 5 * (5 - position) & 31 for position in range(6)]
    return f"{prefix}1{''.join(_BECH32[value] for value in values)}"


def _bech32_checksum(values: Iterable[int]) -> int:
    check = 1
    for value in values:
        top = check >> 25
        check = (check & 0x1FFFFFF) << 5 ^ value
        for position, generator in enumerate(_GENERATOR):
            check ^= generator if top >> position & 1 else 0
    return check
