"""Reads the data of one Secret from the store, for the parts of a server beside the API server."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.kit.errors import Corrupt, NotFound
from decube.kube.kinds import SECRETS
from decube.registry.storage.encryption import EncryptingStore
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.kit.crypto.encryption import Encryption
    from decube.store.protocol import Store


class _Secret(msgspec.Struct):
    metadata: msgspec.Raw  # a value that stays encrypted has none
    data: dict[str, bytes | None] | None = None


async def read_secret_data(
    store: Store, encryption: Encryption, namespace: str, name: str
) -> dict[str, bytes]:
    """Return the values of a Secret by key. Raises `NotFound` and `Corrupt`."""
    key = KeyRange(f"{SECRETS.key_prefix}{namespace}/{name}".encode())
    rows = (await EncryptingStore(store, encryption).range(RangeRequest(range=key))).kvs
    if not rows:
        raise NotFound(f"it does not exist in namespace {namespace}")
    try:
        data = msgspec.json.decode(rows[0].value, type=_Secret).data or {}
    except msgspec.DecodeError:
        raise Corrupt(f"this server cannot decrypt or read the Secret {namespace}/{name}") from None
    return {key: value or b"" for key, value in data.items()}
