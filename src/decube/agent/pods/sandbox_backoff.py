"""Delays the next sandbox of a pod whose sandboxes fail to start, or die soon afterwards."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from decube.kit.backoff import Backoff, BackoffPolicy

if TYPE_CHECKING:
    from decube.kit.clock import Clock

_DELAYS: Final = BackoffPolicy(initial_s=1.0, max_s=30.0, jitter=0.1)
_RESET_AFTER_S: Final = 60.0


class SandboxBackoff:
    """The backoff (1 to 30 s) between attempts to start a pod's sandbox.

    It resets after a minute without an attempt.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._backoff = Backoff(_DELAYS)
        self._attempted_s = -math.inf
        self._delay_s = 0.0

    @property
    def remaining_s(self) -> float:
        """The time until the next attempt is allowed."""
        return max(0.0, self._attempted_s + self._delay_s - self._clock.monotonic_s())

    def record_attempt(self) -> None:
        """Count an attempt to start a sandbox, which begins now."""
        now_s = self._clock.monotonic_s()
        if now_s - self._attempted_s >= _RESET_AFTER_S:
            self._backoff.reset()
        self._attempted_s, self._delay_s = now_s, self._backoff.next_delay_s()

    def reset(self) -> None:
        """Forget all attempts."""
        self._attempted_s = -math.inf
