"""A copy has one whole round after a power cut, which loses all that was not synced."""

from __future__ import annotations

import os
import subprocess
from contextlib import ExitStack, suppress
from itertools import count
from random import Random  # noqa: TID251 - with a seed
from typing import TYPE_CHECKING

import pytest
from tests.support.effort import tries
from tests.support.nodes.disks import shut_down, small_disk
from tests.unit.backups.test_trees import change_something, describe
from tests.unit.replicas.test_copies import VOLUMES, Crash, Pair

from decube.agent.replicas.journal import common_record

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = [pytest.mark.slow, pytest.mark.effort]


def run_round_and_cut_power(pair: Pair, disk: Path, syncs_max: int) -> bool:
    """Stop the disk before one of the syncs, or after the round. Return whether that has ended."""
    calls, fsync = count(), os.fsync

    def sync(descriptor: int) -> None:
        if next(calls) == syncs_max:
            raise Crash
        fsync(descriptor)

    has_ended = False
    with pytest.MonkeyPatch.context() as patch, suppress(Crash):
        patch.setattr(os, "fsync", sync)
        pair.run_round()
        has_ended = True
    shut_down(disk)
    return has_ended


def remount(disk: Path, options: str) -> None:
    """Mount a copy of its file: another test's mount namespace may keep the stopped one alive."""
    file, copy = disk.with_suffix(".disk"), disk.with_suffix(".copy")
    subprocess.run(["umount", disk], check=True)
    subprocess.run(["cp", "--sparse=always", file, copy], check=True)
    subprocess.run(["mount", "-o", options, copy.replace(file), disk], check=True)


@pytest.mark.parametrize("filesystem", ["ext4", "xfs"])
def test_a_power_cut_leaves_the_old_round_or_the_new(tmp_path: Path, filesystem: str) -> None:
    chance = Random(1)  # noqa: S311 - not for secrets
    with small_disk(tmp_path / "disk", 400 << 20, filesystem) as disk, ExitStack() as stack:
        pair = Pair(tmp_path, disk, stack)
        pair.run_round()
        for _ in range(tries(quick=10, slow=100)):
            before = list(map(describe, pair.copies))
            for _ in range(12):
                change_something(chance.choice(pair.sources), chance)
            has_ended = run_round_and_cut_power(pair, disk, chance.randrange(80))
            stack.close()
            remount(disk, "loop,nouuid" if filesystem == "xfs" else "loop")
            pair.reconnect()
            found = list(map(describe, pair.copies))
            assert found == list(map(describe, pair.sources)) or (found == before and not has_ended)
            assert common_record(pair.root, VOLUMES) is not None
