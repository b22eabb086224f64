"""Runs CEL compilation and evaluation on the event loop if it is short, and else in a thread.

An expression's duration is not known in advance, but it has no side effects. So it is started on
the loop, aborted after a few milliseconds of work, and repeated in a thread. The CPU budget that
approximates this time is separate from CEL's cost: see `language/meter.py`.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.kit.offload import HUGE, LARGE, offload
from decube.kube.cel.language.meter import CostLimitExceeded, enforce_cpu_budget

if TYPE_CHECKING:
    from collections.abc import Callable

_INLINE_STEPS: Final = 30_000
_LARGE_STEPS: Final = 2_000_000
STEPS_MAX: Final = 50_000_000
"""The limit for all rules of an object or a CRD, or for the expressions of a policy."""


class _CpuBudgetExceeded(Exception):
    """A CEL evaluation ran out of CPU time, and is retried in a thread with a higher limit."""


async def run_with_cpu_budget[T](work: Callable[[], T], *, is_large: bool = False) -> T:
    """Run a CEL compilation or evaluation on the event loop; redo it in a thread if it is slow.

    With `is_large` it starts in a thread. Raises `CostLimitExceeded` after `STEPS_MAX` units of
    work, each about 0.1 µs of CPU time.
    """
    attempts = ((0, _INLINE_STEPS), (LARGE, _LARGE_STEPS))
    for weight, steps in attempts[is_large:]:
        with suppress(_CpuBudgetExceeded):
            return await offload(weight, _call_with_cpu_budget, work, steps, _CpuBudgetExceeded)
    return await offload(HUGE, _call_with_cpu_budget, work, STEPS_MAX, CostLimitExceeded)


def _call_with_cpu_budget[T](work: Callable[[], T], steps: int, error: type[Exception]) -> T:
    with enforce_cpu_budget(steps, error):
        return work()
