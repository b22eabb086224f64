"""Exponential backoff with jitter.

The delay before attempt n is drawn from `(1 - jitter) * d .. d`, where `d` is `initial * factor **
n`, capped. So clients that lost the same server do not all retry at once.
"""

from __future__ import annotations

import math
import random  # noqa: TID251 - the one place that draws it
from typing import TYPE_CHECKING

import msgspec

from decube.kit.clock import SystemClock
from decube.kit.errors import require

if TYPE_CHECKING:
    from decube.kit.clock import Clock

_SYSTEM_CLOCK = SystemClock()


class BackoffPolicy(msgspec.Struct, frozen=True, kw_only=True):
    """The range of the delays, in seconds. `jitter` is the random share of a delay."""

    initial_s: float = 0.1
    max_s: float = 5.0
    factor: float = 2.0
    jitter: float = 0.5

    def __post_init__(self) -> None:
        """Reject delays that are zero, shrink or overflow."""
        require(
            0 < self.initial_s <= self.max_s,
            "the first delay must be above 0 and not above the last",
        )
        require(self.factor >= 1, "the factor must be at least 1")
        require(0 <= self.jitter <= 1, "jitter must be a share of the delay, 0 to 1")

    def ceiling_s(self, failures: int) -> float:
        """Return the longest delay after some earlier failures, for a caller that stores them."""
        try:
            return min(self.initial_s * math.pow(self.factor, failures), self.max_s)
        except OverflowError:
            return self.max_s


class Backoff:
    """The retry delays of one operation in one task. `seed` makes them repeatable."""

    def __init__(
        self,
        policy: BackoffPolicy | None = None,
        *,
        clock: Clock = _SYSTEM_CLOCK,
        seed: int | None = None,
    ) -> None:
        self._policy = policy or BackoffPolicy()
        self._clock = clock
        # A generator takes 2.5 KB, so only repeatable delays have their own.
        source = random if seed is None else random.Random(seed)  # noqa: S311 - guards no secret
        self._draw = source.random
        self.failures = 0

    def next_delay_s(self) -> float:
        """Count a failure and return the delay after it."""
        ceiling_s = self._policy.ceiling_s(self.failures)
        self.failures += 1
        return ceiling_s * (1 - self._policy.jitter * self._draw())

    async def pause(self) -> None:
        """Count a failure and sleep for the next delay."""
        await self._clock.sleep(self.next_delay_s())

    def reset(self) -> None:
        """Start from the first delay again."""
        self.failures = 0
