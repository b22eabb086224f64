"""Decides which member to remove next, or why none. Pure.

A member is dead if for `dead_after_s` its etcd has responded on neither the client nor the peer
port, and gossip has not heard from its manager.

A dead member is removed only if that helps: because a spare machine can replace it, or because the
cluster then survives one more failure. With 2 of 5 members dead, quorum needs all 3 others; without
the dead ones, 2 of 3.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.etcd_clusters.etcd_api.client import quorum
from decube.etcd_clusters.etcd_api.messages import MemberId

if TYPE_CHECKING:
    from collections.abc import Sequence


class ObservedMember(msgspec.Struct, frozen=True, kw_only=True):
    """An etcd member with its role and liveness."""

    id: MemberId
    name: str
    is_learner: bool = False
    is_leader: bool = False
    # Whether its etcd responds now.
    responds: bool = True
    # How long both etcd's probes and gossip have considered it dead.
    dead_s: float = 0.0


class RemovalInputs(msgspec.Struct, frozen=True, kw_only=True):
    """The inputs of `plan_removal`: the members, the desired size, and the timers."""

    members: tuple[ObservedMember, ...]
    # The number of members that the cluster should have.
    size: int
    # The number of machines without data that are waiting to join.
    spares: int = 0
    dead_after_s: float = 300.0
    # Time until the next automatic change is allowed.
    cool_down_s: float = 0.0


class RemoveMember(msgspec.Struct, frozen=True):
    """The decision to remove a member, with the reason."""

    member: ObservedMember
    reason: str


class KeepMembers(msgspec.Struct, frozen=True):
    """The decision to remove no etcd member, with the reason if a needed removal must wait."""

    waits_for: str = ""


def plan_removal(inputs: RemovalInputs) -> RemoveMember | KeepMembers:
    """Return the member to remove next, unless that would lose quorum or is too soon."""
    is_too_large = len(inputs.members) > inputs.size
    decision = _plan_scale_down(inputs) if is_too_large else _plan_dead_member_removal(inputs)
    if isinstance(decision, KeepMembers):
        return decision
    voters = [member for member in inputs.members if not member.is_learner]
    remaining = [member for member in voters if member.id != decision.member.id]
    responding = sum(member.responds for member in remaining)
    if responding < quorum(len(remaining)):
        return KeepMembers(
            f"{decision.member.name} cannot be removed: {responding} of {len(remaining)} other "
            "members respond, and a majority must"
        )
    if inputs.cool_down_s > 0 and not is_too_large:
        return KeepMembers(f"{decision.member.name} is removed in {inputs.cool_down_s:.0f} s")
    return decision


def _plan_dead_member_removal(inputs: RemovalInputs) -> RemoveMember | KeepMembers:
    """Decide whether to remove the member that has been dead the longest."""
    suspects = sorted(
        (member for member in inputs.members if member.dead_s > 0), key=_longest_dead_first
    )
    if not suspects:
        return KeepMembers()
    worst = suspects[0]
    if worst.dead_s < inputs.dead_after_s:
        left_s = inputs.dead_after_s - worst.dead_s
        return KeepMembers(f"{worst.name} does not respond, and counts as dead in {left_s:.0f} s")
    dead = [member for member in suspects if member.dead_s >= inputs.dead_after_s]
    summary = f"{worst.name} has been dead for {worst.dead_s:.0f} s"
    if inputs.spares:
        return RemoveMember(worst, f"{summary}, and a spare machine waits")
    if _failure_tolerance(inputs.members, ()) < _failure_tolerance(inputs.members, dead):
        return RemoveMember(worst, f"{summary}, and the cluster is safer without it")
    return KeepMembers(f"{summary}: it returns, or an empty machine takes its place")


def _plan_scale_down(inputs: RemovalInputs) -> RemoveMember | KeepMembers:
    """Choose the member to remove from an oversized cluster: unresponsive ones, then learners."""
    candidates = [member for member in inputs.members if not member.is_leader]
    if not candidates:
        return KeepMembers("the cluster has no leader")
    # The last name goes first, so that a cluster shrinks in the order in which it grew.
    worst = max(candidates, key=lambda item: (not item.responds, item.is_learner, item.name))
    return RemoveMember(
        worst, f"the cluster has {len(inputs.members)} members and should have {inputs.size}"
    )


def _longest_dead_first(member: ObservedMember) -> tuple[float, str]:
    return -member.dead_s, member.name


def _failure_tolerance(members: Sequence[ObservedMember], without: Sequence[ObservedMember]) -> int:
    """Return how many further failures the cluster survives if some members are removed."""
    voters = [member for member in members if not member.is_learner and member not in without]
    return sum(member.responds for member in voters) - quorum(len(voters))
