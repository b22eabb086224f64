"""Computes the desired replica count, the conditions and the warnings of one autoscaler."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from decube.controllers.autoscaler.behavior import (
    ConditionReasonAndMessage,
    ScalingHistory,
    normalize_desired_replicas,
)
from decube.controllers.autoscaler.metric_evaluation import (
    ScaleTargetState,
    describe_metric_source,
    evaluate_metric,
)
from decube.controllers.autoscaler.replica_calculator import MetricError
from decube.controllers.runtime.plan import EventToRecord, warning_event
from decube.kube.conditions import is_condition_true, with_condition
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime

    from decube.controllers.autoscaler.metrics_client import MetricReading
    from decube.kube.api import (
        HorizontalPodAutoscaler,
        HorizontalPodAutoscalerCondition,
        MetricSpec,
        MetricStatus,
        Pod,
    )


class ScaleTargetWithMetrics(NamedTuple):
    """The `spec.replicas`, `status.replicas`, pods and metric values of an HPA's target workload.

    `readings` has the value of each of the HPA's metrics. `selector_error` is set if the workload's
    pod selector is empty or also selects the pods of another HPA.
    """

    replicas: int
    status_replicas: int
    pods: list[Pod]
    readings: Sequence[MetricReading]
    selector_error: ConditionReasonAndMessage | None = None


class ScalingDecision:
    """The result of one evaluation of an autoscaler: its new `status`, and `events`.

    `new_replicas` is None if the target keeps its size. `recommendation` is the count that the
    metrics ask for, before stabilization and rate limits. `now_s` is on the monotonic clock.
    """

    def __init__(self, autoscaler: HorizontalPodAutoscaler, now: datetime, now_s: float) -> None:
        self.status = autoscaler.get("status", {}).copy()
        self.status.setdefault("desiredReplicas", 0)
        if "generation" in autoscaler["metadata"]:
            self.status["observedGeneration"] = autoscaler["metadata"]["generation"]
        self.new_replicas: int | None = None
        self.recommendation: int | None = None
        self.rescale_reason = ""
        self.events: list[EventToRecord] = []
        self.now_s = now_s
        self._spec, self._now = autoscaler["spec"], now

    def set_condition(self, condition_type: str, status: str, reason: str, message: str) -> None:
        """Add or replace a condition in the HPA's new status."""
        condition: HorizontalPodAutoscalerCondition = {
            "type": condition_type,
            "status": status,
            "lastTransitionTime": rfc3339(self._now),
            "reason": reason,
            "message": message,
        }
        self.status["conditions"] = with_condition(self.status.get("conditions"), condition)

    def set_scaled_to_zero_condition(self, *, is_zero: bool) -> None:
        """Set the `ScaledToZero` condition: whether the HPA, not a user, scaled to 0 replicas."""
        if is_zero:
            message = "the HPA controller scaled the workload to zero"
            self.set_condition("ScaledToZero", "True", "ScaledToZero", message)
        else:
            message = "the HPA controller did not scale the workload to zero"
            self.set_condition("ScaledToZero", "False", "NotScaledToZero", message)

    def should_scale_by_metrics(self, replicas: int) -> bool:
        """Return whether the HPA's metrics decide the replica count, rather than its bounds.

        True if `replicas` is between `minReplicas` and `maxReplicas`, or the HPA itself scaled to
        0.
        """
        if replicas == 0:
            return is_condition_true(self.status.get("conditions"), "ScaledToZero")
        return self._spec.get("minReplicas", 1) <= replicas <= self._spec["maxReplicas"]

    def decide_desired_replicas(
        self, target: ScaleTargetWithMetrics, history: ScalingHistory
    ) -> None:
        """Compute the desired replica count from `minReplicas`, `maxReplicas` and the metrics."""
        message = "the HPA controller was able to get the target's current scale"
        self.set_condition("AbleToScale", "True", "SucceededGetScale", message)
        self.status["currentReplicas"] = target.replicas
        self.status.pop("currentMetrics", None)
        min_replicas, max_replicas = self._spec.get("minReplicas", 1), self._spec["maxReplicas"]
        if target.replicas == 0 and not self.should_scale_by_metrics(0):
            message = "scaling is disabled since the replica count of the target is zero"
            self.set_condition("ScalingActive", "False", "ScalingDisabled", message)
            self.status["desiredReplicas"] = 0
        elif target.replicas > max_replicas:
            self._set_desired_replicas(
                max_replicas, "Current number of replicas above Spec.MaxReplicas"
            )
        elif target.replicas < min_replicas:
            self._set_desired_replicas(
                min_replicas, "Current number of replicas below Spec.MinReplicas"
            )
        elif (error := target.selector_error) is not None:
            self.set_condition("ScalingActive", "False", *error)
            self.events.append(warning_event("FailedComputeMetricsReplicas", error.message))
        elif (proposal := self._compute_replicas_for_metrics(target)) is not None:
            self._apply_scaling_behavior(target.replicas, *proposal, history)

    def _set_desired_replicas(self, replicas: int, reason: str) -> None:
        self.new_replicas = self.status["desiredReplicas"] = replicas
        self.rescale_reason = reason

    def _compute_replicas_for_metrics(
        self, target: ScaleTargetWithMetrics
    ) -> tuple[int, str] | None:
        """Return the highest replica count that a metric asks for, and the name of that metric.

        Returns None if a metric is unavailable and the others would scale down. Like
        `computeReplicasForMetrics`.
        """
        metrics = self._spec.get("metrics", [])
        proposals: list[tuple[int, str]] = []
        failures: list[tuple[MetricSpec, MetricError]] = []
        statuses: list[MetricStatus] = []
        behavior = self._spec.get("behavior") or {}
        workload = ScaleTargetState(target.replicas, target.status_replicas, target.pods)
        for metric, reading in zip(metrics, target.readings, strict=True):
            try:
                result = evaluate_metric(metric, reading, behavior, workload, self._now)
            except MetricError as error:
                statuses.append({"type": ""})
                failures.append((metric, error))
                self.events.append(warning_event(_metric_failure_reason(metric), f"{error}"))
            else:
                proposals.append((result.replicas, result.description))
                statuses.append(result.status)
        self.status["currentMetrics"] = statuses
        highest = max(proposals, key=lambda proposal: proposal[0], default=(0, ""))
        if not failures or (proposals and highest[0] >= target.replicas):
            return highest
        failed_metric, cause = failures[0]
        message = f"the HPA was unable to compute the replica count: {cause}"
        self.set_condition("ScalingActive", "False", _metric_failure_reason(failed_metric), message)
        message = (
            f"invalid metrics ({len(failures)} invalid out of {len(metrics)}), first error is: "
            f"failed to get {describe_metric_source(failed_metric)} metric value: {cause}"
        )
        self.events.append(warning_event("FailedComputeMetricsReplicas", message))
        return None

    def _apply_scaling_behavior(
        self, current: int, recommendation: int, metric_name: str, history: ScalingHistory
    ) -> None:
        message = f"the HPA was able to successfully calculate a replica count from {metric_name}"
        self.set_condition("ScalingActive", "True", "ValidMetricFound", message)
        self.recommendation = recommendation
        result = normalize_desired_replicas(
            self._spec, current, recommendation, history, self.now_s
        )
        self.set_condition("AbleToScale", "True", *result.stabilization)
        self.set_condition(
            "ScalingLimited", "True" if result.is_limited else "False", *result.limit
        )
        self.status["desiredReplicas"] = result.replicas
        if result.replicas != current:
            is_above = recommendation > current
            reason = f"{metric_name} above target" if is_above else "All metrics below target"
            self._set_desired_replicas(result.replicas, reason)


def _metric_failure_reason(metric: MetricSpec) -> str:
    return f"FailedGet{metric['type']}Metric"
