"""Divides specs into shares, each for one process of `e2e.test`, so that a run ends early.

A process costs seconds of CPU time at its start, which speaks for large shares. But a run lasts
until its last share has ended. So specs that wait for minutes start first, in shares of their own.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

from tools.conformance.specs import is_serial, is_slow

if TYPE_CHECKING:
    from collections.abc import Sequence

type Share = Sequence[str]

SLOW_PROCESSES_MAX: Final = 16
"""Slow specs mostly wait, so they run in addition to the others."""
_SHARE_SPECS_MAX: Final = 12
_SERIAL_SHARE_SPECS_MAX: Final = 3


class Schedule(NamedTuple):
    """Three queues of shares, each in the order in which they start."""

    serial: list[Share]
    slow: list[Share]
    others: list[Share]


def plan_schedule(names: Sequence[str], processes: int) -> Schedule:
    """Put each spec into one share. `processes` run those that are neither serial nor slow."""

    def select(*, serial: bool, slow: bool) -> list[str]:
        return [name for name in names if (is_serial(name), is_slow(name)) == (serial, slow)]

    return Schedule(
        serial=_divide(select(serial=True, slow=True), 1, 1)
        + _divide(select(serial=True, slow=False), 1, _SERIAL_SHARE_SPECS_MAX),
        slow=_divide(select(serial=False, slow=True), SLOW_PROCESSES_MAX, _SHARE_SPECS_MAX),
        others=_divide(select(serial=False, slow=False), processes, _SHARE_SPECS_MAX),
    )


def _divide(names: Sequence[str], processes: int, specs_max: int) -> list[Share]:
    """Return the same number of shares for each process, as far as there are specs."""
    count = processes * math.ceil(len(names) / (processes * specs_max))
    # Neighbours take similar times, so they go to different shares.
    return [names[first::count] for first in range(min(count, len(names)))]
