"""Each node gets its own range of addresses for pods."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

from tests.support.controllers import world_of

from decube.parts.orchestrator.controllers.node_ipam import PodRanges
from decube.parts.orchestrator.controllers.runtime.plan import Change

NOW = datetime(2026, 1, 1, tzinfo=UTC)
RANGES = 4096


def node(name: str, pods: str = "") -> dict[str, Any]:
    spec = {"podCIDR": pods} if pods else {}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "uid": name},
        "spec": spec,
    }


def chosen(ranges: PodRanges, item: dict[str, Any], *others: dict[str, Any]) -> str:
    (step,) = ranges.plan(item, world_of(NOW, item, *others)).steps
    assert isinstance(step, Change)
    found: str = step.change(item)["spec"]["podCIDR"]
    return found


def test_new_nodes_get_different_ranges() -> None:
    ranges, old = PodRanges(), node("old", "10.240.0.0/24")
    one, two = node("one"), node("two")
    assert chosen(ranges, one, two, old) == "10.240.1.0/24"
    assert chosen(ranges, two, one, old) == "10.240.2.0/24"
    assert chosen(ranges, one, two, old) == "10.240.1.0/24"


def test_a_range_that_is_taken_is_not_tried_again() -> None:
    ranges, one = PodRanges(), node("one")
    assert chosen(ranges, one) == "10.240.0.0/24"
    (step,) = ranges.plan(one, world_of(NOW, one, refusal="it is taken")).steps
    assert isinstance(step, Change)
    assert step.change(one)["spec"]["podCIDR"] == "10.240.1.0/24"


def test_thousands_of_nodes_are_read_once() -> None:
    """Each new node had the server read all others, and for 10,000 it answered nobody else."""
    nodes = [node(f"node-{number}") for number in range(500)]
    ranges, world = PodRanges(), world_of(NOW, *nodes)
    assert all(ranges.plan(item, world).steps for item in nodes)
    assert world.decoded == len(nodes)


def test_a_node_waits_until_a_range_is_free() -> None:
    ranges, last = PodRanges(), node("last")
    others = [node(f"n{n}", f"10.{240 + n // 256}.{n % 256}.0/24") for n in range(RANGES)]
    plan = ranges.plan(last, world_of(NOW, last, *others))
    assert (plan.steps, plan.requeue_after_s) == ([], 60.0)
    later = world_of(NOW + timedelta(seconds=60), last, *others[1:])
    assert len(ranges.plan(last, later).steps) == 1
