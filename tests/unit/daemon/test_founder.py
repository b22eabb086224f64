"""A damaged row of the founder does not count as absent."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.daemon.growth.founder import Founder
from decube.daemon.growth.registry import ServerRegistry
from decube.installation.server_list import prepare_first_server
from decube.kit.errors import Corrupt, Invalid
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from pathlib import Path

    from decube.store.protocol import Store


def founder_in(directory: Path, store: Store) -> Founder:
    directory.mkdir()
    state = prepare_first_server(directory, directory.name, "192.0.2.1", uses_postgres=True)
    return Founder(ServerRegistry(directory, state), store, 2379)


async def test_the_running_installation_repairs_a_damaged_row(tmp_path: Path) -> None:
    """The damage switched the guard off, so a replaced server started beside its successor."""
    async with embedded() as store:
        replaced, running, joining = (founder_in(tmp_path / name, store) for name in "abc")
        await replaced.claim()
        await running.claim()
        await store.txn(Txn(success=(Put(b"/decube/servers/founder", b"{"),)))
        with pytest.raises(Corrupt, match="cannot tell"):
            await joining.check_start(is_first=False)

        assert not await running.find_successor()
        await joining.check_start(is_first=False)
        with pytest.raises(Invalid, match="b was installed on the database"):
            await replaced.check_start(is_first=False)
