"""All servers get the same new peer secret, also if its row is damaged on the way."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.daemon.growth.registry import ServerRegistry
from decube.installation.server_list import prepare_first_server
from decube.keyring.rotation import Rotation
from decube.kit.errors import Unavailable
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from pathlib import Path


async def test_only_the_first_server_creates_the_secret(tmp_path: Path) -> None:
    """The second one took the row for absent and created another, which split the servers."""
    state = prepare_first_server(tmp_path, "a", "192.0.2.1")
    first, second = (ServerRegistry(tmp_path, state) for _ in range(2))
    rotation = Rotation(generation=1, phase="trust", old=first.peer_secret_id)
    async with embedded() as store:
        first.store = second.store = store
        await first.use_peer_secrets_of(rotation, is_first=True)
        await store.txn(Txn(success=(Put(b"/decube/servers/next-peer-secret", b"{"),)))
        with pytest.raises(Unavailable, match="damaged"):
            await second.use_peer_secrets_of(rotation, is_first=False)
        await first.republish_peer_secret_of(rotation)
        await second.use_peer_secrets_of(rotation, is_first=False)
    assert second.state.other_peer_secret == first.state.other_peer_secret != ""
