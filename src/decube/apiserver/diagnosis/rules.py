"""Maps each kind to its diagnosis function (rule). Diagnoses deletions, CRs, HPAs and PDBs."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from decube.apiserver.diagnosis import (
    addons,
    certificates,
    cluster,
    pods,
    services,
    volume_snapshots,
    workloads,
)
from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.apiserver.diagnosis.view import STARTUP_S
from decube.apiserver.diagnosis.volume_limits import diagnose_limit
from decube.kube import kinds
from decube.kube.charts.specs import CHARTS_GROUP
from decube.kube.conditions import find_condition
from decube.kube.metadata import annotations_of, is_terminating
from decube.kube.volume_snapshots import GROUP as SNAPSHOT_GROUP
from decube.kube.workloads import job_finished_condition
from decube.registry.upgrade_marks import MARK_HEIRS, PROBLEM_REASONS, remedy_for_mark

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object

_FAILING_CONDITIONS: Final = (
    ("Ready", "False"),
    ("Available", "False"),
    ("Healthy", "False"),
    ("Synced", "False"),
    ("Degraded", "True"),
    ("Failed", "True"),
    ("Stalled", "True"),
)
"""The conventions of operators for their custom resources."""
_LASTING_KINDS: Final[tuple[ResourceKind, ...]] = (
    kinds.DEPLOYMENTS,
    kinds.STATEFUL_SETS,
    kinds.DAEMON_SETS,
    kinds.PERSISTENT_VOLUME_CLAIMS,
)


def diagnose(view: UserScopedLister, kind: ResourceKind, obj: Object) -> Finding | None:
    """Return what is wrong with an object, None if nothing is. Raises `ReadForbidden`."""
    if kind.group == SNAPSHOT_GROUP:
        subject = DiagnosedObjectRef.from_object(kind, obj)
        if finding := volume_snapshots.diagnose_snapshot_object(view, subject, obj):
            return finding
    is_failing_chart = kind.group == CHARTS_GROUP and any(_failing_conditions(obj))
    if is_terminating(obj) and not is_failing_chart:
        return _diagnose_stuck_deletion(view, DiagnosedObjectRef.from_object(kind, obj), obj)
    if kind.custom is not None:
        return _diagnose_custom_resource(view, DiagnosedObjectRef.from_object(kind, obj), obj)
    rule = RULES.get(kind)
    return rule(view, obj) if rule else None


def diagnose_upgrade_marks(kind: ResourceKind, obj: Object) -> Iterator[Finding]:
    """Yield what an upgrade has left to the user. Such an object works, so it causes nothing."""
    subject, annotations = DiagnosedObjectRef.from_object(kind, obj), annotations_of(obj)
    if kind.kind in MARK_HEIRS or (
        kind is kinds.JOBS and job_finished_condition(cast("api.Job", obj))
    ):
        return
    for mark, reason in PROBLEM_REASONS.items():
        if mark in annotations:
            step = remedy_for_mark(mark, str(subject))
            yield Finding(subject, reason, annotations[mark], step, "warning")


def has_rule(view: UserScopedLister, kind: ResourceKind, obj: Object) -> bool:
    """Return whether `diagnose` can tell that an object is healthy."""
    if kind.custom is None:
        return kind in RULES
    if kind.group == SNAPSHOT_GROUP:
        return True
    known = {name for name, _ in _FAILING_CONDITIONS}
    if any(
        isinstance(item.get("type"), str) and item["type"] in known for item in _conditions(obj)
    ):
        return True
    namespace = obj["metadata"].get("namespace", "")
    readable = (
        child for child in (*_LASTING_KINDS, kinds.PODS) if view.may_read(child, namespace, "")
    )
    return any(next(view.list_owned_objects(child, obj), None) for child in readable)


def describe_inactivity(kind: ResourceKind, obj: Object) -> str:
    """Return why an object without a problem does nothing, or ""."""
    if is_terminating(obj):
        detail, _ = _deletion_blocker(DiagnosedObjectRef.from_object(kind, obj), obj)
        return f"is terminating{detail and ': '}{detail}"
    status = obj["status"] if kind is kinds.DAEMON_SETS else {}
    if status.get("observedGeneration") and not status.get("desiredNumberScheduled"):
        return (
            "matches no node: compare its nodeSelector, affinity and tolerations with "
            "`decube describe nodes`"
        )
    return ""


def _diagnose_stuck_deletion(
    view: UserScopedLister, subject: DiagnosedObjectRef, obj: Object
) -> Finding | None:
    since = obj["metadata"]["deletionTimestamp"]  # It includes the grace period.
    detail, step = _deletion_blocker(subject, obj)
    is_on_node = subject.kind is kinds.PODS and not obj["metadata"].get("finalizers")
    if is_on_node and (error := view.last_warning_event_message(obj, "FailedReleaseDevices")):
        step = "start or repair its DRA driver; see `decube manual devices#when-something-fails`"
        message = f"is stuck in deletion: {error}"
        return Finding(subject, "DevicesNotReleased", message, step, "warning", since)
    if is_on_node and (error := view.last_warning_event_message(obj, "FailedKeepFiles")):
        step = "remove the cause; the node keeps the files, and tries again"
        return Finding(subject, "FilesNotKept", f"is stuck in deletion: {error}", step, since=since)
    if not step or view.seconds_since(since) < STARTUP_S:
        return None
    message = f"is stuck in deletion: {detail}"
    suspect = f"Node {obj['spec'].get('nodeName')}" if is_on_node else ""
    return Finding(subject, "Terminating", message, step, "warning", since, suspect=suspect)


def _deletion_blocker(subject: DiagnosedObjectRef, obj: Object) -> tuple[str, str]:
    """Return what a terminating object waits for, and the next step if that lasts."""
    detail = step = ""
    if finalizers := obj["metadata"].get("finalizers"):
        detail = f"it has the finalizers {', '.join(finalizers)}"
        patch = """'{"metadata":{"finalizers":null}}'"""
        step = (
            "repair the controller of the finalizer; if it is gone for good, run "
            f"`kubectl patch {subject} --type merge -p {patch}`"
        )
        if any(name.endswith("-protection") for name in finalizers):
            step = "delete the pods or claims that still use it"
    elif subject.kind is kinds.NAMESPACES:
        conditions = obj["status"].get("conditions", ())
        detail = "; ".join(
            condition["message"] for condition in conditions if condition["status"] == "True"
        )
        step = "run `decube why` for the remaining objects"
    elif subject.kind is kinds.PODS:
        node = obj["spec"].get("nodeName")
        detail, step = f"the node {node} has not stopped it", f"run `decube why node/{node}`"
    return detail, step


def _diagnose_custom_resource(
    view: UserScopedLister, subject: DiagnosedObjectRef, obj: Object
) -> Finding | None:
    failing = next(_failing_conditions(obj), None)

    def failing_dependent() -> Finding | None:
        # Operators keep failed Jobs and pods as history: they count only if a condition fails.
        suspects = (*_LASTING_KINDS, kinds.JOBS, kinds.PODS) if failing else _LASTING_KINDS
        owned = ((kind, child) for kind in suspects for child in view.list_owned_objects(kind, obj))
        found = next(filter(None, (diagnose(view, *dependent) for dependent in owned)), None)
        return (
            found
            if found or failing
            else pods.diagnose_first_failing_pod(view, view.unready_pods_of_owner(obj))
        )

    if failing is None:
        finding = Finding(subject, "DependentFailing", "owns a failing object")
        finding = finding.with_cause(failing_dependent)
        return finding if finding.cause else None
    message = f"has {failing['type']}={failing['status']}: {failing.get('message', 'no message')}"
    reason = str(failing.get("reason") or failing["type"])
    if subject.kind.group == CHARTS_GROUP and failing["type"] == "Ready":
        return Finding(subject, reason, message, "see `decube manual charts#failures`")
    finding = Finding(subject, reason, message, "read the log of its operator")
    finding = finding.with_cause(failing_dependent)
    return finding if finding.cause or not view.is_recently_created(obj) else None


def _failing_conditions(obj: Object) -> Iterator[Object]:
    """Yield a custom resource's conditions that signal a failure."""
    for condition in _conditions(obj):
        if (condition.get("type"), condition.get("status")) in _FAILING_CONDITIONS:
            yield condition


