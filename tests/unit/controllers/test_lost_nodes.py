"""When witnesses suffice, and which pods leave a lost node at once."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING
from unittest.mock import Mock

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of
from tests.support.orchestrator.placement import simulation_of

from decube.controllers.node_lifecycle.health import NODE_MONITOR_GRACE_S, NodeHealthTracker
from decube.controllers.node_lifecycle.quick_eviction import QuickEvictionController
from decube.controllers.node_lifecycle.witnesses import find_suspects
from decube.kube.lost_nodes.verdict import (
    WATCHED_PEERS_MAX,
    lost_since,
    silent_peers_of,
    suspects_max,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.controllers.runtime.plan import ReconcilePlan
    from decube.kube.placement.simulation import Simulation

NOW = datetime(2026, 1, 1, tzinfo=UTC)
STAMP = "2026-01-01T00:00:00Z"
UNREACHABLE = {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute"}
OF_APPLICATION = {"decube.io/application": "shop"}


def node(name: str, status: str = "True", reason: str = "", **spec: object) -> Json:
    times = {"lastHeartbeatTime": STAMP, "lastTransitionTime": STAMP}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "uid": name, "creationTimestamp": STAMP},
        "spec": spec,
        "status": {
            "conditions": [{"type": "Ready", "status": status, "reason": reason, **times}],
            "allocatable": {"memory": "4Gi", "pods": "10"},
        },
    }


TAINTS = [{"key": UNREACHABLE["key"], "effect": "NoSchedule"}]
LOST = node("dead", "Unknown", "NodeLost", taints=TAINTS)


def pod(metadata: Json = (), status: Json = (), owner: str = "ReplicaSet", **spec: object) -> Json:
    reference = {"apiVersion": "apps/v1", "kind": owner, "name": "web", "uid": "web"}
    own = {"name": "web", "namespace": "shop", "uid": "pod", "labels": OF_APPLICATION}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": own | {"ownerReferences": [reference | {"controller": True}]} | dict(metadata),
        "spec": {
            "nodeName": "dead",
            "containers": [{"name": "main"}],
            "tolerations": [UNREACHABLE | {"tolerationSeconds": 300}],
            **spec,
        },
        "status": {"phase": "Running", **dict(status)},
    }


def with_host_path(path: str = "/etc/localtime", *, is_read_only: bool) -> Json:
    mount = {"name": "v", "mountPath": "/v", "readOnly": is_read_only}
    volumes = [{"name": "v", "hostPath": {"path": path}}]
    return pod(volumes=volumes, containers=[{"name": "main", "volumeMounts": [mount]}])


async def plan_for(own: Json, *items: Json, simulated: Sequence[Json] = ()) -> ReconcilePlan:
    async def simulate() -> Simulation:
        return simulation_of(own, *(simulated or items))

    return await QuickEvictionController(simulate).reconcile(
        own, snapshot_of(NOW, own, *items), Mock()
    )


async def is_evicted(item: Json, *others: Json, own: Json = LOST) -> bool:
    return bool((await plan_for(own, item, *others)).deleted_uids)


def sized(name: str, **metadata: object) -> Json:
    container = {"name": "main", "resources": {"requests": {"memory": "3Gi"}}}
    return pod({"name": name, "uid": name, **metadata}, containers=[container])


def suspects(reports: dict[str, set[str]], *nodes: Json, leader: str = "") -> set[str]:
    return set(find_suspects(reports, snapshot_of(NOW, *nodes), leader))


def test_it_takes_two_witnesses_that_still_report() -> None:
    a, b, c = node("a"), node("b"), node("c")
    assert suspects({"a": {"c"}, "b": {"c"}}, a, b, c) == {"c"}
    assert not suspects({"a": {"b", "c"}}, a, b, c)
    assert not suspects({"a": {"c"}, "c": {"c"}}, a, b, c)
    assert not suspects({"a": {"c"}, "b": {"c"}}, a, node("b", "Unknown"), c)
    assert not suspects({"a": {"c"}, "deleted": {"c"}}, a, b, c)
    assert not suspects({"a": {"absent"}, "b": {"absent"}}, a, b, c)


def test_the_leaders_machine_suffices_only_if_there_is_no_other_witness() -> None:
    a, c = node("a"), node("c")
    assert suspects({"a": {"c"}}, a, c, leader="a") == {"c"}
    assert not suspects({"a": {"c"}}, a, c, leader="server")
    assert not suspects({"a": {"c"}}, a, node("b"), c, leader="a")


def test_few_nodes_can_be_lost_together() -> None:
    assert [suspects_max(count) for count in (2, 4, 5, 29, 30, 5000)] == [1, 1, 2, 2, 3, 10]


def test_a_report_has_a_limit() -> None:
    names = ",".join(f"node-{number}" for number in range(100))
    lease: Json = {"metadata": {"annotations": {"decube.io/silent-peers": names}}}
    assert len(silent_peers_of(lease)) == WATCHED_PEERS_MAX


@pytest.mark.parametrize(
    "item", [pod(), pod(volumes=[{"name": "v", "emptyDir": {}}]), with_host_path(is_read_only=True)]
)
async def test_a_stateless_pod_of_an_application_leaves_at_once(item: Json) -> None:
    assert await is_evicted(item, node("other"))
    assert not await is_evicted(
        item, node("other"), own=node("dead", "Unknown", "NodeStatusUnknown", taints=TAINTS)
    )


UNSAVED = {"type": "volumes.decube.io/UnsavedFiles", "message": '{"written": ["/data"]}'}


@pytest.mark.parametrize(
    "item",
    [
        pod({"labels": {}}),
        pod({"annotations": {"decube.io/quick-replacement": "false"}}),
        pod(owner="Job"),
        pod(tolerations=[UNREACHABLE]),
        pod(tolerations=[UNREACHABLE | {"tolerationSeconds": 3600}]),
        pod(volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]),
        with_host_path(is_read_only=False),
        with_host_path("/srv/site", is_read_only=True),
        pod(status={"conditions": [UNSAVED]}),
    ],
)
async def test_other_pods_wait_for_their_tolerations(item: Json) -> None:
    assert not await is_evicted(item, node("other"))


async def test_a_pod_stays_if_no_other_node_could_run_it() -> None:
    cordon = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
    assert not await is_evicted(pod(), node("other", "False"))
    assert not await is_evicted(pod(), node("other", taints=[cordon]))
    assert not await is_evicted(pod(nodeSelector={"disk": "fast"}), node("other"))


async def test_only_the_pods_leave_that_have_room() -> None:
    """A short cut ended healthy pods whose replacements stayed Pending."""
    plan = await plan_for(LOST, node("other"), sized("a"), sized("b"))
    assert plan.deleted_uids == {"a"}
    assert [event.message.rpartition(", ")[2] for event in plan.events] == [
        "but no other node has room for it"
    ]


async def test_an_old_simulation_does_not_give_the_same_room_twice() -> None:
    earlier = node("other"), sized("a"), sized("b")
    evicted = sized("b", deletionTimestamp=STAMP)
    assert not (await plan_for(LOST, node("other"), sized("a"), evicted, simulated=earlier)).steps
    assert (await plan_for(LOST, node("other"), sized("a"), evicted)).deleted_uids == {"a"}


async def test_a_pod_stays_if_its_image_would_be_missing_or_another_version() -> None:
    """A short cut ended a healthy pod for one that could not start, or upgraded the application."""
    image = "registry.example/shop:latest"

    def with_image(item: Json, digit: str) -> Json:
        names = [image, f"registry.example/shop@sha256:{digit * 64}"]
        return item | {"status": item["status"] | {"images": [{"names": names}]}}

    async def leaves(policy: str, other: Json) -> bool:
        item = pod(containers=[{"name": "main", "image": image, "imagePullPolicy": policy}])
        return await is_evicted(item, other, own=with_image(LOST, "1"))

    others = node("other"), with_image(node("other"), "1"), with_image(node("other"), "2")
    assert [await leaves("Never", other) for other in others] == [False, True, False]
    assert [await leaves("IfNotPresent", other) for other in others] == [True, True, False]
    assert [await leaves("Always", other) for other in others] == [True, True, True]


def test_a_lost_node_is_tainted_only_after_its_grace_period() -> None:
    tracker, snapshot = NodeHealthTracker(), snapshot_of(NOW, LOST, node("other"))

    def count_writes(now_s: float) -> int:
        batches = tracker.check_heartbeats_and_plan_updates(
            snapshot, now_s, lambda name: now_s if name == "other" else 0.0
        )
        return sum(map(len, batches))

    assert [count_writes(NODE_MONITOR_GRACE_S * share) for share in (0, 0.9, 1.1)] == [0, 0, 1]
    assert (lost_since(LOST), lost_since(node("other"))) == (NOW, None)
