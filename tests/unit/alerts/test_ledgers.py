"""What a ledger remembers when the store rejects its writes, or does not confirm them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, cast

import pytest
from tests.support.store.backends import embedded

from decube.alerts.ledgers import SharedLedger
from decube.alerts.storage import AlertStorage
from decube.kit.errors import Unavailable
lazy from decube.store.table import TableWrite

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.keyring.service import Keyring


class FaultyStorage(AlertStorage):
    """A real store, whose writes fail on demand: before or after they take effect."""

    fails: Literal["", "before", "after"] = ""

    async def write(self, *writes: TableWrite) -> int:
        if self.fails == "before":
            raise Unavailable("the store is full")
        revision = await super().write(*writes)
        if self.fails:
            raise Unavailable("the response is lost")
        return revision


@pytest.fixture
async def storage() -> AsyncIterator[FaultyStorage]:
    async with embedded() as store:
        yield FaultyStorage(store, cast("Keyring", None))


async def start(file: Path, storage: AlertStorage) -> SharedLedger:
    kept = SharedLedger(file, storage)
    await kept.open()
    kept.follow(await storage.read())
    return kept


async def change(kept: SharedLedger, sequence: int) -> bool:
    kept.ledger.sequence = sequence
    return await kept.save()


async def test_the_file_has_what_the_store_rejects(storage: FaultyStorage, tmp_path: Path) -> None:
    leader = await start(tmp_path / "a", storage)
    assert await change(leader, 1)
    storage.fails = "before"
    assert await change(leader, 2)
    restarted = await start(tmp_path / "a", storage)
    assert restarted.ledger.sequence == 2
    storage.fails = ""
    assert await restarted.save()
    assert (await start(tmp_path / "b", storage)).ledger.sequence == 2


async def test_a_former_leader_does_not_undo_its_successor(
    storage: FaultyStorage, tmp_path: Path
) -> None:
    former = await start(tmp_path / "a", storage)
    assert await change(former, 1)
    assert await change(await start(tmp_path / "b", storage), 3)
    assert not await change(former, 2)
    former.follow(await storage.read())
    assert former.ledger.sequence == (await start(tmp_path / "a", storage)).ledger.sequence == 3


@pytest.mark.parametrize("restarts", [False, True])
async def test_an_unconfirmed_write_does_not_undo_later_changes(
    storage: FaultyStorage, tmp_path: Path, *, restarts: bool
) -> None:
    """The leader took its own write for a successor's, and sent the message in it again."""
    leader = await start(tmp_path / "a", storage)
    assert await change(leader, 1)
    storage.fails = "after"
    assert await change(leader, 2)
    storage.fails = ""
    await change(leader, 3)
    if restarts:
        leader = await start(tmp_path / "a", storage)
    leader.follow(await storage.read())
    assert await leader.save()
    assert (await start(tmp_path / "b", storage)).ledger.sequence == 3
