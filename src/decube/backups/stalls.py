"""Notices that a transfer has stopped advancing: says why, and ends it in bounded time."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from decube.kit.errors import Unavailable
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine

CHECK_INTERVAL_S: Final = 5.0
REPORT_AFTER_S: Final = 20.0
STALL_S_MAX: Final = 300.0


class Stalled(Unavailable):
    """A transfer has not advanced for too long. It says nothing about the data."""


async def run_unless_stalled[T](
    work: Coroutine[Any, Any, T],
    has_advanced: Callable[[], bool],
    explain: Callable[[], str],
    report: Callable[[str], Awaitable[None]],
    limit_s: float | None = None,
) -> T:
    """Do work, and cancel it with `Stalled` if it does not advance for `STALL_S_MAX`.

    `has_advanced` compares with its previous call. `report` gets the explanation of a stall, and
    "" when the work advances again.
    """
    working, limit_s = asyncio.ensure_future(work), limit_s or STALL_S_MAX
    idle_s, reported = 0.0, ""
    try:
        while not (await asyncio.wait([working], timeout=CHECK_INTERVAL_S))[0]:
            idle_s = 0.0 if has_advanced() else idle_s + CHECK_INTERVAL_S
            reason = explain() if idle_s >= REPORT_AFTER_S else ""
            if idle_s >= limit_s:
                raise Stalled(f"no progress for {limit_s:g} s: {reason}")
            if reason != reported:
                await report(reported := reason)
        if reported:
            await report("")
        return working.result()
    finally:
        await cancel_and_wait(working)
