"""Creates and verifies signatures in minisign's format, without a network.

A public key is the base64 of `Ed`, an id of 8 bytes, and an Ed25519 key. A signature has 4 lines:

    untrusted comment: TEXT
    base64 of the algorithm, the key's id, and the signature of the content
    trusted comment: TEXT
    base64 of the signature of that signature with the trusted comment

The algorithm `ED` signs the BLAKE2b-512 hash of the content, the legacy `Ed` the content itself.
Errors never quote their input, which may be a secret key.
"""

from __future__ import annotations

import base64
import hashlib
import secrets
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from decube.kit.text import decode

UNTRUSTED_COMMENT: Final = "untrusted comment:"
_TRUSTED_COMMENT: Final = b"trusted comment: "
_LEGACY, _PREHASHED = b"Ed", b"ED"
_ID_END, _KEY_BYTES, _SIGNATURE_BYTES = 10, 32, 64
_SECRET_KEY_BYTES: Final = 158
_UNENCRYPTED, _SECRET_START = b"Ed\0\0B2", 54
"""A secret key has its algorithms, the parameters of its password, its id, the pair, a checksum."""


@dataclass(frozen=True)
class PublicKey:
    """A public key. `id` is what minisign prints; it selects a key, and proves nothing."""

    id: str
    raw: bytes
    text: str


@dataclass(frozen=True, kw_only=True)
class Signature:
    """The content of a `.minisig` file."""

    key_id: str
    is_prehashed: bool
    of_content: bytes
    trusted_comment: bytes
    of_comment: bytes

    def is_valid(self, content: bytes, key: PublicKey) -> bool:
        """Return whether a key has signed both the content and the trusted comment."""
        verifier = Ed25519PublicKey.from_public_bytes(key.raw)
        signed = hashlib.blake2b(content).digest() if self.is_prehashed else content
        try:
            verifier.verify(self.of_content, signed)
            verifier.verify(self.of_comment, self.of_content + self.trusted_comment)
        except InvalidSignature:
            return False
        return True


def parse_public_key(text: str) -> PublicKey:
    """Parse the line that `minisign -P` takes. Raises `ValueError`."""
    data = _from_base64(text.encode(errors="replace"))
    if data.startswith(_LEGACY) and len(data) == _SECRET_KEY_BYTES:
        raise ValueError("is a secret key")
    if not data.startswith(_LEGACY) or len(data) != _ID_END + _KEY_BYTES:
        raise ValueError("is not a public key of minisign")
    return PublicKey(_key_id(data), data[_ID_END:], base64.b64encode(data).decode())


def parse_signature(content: bytes) -> Signature:
    """Parse a `.minisig` file. Raises `ValueError`."""
    with suppress(ValueError):  # Comments need not be UTF-8.
        content = decode(content).encode()
    match content.strip().splitlines():
        case [_, first, comment, second] if comment.startswith(_TRUSTED_COMMENT):
            data, of_comment = _from_base64(first), _from_base64(second)
            algorithm, of_content = data[:2], data[_ID_END:]
            is_complete = len(of_content) == len(of_comment) == _SIGNATURE_BYTES
            if algorithm in (_LEGACY, _PREHASHED) and is_complete:
                return Signature(
                    key_id=_key_id(data),
                    is_prehashed=algorithm == _PREHASHED,
                    of_content=of_content,
                    trusted_comment=comment.removeprefix(_TRUSTED_COMMENT),
                    of_comment=of_comment,
                )
    raise ValueError("is not a signature of minisign")


def create_key_pair() -> tuple[bytes, bytes]:
    """Return the files of a secret key without a password and of its public key."""
    key_id, seed = secrets.token_bytes(8), secrets.token_bytes(_KEY_BYTES)
    public = Ed25519PrivateKey.from_private_bytes(seed).public_key().public_bytes_raw()
    numbers = key_id + seed + public
    checksum = hashlib.blake2b(_LEGACY + numbers, digest_size=32).digest()
    secret = _UNENCRYPTED.ljust(_SECRET_START, b"\0") + numbers + checksum
    title = f"minisign public key {_key_id(_LEGACY + key_id)}"
    return _file("minisign secret key", secret), _file(title, _LEGACY + key_id + public)


def sign(content: bytes, secret_file: bytes) -> bytes:
    """Return the `.minisig` file for a content. Raises `ValueError` about the secret key."""
    secret = _from_base64(b"".join(decode(secret_file).encode().strip().splitlines()[-1:]))
    if len(secret) != _SECRET_KEY_BYTES or not secret.startswith(_LEGACY):
        raise ValueError("is not a secret key of minisign")
    if not secret.startswith(_UNENCRYPTED):
        raise ValueError("has a password, so only minisign can sign with it")
    key_id, seed = secret[_SECRET_START:][:8], secret[_SECRET_START + 8 :][:_KEY_BYTES]
    signer, comment = Ed25519PrivateKey.from_private_bytes(seed), b"decube upgrade --all"
    of_content = signer.sign(hashlib.blake2b(content).digest())
    of_comment = base64.b64encode(signer.sign(of_content + comment))
    head = _file("signature from minisign secret key", _PREHASHED + key_id + of_content)
    return b"%s%s%s\n%s\n" % (head, _TRUSTED_COMMENT, comment, of_comment)


def _file(comment: str, data: bytes) -> bytes:
    return f"{UNTRUSTED_COMMENT} {comment}\n{base64.b64encode(data).decode()}\n".encode()


def _key_id(data: bytes) -> str:
    return f"{int.from_bytes(data[2:_ID_END], 'little'):X}"


def _from_base64(line: bytes) -> bytes:
    try:
        return base64.b64decode(line.strip(), validate=True)
    except ValueError:
        return b""