def _conditions(obj: Object) -> Iterator[Object]:
    """Yield a custom resource's conditions. Tolerates any `status`."""
    match obj:
        case {"status": {"conditions": list(conditions)}}:
            yield from (condition for condition in conditions if isinstance(condition, dict))


def _diagnose_hpa(view: UserScopedLister, scaler: api.HorizontalPodAutoscaler) -> Finding | None:
    subject = DiagnosedObjectRef.from_object(kinds.HORIZONTAL_POD_AUTOSCALERS, scaler)
    for condition_type, step in (
        ("AbleToScale", "correct its `scaleTargetRef`"),
        ("ScalingActive", "give the pods requests, and check the source of its metrics"),
    ):
        condition = find_condition(scaler.get("status", {}).get("conditions"), condition_type)
        reason, since = condition.get("reason", ""), condition.get("lastTransitionTime") or ""
        is_failing = condition.get("status") == "False" and reason != "ScalingDisabled"
        if is_failing and not view.is_within_startup_grace_period(since):
            message = f"cannot scale: {condition.get('message')}"
            return Finding(subject, reason, message, step, "warning", since)
    return None


def _diagnose_disruption_budget(
    view: UserScopedLister, budget: api.PodDisruptionBudget
) -> Finding | None:
    """Return a finding if a PDB allows no eviction even when all its pods are healthy."""
    status = budget.get("status", {})
    if not 0 < status.get("expectedPods", 0) <= status.get("desiredHealthy", 0):
        return None
    subject = DiagnosedObjectRef.from_object(kinds.POD_DISRUPTION_BUDGETS, budget)
    message, step = "allows no eviction, so drains cannot finish", "relax it, or add a replica"
    finding = Finding(subject, "NoDisruptionAllowed", message, step, "warning")
    return None if view.is_recently_created(budget) else finding


