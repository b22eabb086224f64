"""The factor for the number of tries in random tests: 1, and more in `make test-slow`."""

from __future__ import annotations

import os

EFFORT = int(os.environ.get("TEST_EFFORT", "1"))
SLOW_EFFORT = 20
"""The value of `TEST_EFFORT` in `make test-slow`."""


def tries(*, quick: int, slow: int) -> int:
    """Return `quick` in the gate, `slow` in `make test-slow`, and in proportion otherwise."""
    return quick if EFFORT == 1 else max(quick, slow * EFFORT // SLOW_EFFORT)
