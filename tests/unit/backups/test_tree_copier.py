"""The last pass leaves an exact copy or fails, also where `ctime` alone would miss a change."""

from __future__ import annotations

import mmap
import os
import time
from contextlib import contextmanager, suppress
from dataclasses import replace
from random import Random  # noqa: TID251 - with a seed
from typing import TYPE_CHECKING

import pytest
from tests.support.effort import tries
from tests.support.waiting import wait_until
from tests.unit.backups.test_trees import change_something, describe

from decube.agent.backups import file_copy
from decube.agent.backups.settling import NOTHING_SETTLED, Horizon, find_horizon
from decube.agent.backups.tree_copier import TreeChanged, TreeCopier
from decube.agent.backups.tree_survey import is_unchanged, survey_tree

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path


class Trees:
    """A source and its copy. `meanwhile` runs between the steps of a pass."""

    def __init__(self, directory: Path, top: int) -> None:
        self.source, self.copy, self.top = directory / "source", directory / "copy", top
        self.meanwhile: Callable[[], object] = lambda: None
        self.copier = TreeCopier(top, self.copy, self._account, has_reflinks=False)

    def horizon(self) -> Horizon:
        """Return one that is after all changes so far, and before all later ones."""
        time_ns, probe = time.time_ns(), self.source.with_name("clock")
        wait_until(lambda: probe.touch() or probe.stat().st_ctime_ns > time_ns, "the next tick")
        return Horizon(time_ns)

    def _account(self, _: int) -> None:
        self.meanwhile()


@pytest.fixture
def trees(tmp_path: Path) -> Iterator[Trees]:
    for name in ("source", "copy"):
        (tmp_path / name).mkdir()
    with opened(tmp_path / "source", os.O_RDONLY) as top:
        yield Trees(tmp_path, top)


@contextmanager
def opened(path: Path, flags: int) -> Iterator[int]:
    descriptor = os.open(path, flags)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


