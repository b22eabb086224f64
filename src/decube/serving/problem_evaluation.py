"""The latest result of one source of problems, which all requests share.

A request starts an evaluation if the result is old and none is running, so the cost depends on time
and not on the number of clients. A request waits only briefly: a store without a quorum must not
delay the response that says so. A source that fails or hangs yields a problem about itself.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError
from decube.kit.tasks import cancel_and_wait, wait_for_any
from decube.model.problems import Problem

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence

    from decube.kit.clock import Clock

CHECK_FAILED: Final = "CheckFailed"
WAIT_S: Final = 2.0
TIMEOUT_S: Final = 20.0
_PAUSE_FACTOR: Final = 20
_PAUSE_S_MAX: Final = 10.0
"""An expensive source pauses for a multiple of its duration, up to this time."""
_log = structlog.get_logger("decube.problems")


class SharedEvaluation:
    """Calls `find` on demand, at most once in `interval_s`, and never twice at the same time."""

    def __init__(
        self,
        name: str,
        find: Callable[[], Awaitable[Iterable[Problem]]],
        interval_s: float,
        clock: Clock,
    ) -> None:
        self._name = name
        self._find = find
        self._interval_s = interval_s
        self._clock = clock
        self._task: asyncio.Task[None] | None = None
        self._problems: Sequence[Problem] = ()
        self._started_s = self._due_s = float("-inf")

    async def problems(self) -> Sequence[Problem]:
        """Return the current problems, within `WAIT_S`. Never raises."""
        now_s = self._clock.monotonic_s()
        if now_s >= self._due_s and (self._task is None or self._task.done()):
            if now_s >= self._due_s + TIMEOUT_S:  # Nobody has asked, so the result is too old.
                self._problems = [self._failure("the check has not finished yet")]
            self._started_s = now_s
            self._task = asyncio.create_task(self._evaluate(), name=f"problems-{self._name}")
        if self._task is not None and not self._task.done():
            wait_s = self._started_s + WAIT_S - now_s
            await wait_for_any(asyncio.shield(self._task), self._clock.sleep(wait_s))
        return self._problems

    async def close(self) -> None:
        """Cancel a running evaluation."""
        if self._task is not None:
            await cancel_and_wait(self._task)

    async def _evaluate(self) -> None:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                self._problems = list(await self._find())
        except TimeoutError:
            self._problems = [self._failure(f"the check did not end in {TIMEOUT_S:g} s")]
        except DecubeError as error:
            self._problems = [self._failure(error.message)]
        except Exception:  # noqa: BLE001 - the root of a task
            _log.exception("cannot evaluate problems", source=self._name)
            self._problems = [self._failure("an internal error occurred")]
        now_s = self._clock.monotonic_s()
        pause_s = min(_PAUSE_FACTOR * (now_s - self._started_s), _PAUSE_S_MAX)
        self._due_s = now_s + max(self._interval_s, pause_s)

    def _failure(self, cause: str) -> Problem:
        return Problem(
            kind="Check",
            resource="problems",
            name=self._name,
            severity="warning",
            reason=CHECK_FAILED,
            message=f"the problems of this area are unknown: {cause}",
            next_step="fix the other problems first; the server's log has the details",
        )