RULES: Final[Mapping[ResourceKind, Callable[[UserScopedLister, Any], Finding | None]]] = {
    kinds.NODES: cluster.diagnose_node,
    kinds.API_SERVICES: services.diagnose_api_service,
    kinds.DEPLOYMENTS: partial(
        addons.diagnose_workload_and_addon, kinds.DEPLOYMENTS, workloads.diagnose_deployment
    ),
    kinds.STATEFUL_SETS: workloads.diagnose_stateful_set,
    kinds.DAEMON_SETS: partial(
        addons.diagnose_workload_and_addon, kinds.DAEMON_SETS, workloads.diagnose_daemon_set
    ),
    kinds.CRON_JOBS: workloads.diagnose_cron_job,
    kinds.REPLICA_SETS: workloads.diagnose_replica_set,
    kinds.JOBS: workloads.diagnose_job,
    kinds.PODS: pods.diagnose_pod,
    kinds.SERVICES: services.diagnose_service_and_load_balancer,
    services.INGRESSES: certificates.diagnose_ingress_and_certificates,
    kinds.PERSISTENT_VOLUME_CLAIMS: lambda view, claim: (
        cluster.diagnose_pvc(view, claim) or diagnose_limit(claim)
    ),
    kinds.HORIZONTAL_POD_AUTOSCALERS: _diagnose_hpa,
    kinds.POD_DISRUPTION_BUDGETS: _diagnose_disruption_budget,
    **{
        kind: partial(services.diagnose_webhook_configuration, kind)
        for kind in services.WEBHOOK_CONFIGURATIONS
    },
}
