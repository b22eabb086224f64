"""After the last pass, the copy of a tree equals it, whatever happened during the earlier ones."""

from __future__ import annotations

import os
import shutil
import stat
import zlib
from contextlib import closing, suppress
from random import Random  # noqa: TID251 - with a seed
from typing import TYPE_CHECKING

import pytest
from tests.support.effort import tries

from decube.agent.backups import settling, tree_receiver
from decube.agent.backups.tree_changes import (
    BLOCK_BYTES,
    Attributes,
    Change,
    Enter,
    HardLink,
    Remove,
    Special,
    Write,
)
from decube.agent.backups.tree_receiver import TreeReceiver
from decube.agent.backups.tree_sender import TreeSender

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

LINK = Attributes(os.getuid(), os.getgid(), stat.S_IFLNK, 0, {})


@pytest.fixture
def trees(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Path, Path]:
    monkeypatch.setattr(tree_receiver.LIBC, "syncfs", lambda _: 0)  # It flushes all other tests.
    for name in ("source", "copy"):
        (tmp_path / name).mkdir()
    return tmp_path / "source", tmp_path / "copy"


def run_pass(
    sender: TreeSender, receiver: TreeReceiver, meanwhile: Callable[[], None] = lambda: None
) -> list[Change]:
    changes = []
    receiver.begin_pass()
    for change in filter(None, sender.changes()):
        receiver.apply([change])
        changes.append(change)
        meanwhile()
    receiver.end_pass()
    return changes


def describe(top: Path) -> dict[str, object]:
    found, first_names = dict[str, object](), dict[int, str]()
    for path in sorted((top, *top.rglob("*"))):
        status, name = path.lstat(), str(path.relative_to(top))
        checksum = zlib.crc32(path.read_bytes()) if stat.S_ISREG(status.st_mode) else None
        target = path.readlink() if path.is_symlink() else None
        first_name = first_names.setdefault(status.st_ino, name)
        found[name] = status.st_mode, status.st_mtime_ns, checksum, target, first_name
    return found


def change_something(top: Path, chance: Random) -> None:
    def pick() -> Path:
        return top.joinpath(*chance.choices(("a", "b", "\udcff"), k=chance.randint(1, 2)))

    def write() -> None:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NONBLOCK)
        data = chance.choice((chance.randbytes(9), bytes(BLOCK_BYTES)))
        with suppress(OSError):
            os.pwrite(descriptor, data, chance.choice((0, 5, BLOCK_BYTES - 3, 3 * BLOCK_BYTES)))
        os.close(descriptor)

    path = pick()
    actions: list[Callable[[], object]] = [
        *(write, write, write, path.mkdir, path.unlink),
        lambda: os.truncate(path, chance.choice((0, 7, 2 * BLOCK_BYTES))),
        lambda: path.rename(pick()),
        lambda: os.link(pick(), path, follow_symlinks=False),
        lambda: path.symlink_to("missing/file"),
        lambda: path.chmod(chance.choice((0o700, 0o2750))),
        lambda: os.mkfifo(path),
        lambda: path.is_dir() and shutil.rmtree(path),
    ]
    with suppress(OSError):
        chance.choice(actions)()


@pytest.mark.effort
@pytest.mark.parametrize("seed", range(tries(quick=10, slow=500)))
def test_the_copy_equals_the_source(trees: tuple[Path, Path], seed: int) -> None:
    (source, copy), chance = trees, Random(seed)  # noqa: S311 - not for secrets
    sender = TreeSender(source)
    with closing(TreeReceiver(copy)) as receiver:
        for _ in range(3):
            for _ in range(25):
                change_something(source, chance)
            run_pass(sender, receiver, lambda: change_something(source, chance))
        run_pass(sender, receiver)
    assert describe(copy) == describe(source)


def test_a_later_pass_reads_only_changed_files_and_sends_only_changed_blocks(
    trees: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    (source, copy), size = trees, 4 * BLOCK_BYTES
    monkeypatch.setattr(settling, "TIMESTAMP_STEP_NS", -(10**9))
    for name in ("same", "changed"):
        (source / name).write_bytes(os.urandom(size))
    with (source / "sparse").open("wb") as sparse:
        sparse.truncate(1 << 40)
    sender = TreeSender(source)
    with closing(TreeReceiver(copy)) as receiver:
        run_pass(sender, receiver)
        with (source / "changed").open("r+b") as file:
            while (source / "changed").stat().st_ctime_ns <= (copy / "same").stat().st_ctime_ns:
                os.pwrite(file.fileno(), b"new", BLOCK_BYTES)
        changes = run_pass(sender, receiver)
    assert [change.offset for change in changes if isinstance(change, Write)] == [BLOCK_BYTES]
    assert sender.read_bytes == 3 * size
    assert ((copy / "sparse").stat().st_size, (copy / "sparse").stat().st_blocks) == (1 << 40, 0)


@pytest.mark.parametrize(
    "change",
    [
        Enter(b"..", is_directory=True),
        Enter(b"link", is_directory=True),
        Enter(b"link", is_directory=False),
        Remove(b"link/file"),
        HardLink(b"new", (b"link", b"file")),
    ],
)
def test_no_change_leads_outside(trees: tuple[Path, Path], change: Change) -> None:
    outside, copy = trees
    (outside / "file").touch()
    with closing(TreeReceiver(copy)) as receiver:
        receiver.begin_pass()
        receiver.apply([Special(b"link", LINK, bytes(outside), 0)])
        with pytest.raises(OSError, match=r"outside|link|Not a directory"):
            receiver.apply([change])
        with pytest.raises(OSError, match="incomplete"):
            receiver.end_pass()
    assert (outside / "file").stat().st_nlink == 1
