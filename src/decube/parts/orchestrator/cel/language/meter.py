"""Limits the work of compiling and evaluating expressions, in steps of roughly 0.1 microseconds.

CEL's *cost* decides what Kubernetes accepts, but it does not limit time or memory: adding two lists
costs 1, and comparing two objects costs the same however deep they are. So whatever does work in
proportion to its input also calls `spend`, before it starts. The meter belongs to the thread,
because an evaluation never waits.
"""

from __future__ import annotations

import sys
import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator


class CostLimitExceeded(Exception):
    """An expression has used up its cost or its steps. `||` and `&&` do not absorb this error."""

    def __str__(self) -> str:
        return "operation cancelled: actual cost limit exceeded"


class _Meter(threading.local):
    steps_left = sys.maxsize
    error: type[Exception] = CostLimitExceeded


METER: Final = _Meter()


def spend(steps: int) -> None:
    """Count work that is about to be done. Raises the error of `limit_steps` beyond the limit."""
    METER.steps_left = steps_left = METER.steps_left - steps
    if steps_left < 0:
        raise METER.error


@contextmanager
def limit_steps(steps: int, error: type[Exception] = CostLimitExceeded) -> Iterator[None]:
    """Let `spend` raise an error after a number of steps, in this thread and inside the block."""
    previous = METER.steps_left, METER.error
    METER.steps_left, METER.error = steps, error
    try:
        yield
    finally:
        METER.steps_left, METER.error = previous
