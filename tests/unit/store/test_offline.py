"""A stopped store is created from a dump, and from the log after it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import Scene, embedded

from decube.kit.errors import AlreadyExists, Corrupt, Invalid, Unavailable
from decube.store.embedded import EmbeddedOptions, ReplayLog, restore_offline
from decube.store.types import Revision

if TYPE_CHECKING:
    from pathlib import Path


async def make_store(log_dir: Path) -> tuple[bytes, Revision, Revision]:
    """Write a store. Return a dump, the dump's revision and the last revision."""
    async with embedded(log_dir) as store:
        scene = Scene(store, "embedded", b"")
        at_dump = await scene.put("key", b"in the dump")
        async with store.dump() as dump:
            pieces = [piece async for piece in dump]
        await scene.put("key", b"after")
        return b"".join(pieces), at_dump, await scene.put("other")


async def values(log_dir: Path) -> dict[bytes, bytes]:
    async with embedded(log_dir) as store:
        return {kv.key: kv.value for kv in (await Scene(store, "", b"").list()).kvs}


async def test_a_restored_store_continues_with_new_revisions(tmp_path: Path) -> None:
    dump, at_dump, _ = await make_store(tmp_path / "old")
    made = restore_offline([dump], EmbeddedOptions(log_dir=tmp_path / "new"))
    assert (made.keys, made.restored_revision) == (1, at_dump)
    assert made.revision >= at_dump + 1_000_000_000
    assert await values(tmp_path / "new") == {b"key": b"in the dump"}


async def test_the_log_is_replayed_to_a_revision_that_it_must_contain(
    tmp_path: Path,
) -> None:
    dump, at_dump, last = await make_store(tmp_path / "old")

    def restore(to_revision: int) -> None:
        replay = ReplayLog(log_dir=tmp_path / "old", to_revision=Revision(to_revision))
        options = EmbeddedOptions(log_dir=tmp_path / f"new-{to_revision}")
        restore_offline([dump[:100], dump[100:]], options, replay=replay, keep_numbers=True)

    restore(at_dump + 1)
    assert await values(tmp_path / f"new-{at_dump + 1}") == {b"key": b"after"}
    restore(last)
    assert await values(tmp_path / f"new-{last}") == {b"key": b"after", b"other": b"v"}
    with pytest.raises(Invalid) as rejected:
        restore(last + 1)
    assert rejected.value.details["revision"] == last
    assert not (tmp_path / f"new-{last + 1}").exists()


async def test_a_damaged_dump_a_used_directory_and_a_running_store_are_rejected(
    tmp_path: Path,
) -> None:
    dump, at_dump, _ = await make_store(tmp_path / "old")
    options = EmbeddedOptions(log_dir=tmp_path / "old")
    with pytest.raises(AlreadyExists):
        restore_offline([dump], options)
    with pytest.raises(Corrupt):
        restore_offline([dump[:-1]], EmbeddedOptions(log_dir=tmp_path / "new"))
    with pytest.raises(Invalid):
        restore_offline([dump], EmbeddedOptions())
    async with embedded(tmp_path / "old"):
        replay = ReplayLog(log_dir=tmp_path / "old", to_revision=Revision(at_dump + 1))
        with pytest.raises(Unavailable):
            restore_offline([dump], EmbeddedOptions(log_dir=tmp_path / "new"), replay=replay)
