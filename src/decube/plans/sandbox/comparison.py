"""The difference between the fork with the changes and the fork without them."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

import msgspec

from decube.plans.sandbox.outcome import Capacity
from decube.plans.sandbox.workloads import compare_workload
from decube.plans.types import Entry, ResourceCapacity

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.plans.sandbox.outcome import Outcome

_OUTAGES: Final = ("Outage", "EndpointsLost")


def new_entries(changed: Outcome, baseline: Outcome) -> list[Entry]:
    """Return what only the changes cause."""
    workloads = {workload.subject: workload for workload in baseline.workloads}
    compared = (compare_workload(new, workloads.get(new.subject)) for new in changed.workloads)
    entries = [*filter(None, compared), *_service_entries(changed, baseline)]
    known = {(entry.subject, entry.reason) for entry in (*baseline.states, *baseline.problems)}
    # A budget that never allows an eviction is a problem, which says more than its state.
    stated = known | {(entry.subject, entry.reason) for entry in changed.problems}
    entries += (entry for entry in changed.states if (entry.subject, entry.reason) not in stated)
    explained = {entry.subject for entry in entries if entry.severity == "harm"}
    # What was only a suspicion is news once it is a problem.
    known = {(entry.subject, entry.reason) for entry in baseline.problems}
    known |= {(item.subject, item.reason) for item in baseline.states if item.category != "problem"}
    return entries + [
        problem
        for problem in changed.problems
        if (problem.subject, problem.reason) not in known and problem.subject not in explained
    ]


def namespaces_with_competition(entries: list[Entry]) -> list[str]:
    """Return where several workloads need room, and one goes short: timing decides which.

    Only workloads of one namespace count together, because its readers may not see the others.
    """
    seeking: Counter[str] = Counter()
    short = set()
    for entry in entries:
        pods, namespace = entry.availability, entry.subject.namespace
        if entry.category == "workload" and pods is not None:
            is_short = "pending" in entry.pod_counts or pods.after < (pods.desired or 0)
            seeking[namespace] += is_short or bool(entry.pod_counts.keys() - {"stop", "lost"})
            if is_short:
                short.add(namespace)
    return sorted(namespace for namespace in short if seeking[namespace] > 1)


def existing_problems(changed: Outcome, baseline: Outcome) -> list[Entry]:
    """Return the problems that both forks have."""
    remaining = {(entry.subject, entry.reason) for entry in changed.problems}
    return [entry for entry in baseline.problems if (entry.subject, entry.reason) in remaining]


def entries_of_loss(lost: Outcome, baseline: Outcome) -> list[Entry]:
    """Return what the loss of a machine does. An application survives it unless it goes down."""
    return [
        entry if entry.reason in _OUTAGES else msgspec.structs.replace(entry, severity="warning")
        for entry in new_entries(lost, baseline)
        if entry.severity != "info" and entry.category != "budget"
    ]


def compare_capacity(changed: Outcome, baseline: Outcome) -> list[ResourceCapacity]:
    """Return what is left of each resource, with the changes and without."""
    # The only node with a device plugin's resource can come or go.
    pairs = (
        (name, baseline.capacity.get(name, Capacity()), changed.capacity.get(name, Capacity()))
        for name in changed.capacity | baseline.capacity
    )
    return [
        ResourceCapacity(
            resource=name,
            allocatable_before=before.allocatable,
            allocatable_after=after.allocatable,
            free_before=before.free,
            free_after=after.free,
            largest_free_after=after.largest_free,
        )
        for name, before, after in pairs
    ]


def _service_entries(changed: Outcome, baseline: Outcome) -> Iterator[Entry]:
    served = {service for service, endpoints in baseline.services if endpoints.least}
    for service, endpoints in changed.services:
        if service in served and not endpoints.least:
            yield Entry(
                subject=service,
                category="service",
                severity="harm",
                reason="EndpointsLost",
                message="loses all endpoints" + " for a while" * bool(endpoints.after),
                availability=endpoints,
            )
