"""A copy equals its volume as of one round, whatever changes or crashes meanwhile."""

from __future__ import annotations

import os
import time
from contextlib import ExitStack, closing, suppress
from datetime import UTC, datetime, timedelta
from itertools import count
from random import Random  # noqa: TID251 - with a seed
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.support.effort import tries
from tests.unit.backups.test_trees import LINK, change_something, describe

from decube.agent.backups import tree_receiver
from decube.agent.backups.settling import NOTHING_SETTLED, Horizon
from decube.agent.backups.tree_changes import OPEN_DIRECTORY, Change, Enter, Special, Write
from decube.agent.replicas import finder
from decube.agent.replicas.blocks import BLOCK_BYTES, new_key
from decube.agent.replicas.finder import ChangeFinder
from decube.agent.replicas.journal import CopyJournal, NodeTime, common_record
from decube.replicas.protocol import CopiedVolume

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

VOLUMES = tuple(CopiedVolume(name, f"{name}-source", f"{name}-copy", "1") for name in ("db", "wal"))


class Crash(BaseException):
    """The agent is killed."""


class Pair:
    """Two volumes in a directory, and their copies on a disk."""

    def __init__(self, directory: Path, disk: Path, stack: ExitStack) -> None:
        self._stack, self._rounds, self.root = stack, count(), disk / "replicas"
        self.sources = [directory / volume.source for volume in VOLUMES]
        self.copies = [disk / volume.copy for volume in VOLUMES]
        for path in (*self.sources, *self.copies):
            path.mkdir()
        self.reconnect()

    def reconnect(self) -> None:
        """Begin a session after a restart of both agents."""
        self._stack.close()
        tops = dict(zip(VOLUMES, self.copies, strict=True))
        self.journal = self._stack.enter_context(closing(CopyJournal(self.root, tops)))
        self.journal.recover()
        key = new_key()
        manifests = (finder.describe(self._open(copy), key, lambda: None) for copy in self.copies)
        self._finders = [ChangeFinder(key, manifest) for manifest in manifests]
        self._tops = list(map(self._open, self.sources))

    def run_pass(
        self, name: str, horizon: Horizon, meanwhile: Callable[[], None] = lambda: None
    ) -> list[Change]:
        sent = []
        for volume, source, top in zip(VOLUMES, self._finders, self._tops, strict=True):
            for change in filter(None, source.changes(top, horizon)):
                self.journal.add(volume, name, msgspec.msgpack.encode([change]))
                sent.append(change)
                meanwhile()
        self.journal.end_pass()
        return sent

    def run_round(self, meanwhile: Callable[[], None] = lambda: None) -> list[Change]:
        name = str(next(self._rounds))
        sent = self.run_pass(name, NOTHING_SETTLED, meanwhile)
        sent += self.run_pass(name, NOTHING_SETTLED)
        self.journal.commit(name, NodeTime.now())
        return sent

    def _open(self, path: Path) -> int:
        self._stack.callback(os.close, top := os.open(path, OPEN_DIRECTORY))
        return top


@pytest.fixture
def pair(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Pair]:
    for module, name in ((os, "fsync"), (os, "fdatasync"), (tree_receiver.LIBC, "syncfs")):
        monkeypatch.setattr(module, name, lambda _: 0)
    with ExitStack() as stack:
        yield Pair(tmp_path, tmp_path, stack)


