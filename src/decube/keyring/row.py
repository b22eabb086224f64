"""The row `/decube/keyring`: the keys of a cluster, encrypted by its secret.

    {"secret_id":"5f0c1d2e","key_ids":["9a41c7b0","03d2e6f1"],"keys":"BASE64"}

The ids are not secret. They let an error name what is missing, and a snapshot's manifest what a
restore needs.
"""

from __future__ import annotations

import hashlib
from functools import lru_cache
from typing import TYPE_CHECKING, Final

import msgspec

from decube.keyring.keys import Keys
from decube.kit.crypto.encryption import SECRET_BYTES_MIN, Encryption
from decube.kit.errors import Corrupt
from decube.store.types import LATEST, KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, Revision

KEY: Final = b"/decube/keyring"
_PURPOSE: Final = "decube.keyring"
_FIELD: Final = "keys"


class KeyringIds(msgspec.Struct, frozen=True):
    """The ids of a keyring's secret and keys. Both are empty for a store without a keyring."""

    secret_id: str = ""
    key_ids: tuple[str, ...] = ()


class KeyringRow(msgspec.Struct, frozen=True):
    """The stored form of the keyring: encryption keys, encrypted by the cluster secret."""

    secret_id: str
    key_ids: tuple[str, ...]
    keys: str

    def decrypt(self, secret: str) -> Keys:
        """Return the keys, given the secret with `secret_id`. Raises `Corrupt`."""
        return msgspec.json.decode(
            encryption_from_secret(secret).decrypt(self.keys, _FIELD, KEY), type=Keys
        )


def encode(keys: Keys, secret: str) -> bytes:
    """Encrypt the keys with the cluster secret, and encode them as the row's value."""
    encrypted = encryption_from_secret(secret).encrypt(msgspec.json.encode(keys), _FIELD, KEY)
    return msgspec.json.encode(KeyringRow(secret_id(secret), keys.ids(), encrypted))


def decode(value: bytes) -> KeyringRow:
    """Parse the stored value of the keyring. Raises `Corrupt`."""
    try:
        return msgspec.json.decode(value, type=KeyringRow)
    except msgspec.DecodeError as error:
        raise Corrupt("it is not a keyring") from error


def decode_keyring_ids(value: bytes | None) -> KeyringIds | None:
    """Return the secret id and key ids of a stored keyring; None if it is damaged."""
    try:
        row = None if value is None else decode(value)
    except Corrupt:
        return None
    return KeyringIds() if row is None else KeyringIds(row.secret_id, row.key_ids)


async def read_keyring_row(
    store: Store, *, serializable: bool = False, revision: Revision = LATEST
) -> KeyValue | None:
    """Read the keyring's key-value from the store; None if it does not exist."""
    request = RangeRequest(range=KeyRange(KEY), serializable=serializable, revision=revision)
    result = await store.range(request)
    return result.kvs[0] if result.kvs else None


def secret_id(secret: str) -> str:
    """Return the id of a cluster secret."""
    return encryption_from_secret(secret).ids[0]


@lru_cache(maxsize=64)
def encryption_from_secret(secret: str) -> Encryption:
    """Return the encryption by a cluster secret."""
    # A setting can end with a line break, which the operator's copy in a file loses.
    content = secret.strip().encode(errors="surrogateescape")
    if len(content) < SECRET_BYTES_MIN:
        # A person may have chosen it, so guessing must be expensive.
        content = hashlib.scrypt(content, salt=_PURPOSE.encode(), n=1 << 14, r=8, p=1)
    return Encryption((content,), _PURPOSE)
