"""On a file system with reflinks, large files are read after the pause, and only in part."""

from __future__ import annotations

import os
import shutil
from collections import deque
from contextlib import closing
from random import Random  # noqa: TID251 - with a seed
from typing import TYPE_CHECKING

from tests.support.nodes.disks import small_disk

from decube.agent.backups.settling import NOTHING_SETTLED
from decube.agent.backups.tree_changes import OPEN_DIRECTORY
from decube.agent.backups.tree_receiver import TreeReceiver
from decube.agent.replicas.blocks import BLOCK_BYTES, new_key
from decube.agent.replicas.finder import ChangeFinder, CopyManifest

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from decube.agent.backups.tree_changes import Change

SIZE_BYTES = 16 << 20


def change(file: Path, chance: Random) -> None:
    with file.open("r+b") as table:
        for data in (chance.randbytes(8192), bytes(2 * BLOCK_BYTES)):
            table.seek(chance.randrange(SIZE_BYTES))
            table.write(data)
        table.truncate(SIZE_BYTES + chance.randrange(-3 * BLOCK_BYTES, 3 * BLOCK_BYTES))


def test_the_copy_has_a_file_as_it_was_in_the_pause(tmp_path: Path) -> None:
    chance = Random(1)  # noqa: S311 - not for secrets
    (copy := tmp_path / "copy").mkdir()
    with (
        small_disk(tmp_path / "volume", 400 << 20, "xfs") as volume,
        closing(ChangeFinder(new_key(), CopyManifest())) as finder,
        closing(TreeReceiver(copy)) as receiver,
    ):
        (file := volume / "table").write_bytes(chance.randbytes(SIZE_BYTES))
        steps = []
        for _ in range(8):
            held: list[Iterable[Change | None]] = []
            finder.defer = held.append
            top = os.open(volume, OPEN_DIRECTORY)
            for found in finder.changes(top, NOTHING_SETTLED):
                held.append([found])  # noqa: PERF401 - `defer` appends too
            os.close(top)
            in_pause = file.read_bytes()
            change(file, chance)
            changes = [found for part in held for found in part]
            receiver.begin_pass()
            receiver.apply(filter(None, changes))
            assert (copy / "table").read_bytes() == in_pause
            steps.append(len(changes))
    assert max(steps[1:]) < steps[0] / 10


def test_a_clone_takes_no_space_that_a_pod_needs_to_rewrite_its_file(tmp_path: Path) -> None:
    """The clone stayed until the next round, and the pod's write failed far below its limit."""
    with (
        small_disk(tmp_path / "volume", 400 << 20, "xfs") as volume,
        closing(ChangeFinder(new_key(), CopyManifest())) as finder,
    ):
        content = b"x" * (shutil.disk_usage(volume).free * 6 // 10)
        (file := volume / "dump").write_bytes(content)
        top = os.open(volume, OPEN_DIRECTORY)
        deque(finder.changes(top, NOTHING_SETTLED), maxlen=0)
        os.close(top)
        assert file.write_bytes(content) == len(content)
