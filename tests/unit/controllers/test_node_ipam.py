"""Each node gets its own range of addresses for pods."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of

from decube.controllers.node_ipam import NodeIpamController
from decube.controllers.runtime.plan import UpdateStep
from decube.kube.pod_tunnel import TUNNEL_MODE_ANNOTATION
from decube.model.cluster_networks import ClusterNetworks
from decube.registry.upgrade_marks import POD_CIDR

NOW = datetime(2026, 1, 1, tzinfo=UTC)
RANGES = 4096
OUTSIDE = "10.50.0.0/24"
CURRENT_AGENT = {TUNNEL_MODE_ANNOTATION: "auto"}


def node(name: str, pods: str = "") -> Json:
    spec = {"podCIDR": pods.partition(",")[0], "podCIDRs": pods.split(",")} if pods else {}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "uid": name},
        "spec": spec,
    }


def chosen(ranges: NodeIpamController, item: Json, *others: Json) -> str:
    (step,) = ranges.plan(item, snapshot_of(NOW, item, *others)).steps
    assert isinstance(step, UpdateStep)
    return ",".join(step.mutate(item)["spec"]["podCIDRs"])


def test_new_nodes_get_different_ranges() -> None:
    ranges, old = NodeIpamController(), node("old", "10.240.0.0/24")
    first, second = node("one"), node("two")
    assert chosen(ranges, first, second, old) == "10.240.1.0/24"
    assert chosen(ranges, second, first, old) == "10.240.2.0/24"
    assert chosen(ranges, first, second, old) == "10.240.1.0/24"


def test_a_range_that_is_taken_is_not_tried_again() -> None:
    ranges, first = NodeIpamController(), node("one")
    assert chosen(ranges, first) == "10.240.0.0/24"
    (step,) = ranges.plan(first, snapshot_of(NOW, first, last_rejection="it is taken")).steps
    assert isinstance(step, UpdateStep)
    assert step.mutate(first)["spec"]["podCIDR"] == "10.240.1.0/24"


def test_thousands_of_nodes_are_read_once() -> None:
    """Each new node had the server read all others, and for 10,000 it served no other request."""
    nodes = [node(f"node-{number}") for number in range(500)]
    ranges, snapshot = NodeIpamController(), snapshot_of(NOW, *nodes)
    assert all(ranges.plan(item, snapshot).steps for item in nodes)
    assert snapshot.decode_count == len(nodes)


def test_a_node_waits_until_a_range_is_free() -> None:
    ranges, last = NodeIpamController(), node("last")
    others = [node(f"n{n}", f"10.{240 + n // 256}.{n % 256}.0/24") for n in range(RANGES)]
    plan = ranges.plan(last, snapshot_of(NOW, last, *others))
    assert (plan.steps, plan.requeue_after_s) == ([], 60.0)
    later = snapshot_of(NOW + timedelta(seconds=60), last, *others[1:])
    assert len(ranges.plan(last, later).steps) == 1


def test_a_dual_stack_node_gets_a_free_range_of_each_family() -> None:
    ranges = NodeIpamController(ClusterNetworks(pod_network="fd00:42::/48,10.42.0.0/16"))
    old = node("old", "fd00:42::/64,10.42.1.0/24")
    assert chosen(ranges, node("one"), old) == "fd00:42:0:1::/64,10.42.0.0/24"
    assert chosen(ranges, node("two"), old) == "fd00:42:0:2::/64,10.42.2.0/24"


def marked(pods: str, *, annotations: Json | None = None, version: str = "v1+decube") -> Json:
    item = node("marked", pods)
    item["metadata"]["annotations"] = {POD_CIDR: "", **(annotations or {})}
    return {**item, "status": {"nodeInfo": {"kubeletVersion": version}}}


@pytest.mark.parametrize(
    ("item", "has_peer", "expected"),
    [
        (marked(OUTSIDE, annotations=CURRENT_AGENT), True, ""),
        (marked(OUTSIDE, version=""), False, ""),
        (marked(OUTSIDE, annotations=CURRENT_AGENT), False, None),  # It works alone.
        (marked(OUTSIDE), True, None),  # An old agent, or a third-party CNI plugin.
        (marked("10.240.7.0/24", annotations=CURRENT_AGENT), True, "10.240.7.0/24"),
        (node("unmarked", OUTSIDE), True, None),
    ],
)
def test_a_marked_node_loses_a_range_that_gets_no_routes(
    item: Json, expected: str | None, *, has_peer: bool
) -> None:
    peers = [node("peer", "10.240.0.0/24")] if has_peer else []
    steps = NodeIpamController().plan(item, snapshot_of(NOW, item, *peers)).steps
    if expected is None:
        assert not steps
        return
    assert isinstance(steps[0], UpdateStep)
    updated = steps[0].mutate(item)
    assert updated["spec"].get("podCIDR", "") == expected
    assert POD_CIDR not in updated["metadata"]["annotations"]
