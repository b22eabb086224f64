"""How fast a workload may change: what was recommended and done before limits the next size."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping

_DOWN_S: Final = 300
"""The stabilization window for fewer pods if there is no other."""
_KEPT_S: Final = 3600
"""The longest window that is allowed."""
_MORE_MIN: Final = 4
_IN_RANGE: Final = ("DesiredWithinRange", "the desired count is within the acceptable range")
_FASTER: Final = "the desired replica count is increasing faster than the maximum scale rate"
_SLOWER: Final = "the desired replica count is decreasing faster than the maximum scale rate"
_TOO_MANY: Final = "the desired replica count is more than the maximum replica count"
_TOO_FEW: Final = "the desired replica count is less than the minimum replica count"
_LOWEST: Final = (
    "recent recommendations were lower than current one, applying the lowest recent recommendation"
)
_HIGHEST: Final = (
    "recent recommendations were higher than current one, applying the highest recent "
    "recommendation"
)
Reason = tuple[str, str]
"""The reason and message of a condition."""


class History:
    """The recommended sizes, and the changes, of one autoscaler. Times are monotonic."""

    def __init__(self) -> None:
        self._sizes: list[tuple[float, int]] = []
        self._changes: list[tuple[float, int]] = []

    def recommend(self, now_s: float, size: int) -> None:
        """Note a recommendation."""
        kept = [one for one in self._sizes if now_s - one[0] <= _KEPT_S]
        self._sizes = [*kept, (now_s, size)]

    def resize(self, now_s: float, change: int) -> None:
        """Note that pods were added, or removed if the number is negative."""
        kept = [one for one in self._changes if now_s - one[0] <= _KEPT_S]
        self._changes = [*kept, (now_s, change)]

    @property
    def is_empty(self) -> bool:
        """Whether nothing was recommended yet."""
        return not self._sizes

    def sizes(self, now_s: float, window_s: int) -> list[int]:
        """Return the recommendations of the last seconds."""
        return [size for time_s, size in self._sizes if now_s - time_s < window_s]

    def added(self, now_s: float, period_s: int) -> int:
        """Return how many pods there are more than some seconds ago."""
        return sum(change for time_s, change in self._changes if now_s - time_s < period_s)


class Limited(NamedTuple):
    """The next size, and why it is another one than that which the load needs."""

    size: int
    is_stabilized: bool
    stabilization: Reason
    is_limited: bool
    limit: Reason


def limited(
    spec: Mapping[str, Any], current: int, wanted: int, history: History, now_s: float
) -> Limited:
    """Return the next size of a workload. Changes nothing."""
    behavior, least, most = spec.get("behavior"), spec.get("minReplicas", 1), spec["maxReplicas"]
    if behavior is None:
        stable = max([wanted, *history.sizes(now_s, _DOWN_S)])
        rate = max(2 * current, _MORE_MIN)
        size, limit = _between(stable, least, most, rate)
    else:
        up, down = behavior["scaleUp"], behavior["scaleDown"]
        lowest = min([wanted, *history.sizes(now_s, up.get("stabilizationWindowSeconds", 0))])
        window_s = down.get("stabilizationWindowSeconds", _DOWN_S)
        highest = max([wanted, *history.sizes(now_s, window_s)])
        stable = min(max(current, lowest), highest)
        size, limit = stable, _IN_RANGE
        if stable > current:
            rate = max(current, _allowed(up, current, history, now_s, is_up=True))
            size, limit = _between(stable, 0, most, rate)
        elif stable < current:
            rate = min(current, _allowed(down, current, history, now_s, is_up=False))
            if stable < max(least, rate):
                size = max(least, rate)
                is_slower = rate > least
                limit = ("ScaleDownLimit", _SLOWER) if is_slower else ("TooFewReplicas", _TOO_FEW)
    is_up = wanted >= current and behavior is not None
    reason = ("ScaleUpStabilized", _LOWEST) if is_up else ("ScaleDownStabilized", _HIGHEST)
    if stable == wanted:
        reason = ("ReadyForNewScale", "recommended size matches current size")
    return Limited(size, stable != wanted, reason, size != stable, limit)


def _between(size: int, least: int, most: int, rate: int) -> tuple[int, Reason]:
    """Return a size within the range, and at most the one that the rate allows."""
    if size < least:
        return least, ("TooFewReplicas", _TOO_FEW)
    if size > min(most, rate):
        reason = ("ScaleUpLimit", _FASTER) if most > rate else ("TooManyReplicas", _TOO_MANY)
        return min(most, rate), reason
    return size, _IN_RANGE


def _allowed(
    rules: Mapping[str, Any], current: int, history: History, now_s: float, *, is_up: bool
) -> int:
    """Return the size that the policies allow now."""
    selection = rules.get("selectPolicy", "Max")
    if selection == "Disabled":
        return current
    sizes: list[int] = []
    for policy in rules["policies"]:
        start = current - history.added(now_s, policy["periodSeconds"])
        change = policy["value"] if is_up else -policy["value"]
        if policy["type"] == "Pods":
            sizes.append(start + change)
        else:
            size = start * (100 + change) / 100
            sizes.append(math.ceil(size) if is_up else int(size))
    return max(sizes) if is_up is (selection == "Max") else min(sizes)
