"""Checks PodDisruptionBudgets, and the drains that they hold up."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef, Finding
from decube.apiserver.diagnosis.mistakes.templates import mistake
from decube.apiserver.diagnosis.pods import diagnose_first_failing_pod
from decube.kube import kinds
from decube.kube.conditions import find_condition
from decube.kube.label_selectors import format_label_selector
from decube.kube.metadata import controller_of, name_of
from decube.kube.pods import has_no_containers, is_active, is_ready
from decube.registry.eviction import can_evict_unhealthy_pod, can_ignore_pdb

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.apiserver.diagnosis.mistakes.templates import Template
    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api


def check_drain(
    view: UserScopedLister, subject: DiagnosedObjectRef, node: api.Node
) -> Iterator[Finding]:
    """Yield a finding for the first pod of a cordoned node that cannot be evicted."""
    if not node.get("spec", {}).get("unschedulable"):
        return
    for pod in view.list_pods_on_node(subject.name):
        owner = controller_of(pod)
        stays = owner is not None and owner["kind"] in (kinds.DAEMON_SETS.kind, kinds.NODES.kind)
        if stays or can_ignore_pdb(pod) or has_no_containers(pod):
            continue
        budgets = _budgets_of(view, pod)
        cause = _find_overlap(budgets)
        if len(budgets) == 1 and not can_evict_unhealthy_pod(pod, budgets[0]):
            cause = _find_exhaustion(view, budgets[0])
        if cause:
            held = mistake(
                DiagnosedObjectRef.from_object(kinds.PODS, pod), "cannot be evicted", cause
            )
            step = f"end the drain with `decube drain {subject.name} --undo`"
            message = "is cordoned, but cannot be drained"
            yield Finding(subject, "DrainBlocked", message, step, "warning", cause=held)
            return


def check_budget(
    view: UserScopedLister, subject: DiagnosedObjectRef, budget: api.PodDisruptionBudget
) -> Iterator[Finding]:
    """Yield a finding if a budget selects no pod, overlaps another, or allows no eviction."""
    selector = budget["spec"].get("selector")
    if selector is None or (selector and not view.may_have_pods(subject.namespace, selector)):
        detail = f"no pod has the labels {format_label_selector(selector)}"
        message = f"protects nothing: {detail if selector else 'it has no selector'}"
        step = f"compare it with `decube get pods -n {subject.namespace} --show-labels`"
        is_managed = controller_of(budget) is not None  # Its operator may label pods later.
        yield Finding(subject, "NoMatchingPods", message, step, "warning", is_suspicion=is_managed)
    elif pod := view.first_pod_matching(subject.namespace, selector):
        others = [item for item in _budgets_of(view, pod) if name_of(item) != subject.name]
        if finding := _find_overlap([budget, *others]):
            yield finding
        elif finding := _find_exhaustion(view, budget):
            # During a rollout, a budget without room only does its work.
            yield replace(finding, is_suspicion=not finding.cause and not _never_allows(budget))


def check_budgets_of_pod(view: UserScopedLister, template: Template) -> Iterator[Finding]:
    """Yield a suspicion if no drain could ever evict a pod. Its owner may want that."""
    budgets = _budgets_of(view, template.pod)
    cause = _find_overlap(budgets)
    if len(budgets) == 1 and _never_allows(budgets[0]):
        cause = _find_exhaustion(view, budgets[0])
    if cause:
        yield replace(mistake(template.subject, "would hold up a drain", cause), is_suspicion=True)


def _budgets_of(view: UserScopedLister, pod: api.Pod) -> list[api.PodDisruptionBudget]:
    return view.list_selecting(kinds.POD_DISRUPTION_BUDGETS, "selector", pod)


def _never_allows(budget: api.PodDisruptionBudget) -> bool:
    status = budget.get("status", {})
    return 0 < status.get("expectedPods", 0) <= status.get("desiredHealthy", 0)


def _find_overlap(budgets: list[api.PodDisruptionBudget]) -> Finding | None:
    if not budgets[1:]:
        return None
    return Finding(
        DiagnosedObjectRef.from_object(kinds.POD_DISRUPTION_BUDGETS, budgets[0]),
        "OverlappingBudgets",
        f"selects the same pods as {name_of(budgets[1])}, and such pods cannot be evicted",
        "delete one of the budgets, or narrow their selectors",
        "warning",
    )


def _find_exhaustion(view: UserScopedLister, budget: api.PodDisruptionBudget) -> Finding | None:
    status = budget.get("status", {})
    if status.get("disruptionsAllowed") or not status.get("observedGeneration"):
        return None
    subject = DiagnosedObjectRef.from_object(kinds.POD_DISRUPTION_BUDGETS, budget)
    condition = find_condition(status.get("conditions"), "DisruptionAllowed")
    healthy, desired = status.get("currentHealthy", 0), status.get("desiredHealthy", 0)
    detail = f"it needs {desired} ready, and has {healthy}"
    step = "relax it, or add a replica"
    if condition.get("reason") == "SyncFailed":
        detail, step = condition.get("message", ""), "use a number as `minAvailable`"
    finding = Finding(
        subject, "NoDisruptionAllowed", f"allows no eviction: {detail}", step, "warning"
    )
    if _never_allows(budget):
        return finding
    selected = view.pods_matching(subject.namespace, budget["spec"].get("selector") or {})
    unready = (pod for pod in selected if is_active(pod) and not is_ready(pod))
    return finding.with_cause(lambda: diagnose_first_failing_pod(view, unready))
