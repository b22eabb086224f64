"""The HPA controller: evaluates each HorizontalPodAutoscaler every 15 s, and when it changes.

Earlier recommendations are kept only in memory. A new leader starts with the current replica count
as its first recommendation, so it does not scale down within the first stabilization window.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, override

from decube.controllers.autoscaler.behavior import ConditionReasonAndMessage, ScalingHistory
from decube.controllers.autoscaler.decision import ScaleTargetWithMetrics, ScalingDecision
from decube.controllers.autoscaler.metrics_client import MetricQueryScope, MetricsClient
from decube.controllers.autoscaler.pods import list_target_pods
from decube.controllers.runtime.controller import ControllerContext, ObjectController
from decube.controllers.runtime.plan import (
    FIELD_MANAGER,
    EventToRecord,
    ReconcilePlan,
    attach_events_to_api_write,
    plan_status_update,
    warning_event,
)
from decube.controllers.runtime.watches import (
    Watch,
    map_object_to_own_key,
    spec_labels_or_owners_changed,
)
from decube.kit.errors import Invalid
from decube.kube.api import CrossVersionObjectReference, HorizontalPodAutoscaler, Pod
from decube.kube.errors import StatusError
from decube.kube.kinds import HORIZONTAL_POD_AUTOSCALERS, PODS, ResourceKind
from decube.kube.metadata import Object, ObjectKey, key_of, labels_of, namespace_of
from decube.model.selector import parse_selector
from decube.model.timestamps import rfc3339
from decube.registry.options import WriteOptions
from decube.registry.scale import to_scale_subresource, with_replicas

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CacheSnapshot
    from decube.model.selector import Selector
    from decube.registry.cache.catalogue import KindCatalogue


class HorizontalPodAutoscalerController(ObjectController[HorizontalPodAutoscaler]):
    """Scales the target workload of an HPA by its metrics, like `reconcileAutoscaler`."""

    name = "horizontal-pod-autoscaler-controller"
    event_source = "horizontal-pod-autoscaler"
    kind = HORIZONTAL_POD_AUTOSCALERS
    watches = (
        Watch(HORIZONTAL_POD_AUTOSCALERS, map_object_to_own_key, spec_labels_or_owners_changed),
    )
    reads = (PODS,)
    resync_period_s = 15.0
    workers = 5

    def __init__(self, metrics: MetricsClient) -> None:
        self._metrics = metrics
        self._histories: dict[ObjectKey, ScalingHistory] = {}
        self._selectors: dict[ObjectKey, Selector] = {}

    @override
    def drop_state_of_deleted_object(self, key: ObjectKey) -> None:
        self._histories.pop(key, None)
        self._selectors.pop(key, None)

    @override
    async def reconcile(
        self,
        autoscaler: HorizontalPodAutoscaler,
        snapshot: CacheSnapshot,
        context: ControllerContext,
    ) -> ReconcilePlan:
        decision = ScalingDecision(autoscaler, snapshot.now, context.clock.monotonic_s())
        await self._autoscale_target(autoscaler, decision, snapshot, context)
        # Not `ReconcilePlan.events`: as upstream, a persistent warning is counted in every period.
        for event in decision.events:
            context.record_event(autoscaler, event)
        if decision.status == autoscaler.get("status"):
            return ReconcilePlan()
        failed = warning_event("FailedUpdateStatus", "{error}")
        return ReconcilePlan(
            [
                attach_events_to_api_write(
                    plan_status_update(autoscaler, decision.status), on_failure=failed
                )
            ]
        )

    async def _autoscale_target(
        self,
        autoscaler: HorizontalPodAutoscaler,
        decision: ScalingDecision,
        snapshot: CacheSnapshot,
        context: ControllerContext,
    ) -> None:
        """Compute an HPA's desired replica count into `decision`, and scale its target to it."""
        key, reference = key_of(autoscaler), autoscaler["spec"]["scaleTargetRef"]
        history = self._histories.setdefault(key, ScalingHistory())
        try:
            kind = _scale_target_kind_or_raise(reference, context.caches.catalogue)
            target = await context.registry.get(kind, namespace_of(autoscaler), reference["name"])
            scale = to_scale_subresource(target, kind.custom)
            selector_text = scale["status"].get("selector", "")
            selector = parse_selector(selector_text, "selector")
        except (StatusError, Invalid) as error:
            message = (
                f"the HPA controller was unable to get the target's current scale: {error.message}"
            )
            decision.set_condition("AbleToScale", "False", "FailedGetScale", message)
            decision.events.append(warning_event("FailedGetScale", error.message))
            return
        replicas = scale["spec"]["replicas"]
        if history.has_no_recommendations:
            history.add_recommendation(decision.now_s, replicas)
        pods = await list_target_pods(snapshot, namespace_of(autoscaler), selector)
        readings, selector_error = [], None
        self._selectors.pop(key, None)  # Only an active autoscaler competes for pods.
        if decision.should_scale_by_metrics(replicas):
            selector_error = self._record_and_validate_pod_selector(key, selector, pods)
            scope = MetricQueryScope(namespace_of(autoscaler), selector_text, pods)
            metrics = autoscaler["spec"].get("metrics", ())
            readings = await asyncio.gather(
                *(self._metrics.read_metric(metric, scope, snapshot.now) for metric in metrics)
            )
        running = scale["status"].get("replicas", 0)
        decision.decide_desired_replicas(
            ScaleTargetWithMetrics(replicas, running, pods, readings, selector_error), history
        )
        if decision.recommendation is not None:
            history.add_recommendation(decision.now_s, decision.recommendation)
        if decision.new_replicas is not None:
            await _write_target_replica_count(context, autoscaler, kind, decision, history)

    def _record_and_validate_pod_selector(
        self, key: ObjectKey, selector: Selector, pods: list[Pod]
    ) -> ConditionReasonAndMessage | None:
        """Remember an HPA's pod selector. Return an error if it is empty or overlaps another HPA's.

        Like `validateAndParseSelector`.
        """
        if selector.is_everything:  # It would overlap all others.
            return ConditionReasonAndMessage(
                "InvalidSelector", "the HPA target's scale is missing a selector"
            )
        self._selectors[key] = selector
        pod_labels = [labels_of(pod) for pod in pods]
        present = {label for labels in pod_labels for label in labels.items()}
        for rival, rival_selector in self._selectors.items():
            # This rules out nearly all rivals without a comparison for each pod.
            may_match = rival[0] == key[0] and present.issuperset(rival_selector.required_labels)
            if may_match and rival != key and any(map(rival_selector.matches, pod_labels)):
                names = " ".join(f"{{{name} {namespace}}}" for namespace, name in (key, rival))
                message = f"pods by selector {selector} are controlled by more than one HPA"
                return ConditionReasonAndMessage("AmbiguousSelector", f"{message} (e.g. [{names}])")
        return None


