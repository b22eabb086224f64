"""The keyring of a server, without the server."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.config.load import load
from decube.keyring.service import Keyring, KeyringOptions
from decube.keyring.sources import SecretSources

if TYPE_CHECKING:
    from pathlib import Path

    from decube.store.protocol import Store


def keyring_of(
    store: Store, directory: Path, options: KeyringOptions | None = None, **variables: str
) -> Keyring:
    """Return the keyring of a server with this data directory and these environment variables."""
    directory.mkdir(exist_ok=True)
    sources = SecretSources(load(environment=variables).settings, directory)
    return Keyring(store, store.txn, sources, options or KeyringOptions())
