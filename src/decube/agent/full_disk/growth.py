"""Tells from measurements of a disk and its volumes which of them are filling it. Pure.

A volume is to blame for its growth, not for its size: a large database that has not changed stays
when a small neighbour runs away, or when something else fills the disk.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


class DiskSample(NamedTuple):
    """What is free on a disk, and what each volume uses; all in bytes, or all in inodes."""

    free: int
    volumes: Mapping[str, int]


def find_filling_volumes(samples: Sequence[DiskSample], loss_min: int) -> list[str]:
    """Return the volumes that have taken most of the last `loss_min` that the disk has lost.

    `samples` has the newest last. A volume that grows less than half as fast as another is spared.
    """
    now = samples[-1]
    before = next((old for old in reversed(samples) if old.free - now.free >= loss_min), None)
    if before is None:
        return []
    loss = before.free - now.free
    growth = {
        name: used - before.volumes.get(name, 0)
        for name, used in now.volumes.items()
        # A restore or a move has written such a volume earlier, under another name.
        if name in before.volumes or used <= 2 * loss
    }
    if 2 * sum(amount for amount in growth.values() if amount > 0) < loss:
        return []
    fastest = max(growth.values())
    return sorted(name for name, amount in growth.items() if 2 * amount >= fastest)
