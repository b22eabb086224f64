"""Counts what the trials have covered, and explains where a plan and its cluster differ."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from tests.support.plan_differential.trials import Trial

UNEXPLAINED: Final = "unexplained"
OUTCOMES: Final = ("new Pending pods", "outage", "deleted volume", "preemption", "no harm")


def outcomes_of(trial: Trial) -> Iterator[str]:
    """Name what has really happened, and what only the plan tells about."""
    real, reasons = trial.real, {entry.reason for entry in trial.report.entries}
    has_pending = bool(Counter(real.pending) - Counter(trial.pending_before))
    facts = (has_pending, real.outages, real.deleted_volumes, trial.preempted)
    yield from (name for name, fact in zip(OUTCOMES, (*facts, not any(facts)), strict=True) if fact)
    if any("for a while" in e.message for e in trial.report.entries if e.category == "service"):
        yield "planned: short outage"
    yield from (f"planned: {name}" for name in reasons & {"DrainBlocked", "QuotaExceeded"})
    yield from {f"change: {type(change).__name__}" for change in trial.case.changes}
    if len(trial.case.changes) > 1:
        yield "change: several"


def explain(trial: Trial) -> str:
    """Return why a cluster may differ from its plan, or `UNEXPLAINED`.

    Only what the manual says that a plan cannot know is accepted, and only with evidence that pods
    were placed otherwise. Nothing explains another deleted volume.
    """
    report = trial.report
    if trial.planned.deleted_volumes != trial.real.deleted_volumes:
        return UNEXPLAINED
    planned = Counter(
        (entry.subject.name, pod.to_node)
        for entry in report.entries
        for pod in entry.pods
        if pod.to_node
    )
    real = Counter(trial.placement) & Counter(trial.bindings)
    victims = {entry.subject.name for entry in report.entries if "preempt" in entry.pod_counts}
    has_quota = any(entry.reason == "QuotaExceeded" for entry in report.entries)
    if "OrderUnknown" in {entry.reason for entry in report.unknowns}:
        if victims != trial.preempted:
            return "workloads competed, as the plan says, and others were preempted"
        if planned != real:
            return "workloads competed, as the plan says, and got other nodes"
        if has_quota:
            return "workloads competed, as the plan says, and others got the quota"
    return UNEXPLAINED


def summarize(trials: Sequence[Trial]) -> str:
    """Return the figures of a run, and each difference."""
    different = [trial for trial in trials if trial.planned != trial.real]
    counts = Counter(name for trial in trials for name in outcomes_of(trial))
    lines = [f"{len(trials) - len(different)} of {len(trials)} plans agree"]
    lines += (f"  {name}: {count}" for name, count in sorted(counts.items()))
    for trial in different:
        lines.append(f"seed {trial.case.seed}: {explain(trial)}")
        lines += (f"  planned: {trial.planned}", f"  real:    {trial.real}")
    return "\n".join(lines)
