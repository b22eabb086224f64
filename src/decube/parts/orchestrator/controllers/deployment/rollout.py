"""How many pods each ReplicaSet of a Deployment gets.

An update replaces old pods by new ones, in steps: there are never more than the wanted number and
`maxSurge`, and never more than `maxUnavailable` of the wanted number missing. With the strategy
Recreate all old pods end before the first new one starts.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.parts.orchestrator.controllers.deployment.replica_sets import (
    DESIRED,
    MAX,
    Member,
    number_of,
    surge_max,
    unavailable_max,
)
from decube.parts.orchestrator.controllers.portions import rounded

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object


def is_resized(deployment: Object, members: list[Member]) -> bool:
    """Return whether the Deployment had another size when its pods were distributed."""
    wanted = deployment["spec"]["replicas"]
    return any(
        number_of(member.annotations[DESIRED]) != wanted
        for member in members
        if member.size and DESIRED in member.annotations
    )


def resize(deployment: Object, new: Member | None, others: list[Member]) -> None:
    """Plan a new size without going on with the update."""
    members = [*others, *([new] if new else [])]
    if not members:
        return
    active = [member for member in members if member.size]
    wanted = deployment["spec"]["replicas"]
    if len(active) <= 1:
        latest = new or max(others, key=lambda one: one.age_order)
        (active[0] if active else latest).scale(deployment, wanted)
    elif new is not None and new.size == new.available == wanted == _desired(new):
        for other in others:
            if other.size:
                other.scale(deployment, 0)
    elif deployment["spec"]["strategy"]["type"] == "RollingUpdate":
        _resize_all(deployment, active)


def _desired(member: Member) -> int:
    return number_of(member.annotations.get(DESIRED))


def _resize_all(deployment: Object, active: list[Member]) -> None:
    """Distribute the change of the size, in proportion to the size of each."""
    wanted = deployment["spec"]["replicas"]
    size_max = wanted + surge_max(deployment) if wanted else 0
    missing = size_max - sum(member.size for member in active)
    active = sorted(active, key=lambda one: one.age_order, reverse=missing > 0)
    active.sort(key=lambda one: one.size, reverse=True)
    left = missing
    planned = {}
    for member in active:
        share = _share(deployment, member, size_max) if missing else 0
        share = min(share, left) if missing > 0 else max(share, left)
        planned[member] = member.size + share
        left -= share
    planned[active[0]] = max(0, planned[active[0]] + left)
    for member, size in planned.items():
        member.scale(deployment, size)


def _share(deployment: Object, member: Member, size_max: int) -> int:
    """Return how much a member grows if all grow by the same factor."""
    if not size_max:
        return -member.size
    before = number_of(member.annotations.get(MAX))
    before = before or deployment.get("status", {}).get("replicas", 0)
    return rounded(member.size * size_max / before) - member.size if before else 0


def roll(deployment: Object, new: Member, others: list[Member]) -> None:
    """Plan the next step of a rolling update: start new pods, or else stop old ones."""
    wanted = deployment["spec"]["replicas"]
    total = new.size + sum(other.size for other in others)
    size = new.size
    if size > wanted:
        size = wanted
    elif size < wanted:
        size += max(0, min(wanted + surge_max(deployment) - total, wanted - size))
    if size != new.size:
        new.scale(deployment, size)
        return
    needed = wanted - unavailable_max(deployment)
    surplus = total - needed - (new.size - new.available)
    active = sorted((other for other in others if other.size), key=lambda one: one.age_order)
    if surplus <= 0 or not active:
        return
    for other in active:
        # Pods that do not work can go at once.
        removed = min(surplus, max(0, other.size - other.available))
        if removed:
            other.scale(deployment, other.size - removed)
            surplus -= removed
    # The status of one that was just made smaller may still have the pods that end.
    surplus = min(surplus, new.available + sum(other.available for other in active) - needed)
    for other in active:
        removed = min(other.replicas, max(0, surplus))
        if removed:
            other.scale(deployment, other.replicas - removed)
            surplus -= removed


def stop(deployment: Object, others: list[Member]) -> bool:
    """Plan the end of all old pods, and return whether all have ended."""
    for other in others:
        if other.size:
            other.scale(deployment, 0)
    return not any(
        other.size or other.count("replicas") or other.count("terminatingReplicas")
        for other in others
    )