def crash_at_sync(number: int, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = count()

    def sync(_descriptor: int) -> None:
        if next(calls) == number:
            raise Crash

    monkeypatch.setattr(os, "fsync", sync)


def settled() -> Horizon:
    return Horizon(time.time_ns() + 10**9)


@pytest.mark.effort
@pytest.mark.parametrize("seed", range(tries(quick=4, slow=300)))
def test_the_copies_have_one_whole_round_after_any_crash(
    pair: Pair, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    chance = Random(seed)  # noqa: S311 - not for secrets

    def change() -> None:
        change_something(chance.choice(pair.sources), chance)

    pair.run_round()
    for _ in range(5):
        before = list(map(describe, pair.copies))
        for _ in range(12):
            change()
        crash_at_sync(chance.randrange(20), monkeypatch)
        with suppress(Crash):
            pair.run_round(lambda: change() if chance.random() < 0.1 else None)
            before = []
        crash_at_sync(-1, monkeypatch)
        if before or chance.random() < 0.3:
            pair.reconnect()
        assert list(map(describe, pair.copies)) in (before, list(map(describe, pair.sources)))
        assert common_record(pair.root, VOLUMES) is not None


def test_only_changed_blocks_are_sent_also_after_a_restart(pair: Pair) -> None:
    (file := pair.sources[0] / "table").write_bytes(os.urandom(10 * BLOCK_BYTES))
    pair.run_round()
    pair.reconnect()
    with file.open("r+b") as table:
        table.seek(3 * BLOCK_BYTES + 5)
        table.write(b"new row")
    assert [c.offset for c in pair.run_round() if isinstance(c, Write)] == [3 * BLOCK_BYTES]
    assert describe(pair.copies[0]) == describe(pair.sources[0])


def test_an_idle_volume_has_an_empty_pass(pair: Pair) -> None:
    (directory := pair.sources[0] / "a" / "b").mkdir(parents=True)
    (directory / "file").write_text("text")
    (directory / "link").symlink_to("file")
    (directory / "twin").hardlink_to(directory / "file")
    assert pair.run_pass("1", settled())
    assert pair.run_pass("1", settled()) == []
    (directory / "new").write_text("text")
    entered = [c.name for c in pair.run_pass("1", settled()) if isinstance(c, Enter)]
    assert entered == [b"a", b"b", b"new"]
    pair.journal.commit("1", NodeTime.now())
    assert describe(pair.copies[0]) == describe(pair.sources[0])


def test_a_copy_has_no_age_before_its_first_round_or_for_another_source(pair: Pair) -> None:
    pair.run_pass("1", NOTHING_SETTLED)
    assert common_record(pair.root, VOLUMES) is None
    pair.run_round()
    for change in ({"source": "other"}, {"copy_id": "2"}):
        changed = (VOLUMES[0], msgspec.structs.replace(VOLUMES[1], **change))
        assert common_record(pair.root, changed) is None


@pytest.mark.parametrize(
    "changes",
    [
        [Enter(b"..", is_directory=True)],
        [Special(b"link", LINK, b"..", 0), Enter(b"link", is_directory=True)],
        [Enter(b"file", is_directory=False), Write(1 << 63, b"x")],
        [Enter(b"unfinished", is_directory=True)],
    ],
)
def test_an_invalid_round_stays_in_the_copy_which_then_counts_as_incomplete(
    pair: Pair, changes: list[Change]
) -> None:
    pair.run_round()
    outside = sorted(pair.root.parent.iterdir())
    pair.journal.add(VOLUMES[0], "bad", msgspec.msgpack.encode(changes))
    pair.journal.end_pass()
    with pytest.raises(OSError):  # noqa: PT011 - each has another reason
        pair.journal.commit("bad", NodeTime.now())
    assert sorted(pair.root.parent.iterdir()) == outside
    assert common_record(pair.root, VOLUMES) is None
    pair.reconnect()
    pair.run_round()
    assert describe(pair.copies[0]) == describe(pair.sources[0])


def test_a_clock_that_is_set_back_makes_no_copy_younger() -> None:
    noon = datetime(2027, 1, 1, 12, tzinfo=UTC)
    copied, earlier = NodeTime(noon, "first", 100), noon - timedelta(hours=1)
    assert copied.age_s(NodeTime(earlier, "first", 130)) == 30
    assert copied.age_s(NodeTime(earlier, "second", 20)) == 20
    assert copied.age_s(NodeTime(noon + timedelta(seconds=90), "second", 20)) == 90