def _scale_target_kind_or_raise(
    reference: CrossVersionObjectReference, catalogue: KindCatalogue
) -> ResourceKind:
    """Resolve `scaleTargetRef` to a namespaced kind with a `scale`. Raises `StatusError`."""
    group = reference.get("apiVersion", "").rpartition("/")[0]
    kind = catalogue.resolve_group_kind(group, reference["kind"])
    if kind is None:
        message = f'no matches for kind "{reference["kind"]}" in group "{group}"'
        raise StatusError("NotFound", message)
    if "scale" not in kind.subresources or not kind.is_namespaced:
        raise StatusError("NotFound", "the server could not find the requested resource")
    return kind


async def _write_target_replica_count(
    context: ControllerContext,
    autoscaler: HorizontalPodAutoscaler,
    kind: ResourceKind,
    decision: ScalingDecision,
    history: ScalingHistory,
) -> None:
    """Write the new replica count to an HPA's target, unless it was scaled in the meantime."""
    current, desired = decision.status["currentReplicas"], decision.status["desiredReplicas"]

    def mutate(target: Object) -> Object:
        is_unchanged = to_scale_subresource(target, kind.custom)["spec"]["replicas"] == current
        return with_replicas(target, desired, kind.custom) if is_unchanged else target

    key = (namespace_of(autoscaler), autoscaler["spec"]["scaleTargetRef"]["name"])
    summary = f"New size: {desired}; reason: {decision.rescale_reason}"
    options = WriteOptions(manager=FIELD_MANAGER, subresource="scale")
    try:
        await context.registry.update(kind, key, mutate, options)
    except StatusError as error:
        message = f"the HPA controller was unable to update the target scale: {error.message}"
        decision.set_condition("AbleToScale", "False", "FailedUpdateScale", message)
        decision.status["desiredReplicas"] = autoscaler.get("status", {}).get("desiredReplicas", 0)
        decision.events.append(warning_event("FailedRescale", f"{summary}; error: {error.message}"))
        return
    message = f"the HPA controller was able to update the target scale to {desired}"
    decision.set_condition("AbleToScale", "True", "SucceededRescale", message)
    decision.set_scaled_to_zero_condition(is_zero=desired == 0)
    decision.status["lastScaleTime"] = rfc3339(context.clock.now())
    decision.events.append(EventToRecord("SuccessfulRescale", summary))
    history.add_scale_event(context.clock.monotonic_s(), desired - current)
