"""Detects growth of a process' memory, descriptors and threads over time.

The medians of the second and the last quarter of a run are compared. The first quarter is for
warming up, and a median ignores short peaks. Memory may grow by `MEMORY_SHARE_MAX`, because
allocators fragment it, or by `MEMORY_BYTES_MAX` in small processes. The limits for descriptors and
threads allow for calls in progress.
"""

from __future__ import annotations

import statistics
from dataclasses import dataclass, field
from pathlib import Path

MEMORY_SHARE_MAX = 0.10
MEMORY_BYTES_MAX = 8 << 20
DESCRIPTORS_MAX = 5
THREADS_MAX = 2


@dataclass(frozen=True)
class Resources:
    """Resources that a process uses."""

    memory_bytes: int
    descriptors: int
    threads: int


def resources(pid: int) -> Resources:
    """Read the resources of a process from `/proc`."""
    status = dict(
        line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines()
    )
    descriptors = sum(1 for _ in Path(f"/proc/{pid}/fd").iterdir())
    return Resources(int(status["VmRSS"].split()[0]) * 1024, descriptors, int(status["Threads"]))


@dataclass
class Series:
    """Samples at regular intervals."""

    samples: list[Resources] = field(default_factory=list)

    def excesses(self) -> list[str]:
        """Return a message for each resource that grew by more than its limit."""
        before, after = self.quarter(1), self.quarter(3)
        limits = {
            "memory_bytes": max(before.memory_bytes * MEMORY_SHARE_MAX, MEMORY_BYTES_MAX),
            "descriptors": DESCRIPTORS_MAX,
            "threads": THREADS_MAX,
        }
        grown = {name: getattr(after, name) - getattr(before, name) for name in limits}
        return [
            f"{name} grew by {grown[name]} from {before} to {after}: more than {limit}"
            for name, limit in limits.items()
            if grown[name] > limit
        ]

    def quarter(self, number: int) -> Resources:
        """Return the medians of a quarter of the run, counted from 0."""
        length = len(self.samples)
        part = self.samples[length * number // 4 : length * (number + 1) // 4]
        return Resources(
            *(
                int(statistics.median(getattr(sample, name) for sample in part))
                for name in ("memory_bytes", "descriptors", "threads")
            )
        )