@pytest.mark.effort
@pytest.mark.parametrize("seed", range(tries(quick=6, slow=300)))
def test_the_copy_equals_the_source(
    trees: Trees, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(file_copy, "_RANGE_BYTES", 256 << 10)  # for several threads
    chance = Random(seed)  # noqa: S311 - not for secrets
    for _ in range(3):
        for _ in range(25):
            change_something(trees.source, chance)
        trees.meanwhile = lambda: change_something(trees.source, chance)
        trees.copier.catch_up(trees.horizon())
    trees.meanwhile = lambda: None
    trees.copier.finish(trees.horizon())
    assert describe(trees.copy) == describe(trees.source)


@pytest.mark.effort
@pytest.mark.parametrize("seed", range(tries(quick=3, slow=100)))
def test_an_interrupted_update_leaves_no_wrong_digest(
    tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The file shrinks, and grows back to the content that the copy has had before."""
    for name, size in (("_BLOCK_BYTES", 4), ("_READ_BYTES", 8), ("_RANGE_BYTES", 16)):
        monkeypatch.setattr(file_copy, name, size)
    chance, stops = Random(seed), [False]  # noqa: S311 - not for secrets

    def account(_: int) -> None:
        if chance.choice(stops):
            raise TimeoutError

    updater, file, copy = file_copy.FileUpdater(account), tmp_path / "file", tmp_path / "copy"
    contents = (bytes(50), b"x" * 50, chance.randbytes(20) + bytes(30))
    with opened(file, os.O_RDWR | os.O_CREAT) as source, copy.open("wb") as target:
        for _ in range(40):
            content = chance.choice(contents)[: chance.choice((0, 6, 18, 32, 50, 50))]
            os.pwrite(source, content, 0)
            os.ftruncate(source, len(content))
            stops = [False, chance.random() < 0.5]
            with suppress(TimeoutError):
                updater.update(source, target.fileno(), len(content))
                assert copy.read_bytes() == content


@pytest.mark.parametrize("is_settled", [True, False])
def test_a_write_through_mmap_is_copied(trees: Trees, *, is_settled: bool) -> None:
    """A second write to a dirty page changes no timestamp."""
    (file := trees.source / "db").write_bytes(bytes(4096))
    if find_horizon(trees.top, ()) == NOTHING_SETTLED:
        is_settled = False  # on tmpfs
    with opened(file, os.O_RDWR) as descriptor, mmap.mmap(descriptor, 0) as memory:
        memory[:3] = b"one"
        trees.copier.catch_up(trees.horizon() if is_settled else find_horizon(trees.top, ()))
        memory[:3] = b"two"
        trees.copier.finish(trees.horizon())
    assert (trees.copy / "db").read_bytes()[:3] == b"two"


@pytest.mark.parametrize("change", ["write", "delete", "rename"])
def test_a_change_during_the_last_pass_is_noticed(trees: Trees, change: str) -> None:
    (file := trees.source / "a").write_text("old")
    (trees.source / "b").touch()
    horizon, actions = trees.horizon(), {"write": lambda: file.write_text("new")}
    actions |= {"delete": file.unlink, "rename": lambda: file.rename(file.with_name("c"))}
    pending = [actions[change]]
    trees.meanwhile = lambda: pending and pending.pop()()
    with pytest.raises(TreeChanged):
        trees.copier.finish(horizon)
    trees.copier.finish(trees.horizon())
    assert describe(trees.copy) == describe(trees.source)


def test_holes_stay_holes_and_new_ones_are_zeros(trees: Trees) -> None:
    with (trees.source / "sparse").open("wb", buffering=0) as file:
        file.write(b"start")
        trees.copier.catch_up(trees.horizon())
        file.truncate(0)
        os.pwrite(file.fileno(), b"end", 1 << 40)
    trees.copier.finish(trees.horizon())
    with opened(trees.copy / "sparse", os.O_RDONLY) as copy:
        assert (os.pread(copy, 5, 0), os.pread(copy, 5, 1 << 40)) == (bytes(5), b"end")
        assert os.fstat(copy).st_blocks < 200


def test_idle_parts_are_left_out_until_they_change(trees: Trees) -> None:
    for directory in ("idle", "linked", "busy"):
        (trees.source / directory).mkdir()
        for number in range(20):
            (trees.source / directory / str(number)).write_text("text")
    os.link(trees.source / "linked" / "0", trees.source / "link")
    horizon = trees.horizon()
    (trees.source / "busy" / "0").write_text("new")
    (part,) = survey_tree(trees.top, horizon, lambda: None).parts
    trees.copier.omit([part])
    trees.copier.finish(trees.horizon())
    assert (part.path, trees.copier.stubs) == ((b"idle",), [part])
    assert not list((trees.copy / "idle").iterdir())
    assert (trees.copy / "link").samefile(trees.copy / "linked" / "0")
    assert is_unchanged(trees.top, part, horizon, lambda: None)
    (trees.source / "idle" / "7").write_text("same")
    assert not is_unchanged(trees.top, part, horizon, lambda: None)


def test_a_file_with_direct_writes_takes_longer_to_settle(trees: Trees) -> None:
    (file := trees.source / "db").touch()
    (cgroup := trees.copy).joinpath("cgroup.procs").write_text(str(os.getpid()))
    with opened(file, os.O_RDWR | os.O_DIRECT):
        horizon = replace(find_horizon(trees.top, [cgroup]), time_ns=trees.horizon().time_ns)
    assert not horizon.is_settled(file.stat())
    assert horizon.is_settled(trees.source.stat())


def test_a_clock_that_is_set_back_proves_nothing_until_the_next_horizon(
    trees: Trees, monkeypatch: pytest.MonkeyPatch
) -> None:
    before, status, real_time_ns = trees.horizon(), trees.source.stat(), time.time_ns
    monkeypatch.setattr(time, "time_ns", lambda: real_time_ns() - 3600 * 10**9)
    assert not before.is_settled(status)
    assert Horizon(time.time_ns()).is_settled(status)
