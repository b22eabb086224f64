"""A CPU budget for compiling and evaluating CEL, counted in "steps" of about 0.1 microseconds.

CEL's *cost* decides what Kubernetes accepts, but it does not limit time or memory: adding two lists
costs 1, and comparing two objects costs the same however deep they are. So whatever does work in
proportion to its input also calls `charge_cpu_budget`, before it starts. The meter belongs to
the thread, because an evaluation never waits.
"""

from __future__ import annotations

import sys
import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator


class CostLimitExceeded(Exception):
    """A CEL expression exceeded its cost limit or CPU budget. `||` and `&&` never suppress this."""

    def __str__(self) -> str:
        return "operation cancelled: actual cost limit exceeded"


class _ThreadCpuBudget(threading.local):
    steps_left = sys.maxsize
    error: type[Exception] = CostLimitExceeded


METER: Final = _ThreadCpuBudget()


def charge_cpu_budget(steps: int) -> None:
    """Charge work to this thread's CPU budget for CEL, and raise if the budget is exceeded.

    One step is about 0.1 µs of CPU time.
    """
    METER.steps_left = steps_left = METER.steps_left - steps
    if steps_left < 0:
        raise METER.error


@contextmanager
def enforce_cpu_budget(steps: int, error: type[Exception] = CostLimitExceeded) -> Iterator[None]:
    """Limit the CPU time that CEL may use in a `with` block, and raise `error` at the limit.

    One step is about 0.1 µs of CPU time.
    """
    previous = METER.steps_left, METER.error
    METER.steps_left, METER.error = steps, error
    try:
        yield
    finally:
        METER.steps_left, METER.error = previous
