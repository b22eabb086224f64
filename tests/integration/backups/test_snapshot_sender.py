"""The passes of a move over the snapshots of a disk image, on the real kernel."""

from __future__ import annotations

import mmap
import os
from contextlib import closing
from random import Random  # noqa: TID251 - with a seed
from typing import TYPE_CHECKING

import pytest
from tests.support.effort import tries
from tests.support.nodes.disks import image_store

from decube.agent.backups.snapshot_sender import SnapshotSender
from decube.agent.backups.tree_receiver import TreeReceiver

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

MIB = 1 << 20


class Copy:
    """A volume, and its copy in a directory. `run_pass` returns the bytes that it has read."""

    def __init__(self, source: Path, target: Path, run_pass: Callable[[], int]) -> None:
        self.source, self.target, self.run_pass = source, target, run_pass


@pytest.fixture
def copy(tmp_path: Path) -> Iterator[Copy]:
    (target := tmp_path / "target").mkdir()
    with image_store(tmp_path) as images:
        images.create(source := images.root.parent / "data", 256 * MIB)
        with (
            closing(SnapshotSender(images, source)) as sender,
            closing(TreeReceiver(target)) as receiver,
        ):

            def run_pass() -> int:
                before = sender.read_bytes
                images.take_snapshots({"data": sender.begin_pass(())})
                receiver.begin_pass()
                receiver.apply([change for change in sender.changes() if change is not None])
                receiver.end_pass()
                sender.drop_outdated()
                assert contents(target) == contents(source)
                return sender.read_bytes - before

            yield Copy(source, target, run_pass)
        assert not images.snapshots()


def contents(top: Path) -> dict[str, int]:
    return {file.name: hash(file.read_bytes()) for file in top.iterdir()}


def test_a_pass_reads_only_the_changed_blocks_of_a_large_file(copy: Copy) -> None:
    (large := copy.source / "large").write_bytes(os.urandom(32 * MIB))
    with large.open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        memory[0] ^= 1
        assert copy.run_pass() == 32 * MIB
        memory[0] ^= 1
        memory[20 * MIB] ^= 1
        assert 0 < copy.run_pass() < 8 * MIB
    assert copy.run_pass() == 0


@pytest.mark.effort
def test_the_copy_follows_random_changes(copy: Copy) -> None:
    random = Random(7)  # noqa: S311 - not for secrets
    for _ in range(tries(quick=5, slow=150)):
        for _ in range(8):
            path, other = (copy.source / name for name in random.sample("abcd", 2))
            offset, length = random.randrange(MIB), random.randrange(1, 200_000)
            with path.open("r+b" if path.exists() else "wb") as file:
                match random.randrange(7):
                    case 0:
                        file.truncate(offset)
                    case 1:
                        path.rename(other)
                    case 2:
                        path.unlink()
                    case 3:
                        os.posix_fallocate(file.fileno(), offset, length)
                    case _:
                        os.pwrite(file.fileno(), random.randbytes(length), offset)
        copy.run_pass()
