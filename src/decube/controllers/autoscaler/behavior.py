"""Applies `spec.behavior` to a recommended replica count: stabilization windows and rate limits."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from decube.kube.api import HorizontalPodAutoscalerSpec, HPAScalingRules

_DEFAULT_DOWNSCALE_WINDOW_S: Final = 300
_HISTORY_S: Final = 3600
"""The longest `stabilizationWindowSeconds` that validation allows."""
_SCALE_UP_LIMIT_MIN: Final = 4


class ConditionReasonAndMessage(NamedTuple):
    """The `reason` and `message` of a condition."""

    reason: str
    message: str


_WITHIN_RANGE: Final = ConditionReasonAndMessage(
    "DesiredWithinRange", "the desired count is within the acceptable range"
)
_SCALE_UP_LIMIT: Final = ConditionReasonAndMessage(
    "ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate"
)
_SCALE_DOWN_LIMIT: Final = ConditionReasonAndMessage(
    "ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate"
)
_TOO_MANY: Final = ConditionReasonAndMessage(
    "TooManyReplicas", "the desired replica count is more than the maximum replica count"
)
_TOO_FEW: Final = ConditionReasonAndMessage(
    "TooFewReplicas", "the desired replica count is less than the minimum replica count"
)
_NOT_STABILIZED: Final = ConditionReasonAndMessage(
    "ReadyForNewScale", "recommended size matches current size"
)
_SCALE_UP_STABILIZED: Final = ConditionReasonAndMessage(
    "ScaleUpStabilized",
    "recent recommendations were lower than current one, applying the lowest recent recommendation",
)
_SCALE_DOWN_STABILIZED: Final = ConditionReasonAndMessage(
    "ScaleDownStabilized",
    "recent recommendations were higher than current one, applying the highest recent "
    "recommendation",
)


class ScalingHistory:
    """An HPA's recommended replica counts and scale events of the last hour, in monotonic time."""

    def __init__(self) -> None:
        self._recommendations: list[tuple[float, int]] = []
        self._scale_events: list[tuple[float, int]] = []

    @property
    def has_no_recommendations(self) -> bool:
        """Whether no recommended replica count has been recorded for the HPA yet."""
        return not self._recommendations

    def add_recommendation(self, now_s: float, replicas: int) -> None:
        """Record the replica count that an HPA's metrics recommend."""
        self._recommendations = [
            *_history_entries_within_window(self._recommendations, now_s, _HISTORY_S),
            (now_s, replicas),
        ]

    def add_scale_event(self, now_s: float, replica_change: int) -> None:
        """Record that the HPA changed the replica count, by a negative amount for a scale-down."""
        self._scale_events = [
            *_history_entries_within_window(self._scale_events, now_s, _HISTORY_S),
            (now_s, replica_change),
        ]

    def recommendations_in_window(self, now_s: float, window_s: int) -> list[int]:
        """Return the replica counts that were recommended within a stabilization window."""
        return [
            replicas
            for _, replicas in _history_entries_within_window(
                self._recommendations, now_s, window_s
            )
        ]

    def net_replica_change_in_period(self, now_s: float, period_s: int) -> int:
        """Return the net number of replicas added within a policy's `periodSeconds`."""
        return sum(
            change
            for _, change in _history_entries_within_window(self._scale_events, now_s, period_s)
        )


def _history_entries_within_window(
    records: list[tuple[float, int]], now_s: float, window_s: int
) -> list[tuple[float, int]]:
    return [(time_s, value) for time_s, value in records if now_s - time_s < window_s]


class NormalizedDesiredReplicas(NamedTuple):
    """The replica count to scale to, with the reasons for `AbleToScale` and `ScalingLimited`."""

    replicas: int
    stabilization: ConditionReasonAndMessage
    limit: ConditionReasonAndMessage
    is_limited: bool


def normalize_desired_replicas(
    spec: HorizontalPodAutoscalerSpec,
    current: int,
    recommendation: int,
    history: ScalingHistory,
    now_s: float,
) -> NormalizedDesiredReplicas:
    """Apply an HPA's stabilization windows and rate limits to a recommended replica count.

    Like `normalizeDesiredReplicasWithBehaviors`.
    """
    behavior = spec.get("behavior")
    min_replicas, max_replicas = spec.get("minReplicas", 1), spec["maxReplicas"]

    def recent_recommendations(rules: HPAScalingRules, default_window_s: int) -> list[int]:
        window_s = rules.get("stabilizationWindowSeconds", default_window_s)
        return [recommendation, *history.recommendations_in_window(now_s, window_s)]

    if behavior is None:
        stabilized = max(recent_recommendations({}, _DEFAULT_DOWNSCALE_WINDOW_S))
        replicas, limit = _limit_scale_up_replicas(
            stabilized, max_replicas, max(2 * current, _SCALE_UP_LIMIT_MIN)
        )
        if stabilized < min_replicas:
            replicas, limit = min_replicas, _TOO_FEW
    else:
        up, down = behavior["scaleUp"], behavior["scaleDown"]
        lowest, highest = (
            min(recent_recommendations(up, 0)),
            max(recent_recommendations(down, _DEFAULT_DOWNSCALE_WINDOW_S)),
        )
        stabilized = min(max(current, lowest), highest)
        replicas, limit = stabilized, _WITHIN_RANGE
        if stabilized > current:
            rate_limit = max(
                current,
                _scaling_policy_replica_limit(up, current, history, now_s, is_scale_up=True),
            )
            replicas, limit = _limit_scale_up_replicas(stabilized, max_replicas, rate_limit)
        elif stabilized < current:
            rate_limit = min(
                current,
                _scaling_policy_replica_limit(down, current, history, now_s, is_scale_up=False),
            )
            if stabilized < max(min_replicas, rate_limit):
                replicas = max(min_replicas, rate_limit)
                limit = _SCALE_DOWN_LIMIT if rate_limit > min_replicas else _TOO_FEW
    if stabilized == recommendation:
        stabilization = _NOT_STABILIZED
    elif behavior is not None and recommendation >= current:
        stabilization = _SCALE_UP_STABILIZED
    else:
        stabilization = _SCALE_DOWN_STABILIZED
    return NormalizedDesiredReplicas(
        replicas, stabilization, limit, is_limited=replicas != stabilized
    )


def _limit_scale_up_replicas(
    replicas: int, max_replicas: int, rate_limit: int
) -> tuple[int, ConditionReasonAndMessage]:
    """Cap a replica count at `maxReplicas` and at the scale-up rate limit."""
    if replicas <= min(max_replicas, rate_limit):
        return replicas, _WITHIN_RANGE
    return (rate_limit, _SCALE_UP_LIMIT) if max_replicas > rate_limit else (max_replicas, _TOO_MANY)


def _scaling_policy_replica_limit(
    rules: HPAScalingRules,
    current: int,
    history: ScalingHistory,
    now_s: float,
    *,
    is_scale_up: bool,
) -> int:
    """Return the highest or lowest replica count that an HPA's scaling policies allow now."""
    select_policy = rules.get("selectPolicy", "Max")
    if select_policy == "Disabled":
        return current
    limits: list[int] = []
    for policy in rules["policies"]:
        period_start_replicas = current - history.net_replica_change_in_period(
            now_s, policy["periodSeconds"]
        )
        change = policy["value"] if is_scale_up else -policy["value"]
        if policy["type"] == "Pods":
            limits.append(period_start_replicas + change)
        else:
            replicas = period_start_replicas * (100 + change) / 100
            limits.append(math.ceil(replicas) if is_scale_up else int(replicas))
    return max(limits) if is_scale_up is (select_policy == "Max") else min(limits)
