"""Runs CEL compilation and evaluation on the event loop if it is short, and else in a thread.

How long an expression takes is not known in advance. But it has no side effects, so it can be
started on the loop, aborted after a few milliseconds' worth of work (counted in *steps*, see
`language/meter.py`), and repeated in a thread.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, TypeVar

from decube.kit.offload import HUGE, LARGE, offload
from decube.parts.orchestrator.cel.language.meter import CostLimitExceeded, limit_evaluation_steps

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")
_INLINE_STEPS: Final = 30_000
_LARGE_STEPS: Final = 2_000_000
STEPS_MAX: Final = 50_000_000
"""The limit for all rules of an object or a CRD, or for the expressions of a policy."""


class _AttemptStepLimitExceeded(Exception):
    """A CEL evaluation used up the work budget of one attempt, and is retried with a larger one."""


async def run_with_step_limit(work: Callable[[], T], *, is_large: bool = False) -> T:
    """Run a CEL compilation or evaluation with a work budget; redo it in a thread if it is slow.

    With `is_large` it starts in a thread. Work beyond `STEPS_MAX` raises `CostLimitExceeded`.
    """
    attempts = ((0, _INLINE_STEPS), (LARGE, _LARGE_STEPS))
    for weight, steps in attempts[is_large:]:
        with suppress(_AttemptStepLimitExceeded):
            return await offload(
                weight, _call_with_step_limit, work, steps, _AttemptStepLimitExceeded
            )
    return await offload(HUGE, _call_with_step_limit, work, STEPS_MAX, CostLimitExceeded)


def _call_with_step_limit(work: Callable[[], T], steps: int, error: type[Exception]) -> T:
    with limit_evaluation_steps(steps, error):
        return work()
