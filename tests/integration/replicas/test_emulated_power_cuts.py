"""What a disk image or a copy has acknowledged is on the disk when a whole kernel stops.

The emulated machine is paused at random moments. A copy of its disk then lacks all that its kernel
has cached, in each layer: the volume's file system, the pool's, and the disk's own.
"""

from __future__ import annotations

import sqlite3
import subprocess
import sys
import time
from contextlib import closing, contextmanager
from random import Random  # noqa: TID251 - with a seed
from typing import TYPE_CHECKING, Final

import pytest
from tests.support.failover.durable_writer import UNSYNCED, VOLUME
from tests.support.nodes.disks import image_store
from tests.support.nodes.emulated_machine import EMULATED_WAIT_S_MAX, emulated_machine
from tests.support.tools import ROOT, require
from tests.support.waiting import wait_until
from tests.unit.backups.test_trees import describe
from tests.unit.replicas.test_copies import VOLUMES

from decube.agent.mounts import unmount_all_below
from decube.agent.replicas.journal import CopyJournal, common_record

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.nodes.emulated_machine import EmulatedMachine

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]
CUTS: Final = 20


def count_steps(machine: EmulatedMachine) -> int:
    return len(list(machine.shared.glob("done-*")))


def wait_for_step(machine: EmulatedMachine, log: Path) -> None:
    before = count_steps(machine)

    def has_ended() -> bool:
        assert not log.exists() or "Traceback" not in log.read_text(), log.read_text()
        return count_steps(machine) > before

    wait_until(has_ended, "a step ends", EMULATED_WAIT_S_MAX)


@contextmanager
def after_power_cut(machine: EmulatedMachine, disk: Path) -> Iterator[tuple[Path, int]]:
    """Mount what a power cut would leave. Also yield how many steps were acknowledged by then."""
    left, mount_point = disk.with_suffix(".left"), disk.with_suffix(".mount")
    with machine.paused():
        subprocess.run(["cp", "--sparse=always", disk, left], check=True)
        steps = count_steps(machine)
    mount_point.mkdir(exist_ok=True)
    subprocess.run(["mount", "-o", "loop", left, mount_point], check=True)
    try:
        yield mount_point, steps
    finally:
        unmount_all_below(mount_point)
        left.unlink()


def check_disk_image(disk: Path, steps: int) -> None:
    with image_store(disk) as images:
        images.mount(VOLUME)
        with closing(sqlite3.connect(disk / "storage" / VOLUME / "db")) as database:
            assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
            assert database.execute("SELECT count(*) FROM steps").fetchone()[0] >= steps


def check_copies(disk: Path, steps: int, shared: Path) -> None:
    tops = {volume: disk / volume.copy for volume in VOLUMES}
    with closing(CopyJournal(disk / "replicas", tops)) as journal:
        journal.recover()
    record = common_record(disk / "replicas", VOLUMES)
    assert record is not None
    assert int(record.round) >= steps - 1
    sources = (shared / f"sources-{record.round}").read_text()
    assert ascii(list(map(describe, tops.values()))) == sources


@pytest.mark.parametrize("filesystem", ["ext4", "xfs"])
def test_a_power_cut_loses_only_what_was_not_synced(tmp_path: Path, filesystem: str) -> None:
    disk, chance, losses = tmp_path / "disk", Random(1), 0  # noqa: S311 - not for secrets
    subprocess.run(["truncate", "--size", "4G", disk], check=True)
    subprocess.run([require(f"mkfs.{filesystem}"), "-q", disk], check=True)
    with emulated_machine(tmp_path / "machine", disks=[disk]) as machine:
        machine.run("modprobe -a virtio_blk crc32c_generic ext4 xfs loop; mount /dev/vda /mnt")
        writer = (sys.executable, "-m", "tests.support.failover.durable_writer")
        log = machine.start_service("writer", "env", "-C", ROOT, *writer, "/mnt", machine.shared)
        for _ in range(CUTS):
            wait_for_step(machine, log)
            time.sleep(chance.uniform(0, 1))  # noqa: TID251 - the moment of the cut
            with after_power_cut(machine, disk) as (left, steps):
                check_disk_image(left, steps)
                check_copies(left, steps, machine.shared)
                unsynced = left / UNSYNCED
                losses += not unsynced.exists() or len(unsynced.read_bytes()) < steps
    assert losses > CUTS // 2, "these power cuts keep what was not synced, so they show nothing"
