"""Limits the work of compiling and evaluating expressions, in steps of roughly 0.1 microseconds.

CEL's *cost* decides what Kubernetes accepts, but it does not limit time or memory: adding two lists
costs 1, and comparing two objects costs the same however deep they are. So whatever does work in
proportion to its input also calls `charge_evaluation_steps`, before it starts. The meter belongs to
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
    """A CEL expression exceeded its cost limit or work budget. `||` and `&&` never suppress it."""

    def __str__(self) -> str:
        return "operation cancelled: actual cost limit exceeded"


class _ThreadStepBudget(threading.local):
    steps_left = sys.maxsize
    error: type[Exception] = CostLimitExceeded


METER: Final = _ThreadStepBudget()


def charge_evaluation_steps(steps: int) -> None:
    """Deduct from this thread's CEL work budget (a step is about 0.1 µs); raise if it runs out."""
    METER.steps_left = steps_left = METER.steps_left - steps
    if steps_left < 0:
        raise METER.error


@contextmanager
def limit_evaluation_steps(
    steps: int, error: type[Exception] = CostLimitExceeded
) -> Iterator[None]:
    """Limit this thread's CEL work in a `with` block. More work raises `error`."""
    previous = METER.steps_left, METER.error
    METER.steps_left, METER.error = steps, error
    try:
        yield
    finally:
        METER.steps_left, METER.error = previous
