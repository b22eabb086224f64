"""Writes the key files and the configuration of a restic repository, and reads key files.

`restic init` tunes scrypt for passwords that people choose. Each run of restic would pay that,
partly while a database is paused. Passwords from a generated secret need no stretching, but restic
has no option for that. The format is in restic's `doc/design.rst`, and design note 0106 reviews it.
"""

from __future__ import annotations

import hashlib
import hmac
import secrets
from typing import TYPE_CHECKING, Final

import msgspec
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

if TYPE_CHECKING:
    from datetime import datetime

_COST: Final = 1024
_NONCE_BYTES: Final = 16
_MAC_BYTES: Final = 16
_CHUNKER_DEGREE: Final = 53
_CLAMP: Final = 0x0FFFFFFC0FFFFFFC0FFFFFFC0FFFFFFF
"""The bits of `r` that Poly1305 uses."""


class _MacKey(msgspec.Struct, frozen=True):
    k: bytes
    r: bytes


class MasterKey(msgspec.Struct, frozen=True):
    """The keys for AES-256-CTR and Poly1305-AES."""

    mac: _MacKey
    encrypt: bytes

    def __repr__(self) -> str:
        return "MasterKey()"


class _KeyFile(msgspec.Struct, frozen=True):
    created: str
    username: str
    hostname: str
    kdf: str
    N: int
    r: int
    p: int
    salt: bytes
    data: bytes


def new_master_key() -> MasterKey:
    """Return a random key."""
    return _key_of(secrets.token_bytes(64))


def encode_key_file(master: MasterKey, password: str, now: datetime) -> bytes:
    """Return a key file that gives the master key to whoever has the password."""
    salt = secrets.token_bytes(64)
    data = _seal(_user_key(password, salt), msgspec.json.encode(master))
    file = _KeyFile(now.isoformat(), "decube", "decube", "scrypt", _COST, 8, 1, salt, data)
    return msgspec.json.encode(file)


def open_key_file(content: bytes, password: str) -> MasterKey | None:
    """Return the master key; None for another password, or a file that we have not written."""
    try:
        file = msgspec.json.decode(content, type=_KeyFile)
    except ValueError:
        return None
    if len(file.data) <= _NONCE_BYTES + _MAC_BYTES:
        return None
    key, nonce = _user_key(password, file.salt), file.data[:_NONCE_BYTES]
    encrypted, mac = file.data[_NONCE_BYTES:-_MAC_BYTES], file.data[-_MAC_BYTES:]
    if not hmac.compare_digest(mac, _mac(key, nonce, encrypted)):
        return None
    return msgspec.json.decode(_crypt(key, nonce, encrypted), type=MasterKey)


def encode_config(master: MasterKey) -> bytes:
    """Return the file `config` of a new repository with compression."""
    while not is_irreducible(polynomial := secrets.randbits(53) | 1 << _CHUNKER_DEGREE | 1):
        pass
    config = {"version": 2, "id": secrets.token_hex(32), "chunker_polynomial": f"{polynomial:x}"}
    return _seal(master, msgspec.json.encode(config))


def is_irreducible(polynomial: int) -> bool:
    """Return whether a polynomial over GF(2), with its coefficients as bits, is irreducible.

    Ben-Or's test: it shares no factor with x^(2^i) - x, for each i up to half its degree.
    """
    power = 0b10
    for _ in range((polynomial.bit_length() - 1) // 2):
        power = _remainder(int("0".join(f"{power:b}"), 2), polynomial)  # squared
        divisor, rest = polynomial, power ^ 0b10
        while rest:
            divisor, rest = rest, _remainder(divisor, rest)
        if divisor != 1:
            return False
    return True


def _remainder(dividend: int, divisor: int) -> int:
    while (shift := dividend.bit_length() - divisor.bit_length()) >= 0:
        dividend ^= divisor << shift
    return dividend


def _user_key(password: str, salt: bytes) -> MasterKey:
    return _key_of(hashlib.scrypt(password.encode(), salt=salt, n=_COST, r=8, p=1, dklen=64))


def _key_of(material: bytes) -> MasterKey:
    r = (int.from_bytes(material[48:], "little") & _CLAMP).to_bytes(16, "little")
    return MasterKey(_MacKey(material[32:48], r), material[:32])


def _seal(key: MasterKey, content: bytes) -> bytes:
    nonce = secrets.token_bytes(_NONCE_BYTES)
    encrypted = _crypt(key, nonce, content)
    return nonce + encrypted + _mac(key, nonce, encrypted)


def _crypt(key: MasterKey, nonce: bytes, content: bytes) -> bytes:
    return Cipher(algorithms.AES(key.encrypt), modes.CTR(nonce)).encryptor().update(content)


def _mac(key: MasterKey, nonce: bytes, encrypted: bytes) -> bytes:
    # The first block of the key stream is the encrypted nonce.
    stream = Cipher(algorithms.AES(key.mac.k), modes.CTR(nonce)).encryptor()
    return Poly1305.generate_tag(key.mac.r + stream.update(bytes(16)), encrypted)
