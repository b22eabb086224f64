"""Finds and kills a pod that fills the disk faster than its files can be measured.

The kernel counts the bytes that each process writes to disks, and reading that takes no time.
"""

from __future__ import annotations

import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from decube.cri.cgroup_stats import CgroupReader
from decube.cri.cgroups import PodCgroup

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping


def read_written_bytes(pod_uids: Iterable[str]) -> dict[str, int]:
    """Return what the processes of each pod and their ended children have written. Blocks."""
    return {uid: sum(map(_written_bytes_of, _process_ids(uid))) for uid in pod_uids}


def find_fast_writer(before: Mapping[str, int], now: Mapping[str, int], loss_bytes: int) -> str:
    """Return the uid of the pod whose writes explain what the disk has lost, or ""."""
    written = {uid: count - before[uid] for uid, count in now.items() if uid in before}
    uid = max(written, key=written.__getitem__, default="")
    return uid if uid and 3 * written[uid] >= loss_bytes else ""


def kill_processes(pod_uid: str) -> None:
    """End the processes of a pod at once. The runtime would take longer than the disk lasts."""
    for pid in _process_ids(pod_uid):
        with suppress(OSError):
            os.kill(pid, signal.SIGKILL)


def _process_ids(pod_uid: str) -> list[int]:
    readers = map(CgroupReader, PodCgroup(pod_uid).paths())
    # A process of another PID namespace is listed as 0, which to `kill` means our own group.
    return [pid for reader in readers for pid in reader.read_all_process_ids() if pid > 0]


def _written_bytes_of(pid: int) -> int:
    with suppress(OSError, IndexError):
        return int(Path(f"/proc/{pid}/io").read_text().partition("\nwrite_bytes: ")[2].split()[0])
    return 0
