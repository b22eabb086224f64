"""Which member is removed, and why others stay."""

from __future__ import annotations

import pytest

from decube.etcd_clusters.etcd_api.messages import MemberId
from decube.etcd_clusters.maintenance.removal_plan import (
    KeepMembers,
    ObservedMember,
    RemovalInputs,
    RemoveMember,
    plan_removal,
)


def members(*dead_s: float, learners: int = 0) -> tuple[ObservedMember, ...]:
    """Make members m1, m2, ... of which m1 leads. 0 means that one responds."""
    return tuple(
        ObservedMember(
            id=MemberId(number),
            name=f"m{number}",
            is_leader=number == 1,
            is_learner=number > len(dead_s) - learners,
            responds=seconds == 0,
            dead_s=seconds,
        )
        for number, seconds in enumerate(dead_s, 1)
    )


def check(situation: RemovalInputs, expected: str) -> None:
    """Compare the plan: the name of the member to remove, or a part of the reason to wait."""
    found = plan_removal(situation)
    if isinstance(found, RemoveMember):
        assert found.member.name == expected
    else:
        assert expected in found.waits_for, found


def test_a_healthy_cluster_needs_nothing() -> None:
    assert plan_removal(RemovalInputs(members=members(0, 0, 0), size=3)) == KeepMembers()


@pytest.mark.parametrize(
    ("dead_s", "spares", "expected"),
    [
        ((0, 0, 299), 1, "counts as dead in 1 s"),
        ((0, 0, 300), 1, "m3"),
        # 2 of 3 votes are as good as 2 of 2: the dead one may return.
        ((0, 0, 300), 0, "m3 has been dead"),
        # 3 of 5 tolerate no failure, 3 of 4 neither, but 3 of 3 tolerate one.
        ((0, 0, 0, 400, 300), 0, "m4"),
        ((0, 0, 0, 0, 300), 0, "m5 has been dead"),
        ((0, 0, 0, 0, 300), 1, "m5"),
        ((0, 300, 300), 1, "m2 cannot be removed: 1 of 2 other members respond"),
    ],
)
def test_dead_members(dead_s: tuple[float, ...], spares: int, expected: str) -> None:
    check(RemovalInputs(members=members(*dead_s), size=len(dead_s), spares=spares), expected)


def test_changes_are_apart_from_each_other() -> None:
    situation = RemovalInputs(members=members(0, 0, 300), size=3, spares=1, cool_down_s=30)
    check(situation, "m3 is removed in 30 s")


@pytest.mark.parametrize(
    ("found", "size", "expected"),
    [
        (members(0, 0, 0, 0, 0), 3, "m5"),
        (members(0, 0, 0, 0, 0, learners=1), 3, "m5"),
        (members(0, 0, 0), 1, "m3"),
        (members(0, 0), 1, "m2"),
        (members(0), 1, ""),
        # A dead member is surplus first, also if it is not known for long.
        (members(0, 0, 1, 0, 0), 3, "m3"),
        (members(0, 0, 400, 0, 0), 3, "m3"),
    ],
)
def test_a_cluster_shrinks_from_its_end(
    found: tuple[ObservedMember, ...], size: int, expected: str
) -> None:
    """A cluster with a dead member never shrank: it waited for that member."""
    check(RemovalInputs(members=found, size=size, cool_down_s=30), expected)
