"""Encrypts single values with AES-256-GCM.

HKDF derives a key for each field from a secret, which must be random: short ones are rejected. The
value's owner is the associated data, so a value copied to another owner or field cannot be
decrypted.

    encrypted value: base64( id of the secret, 4 bytes | nonce, 12 bytes | ciphertext and tag )

The first secret encrypts; all decrypt. A field can be written 2**32 times by a secret.
"""

from __future__ import annotations

import os
from base64 import b64encode
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Corrupt, Denied, Invalid

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

SECRET_BYTES_MIN: Final = 32
_ID_BYTES: Final = 4
_NONCE_BYTES: Final = 12


class UnknownSecret(Denied):
    """A value was encrypted with another secret."""


class UnreadableValue(Corrupt):
    """A ciphertext was tampered with, or belongs to another owner or field."""


class Encryption:
    """Encrypts with the first of a list of secrets, and decrypts with any of them."""

    def __init__(self, secrets: Sequence[str | bytes], purpose: str) -> None:
        """Raise `Invalid` if a secret is too short."""
        self._purpose = purpose
        self._secrets: dict[bytes, bytes] = {}
        self._ciphers: dict[tuple[bytes, str], AESGCM] = {}
        self.use(secrets)

    @property
    def ids(self) -> tuple[str, ...]:
        """The ids of the secrets, as `secret_id` returns them."""
        return tuple(key_id.hex() for key_id in self._secrets)

    def use(self, secrets: Sequence[str | bytes]) -> None:
        """Replace the secrets. Raises `Invalid` if one is too short."""
        by_id: dict[bytes, bytes] = {}
        for secret in secrets:
            content = secret.encode() if isinstance(secret, str) else bytes(secret)
            if len(content) < SECRET_BYTES_MIN:
                raise Invalid(
                    f"a secret needs at least {SECRET_BYTES_MIN} random characters: create one "
                    "with python3 -c 'import secrets; print(secrets.token_urlsafe(32))'",
                    field="secrets",
                )
            by_id.setdefault(self._derive_key(content, b"id")[:_ID_BYTES], content)
        self._secrets, self._ciphers = by_id, {}

    def encrypt(self, value: bytes, field: str, owner: bytes) -> str:
        """Encrypt the value of a field. Raises `UnknownSecret` without a secret."""
        if not self._secrets:
            raise UnknownSecret(f"there is no secret to encrypt {field}")
        key_id = next(iter(self._secrets))
        nonce = os.urandom(_NONCE_BYTES)
        ciphertext = self._cipher_for_field(key_id, field).encrypt(nonce, value, owner)
        return b64encode(key_id + nonce + ciphertext).decode()

    def decrypt(self, encrypted: object, field: str, owner: bytes) -> bytes:
        """Decrypt the value of a field. Raises `UnknownSecret` and `UnreadableValue`."""
        from cryptography.exceptions import InvalidTag  # noqa: PLC0415 - only if it is used

        content = _decode_base64_or_empty(encrypted)
        nonce = content[_ID_BYTES:][:_NONCE_BYTES]
        if len(nonce) < _NONCE_BYTES:
            raise UnreadableValue(f"{field} is not encrypted as it should be")
        key_id = content[:_ID_BYTES]
        if key_id not in self._secrets:
            raise UnknownSecret(f"{field} was encrypted with another secret")
        try:
            cipher = self._cipher_for_field(key_id, field)
            return cipher.decrypt(nonce, content[_ID_BYTES + _NONCE_BYTES :], owner)
        except InvalidTag as error:
            raise UnreadableValue(f"{field} was changed or copied from another row") from error

    def is_current(self, encrypted: str) -> bool:
        """Return whether a value was encrypted with the first secret."""
        return secret_id(encrypted) == next(iter(self._secrets), b"").hex()

    def _cipher_for_field(self, key_id: bytes, field: str) -> AESGCM:
        """Return the cached cipher of a field: deriving its key is slow."""
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM  # noqa: PLC0415

        if (key_id, field) not in self._ciphers:
            key = self._derive_key(self._secrets[key_id], b"field " + field.encode())
            self._ciphers[key_id, field] = AESGCM(key)
        return self._ciphers[key_id, field]

    def _derive_key(self, secret: bytes, use: bytes) -> bytes:
        from cryptography.hazmat.primitives.hashes import SHA256  # noqa: PLC0415
        from cryptography.hazmat.primitives.kdf.hkdf import HKDF  # noqa: PLC0415

        info = self._purpose.encode() + b" " + use
        return HKDF(SHA256(), length=32, salt=None, info=info).derive(secret)


def secret_id(encrypted: str) -> str:
    """Return the id of the secret that encrypted a value, in hexadecimal digits."""
    return _decode_base64_or_empty(encrypted)[:_ID_BYTES].hex()


def _decode_base64_or_empty(encrypted: object) -> bytes:
    try:
        # Several times faster than `b64decode`, which takes longer than the decryption.
        return msgspec.convert(encrypted if isinstance(encrypted, str) else "", bytes)
    except msgspec.ValidationError, ValueError:
        return b""
