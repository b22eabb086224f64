"""When witnesses suffice, and which pods leave a lost node at once."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of

from decube.controllers.node_lifecycle.controller import NodeLifecycleController
from decube.controllers.node_lifecycle.health import NODE_MONITOR_GRACE_S, NodeHealthTracker
from decube.controllers.node_lifecycle.witnesses import find_suspects, suspects_max
from decube.controllers.runtime.plan import DeleteStep
from decube.kube.lost_nodes.verdict import WATCHED_PEERS_MAX, lost_since, silent_peers_of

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
        "status": {"conditions": [{"type": "Ready", "status": status, "reason": reason, **times}]},
    }


LOST = node("dead", "Unknown", "NodeLost")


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


def is_evicted(item: Json, *others: Json, own: Json = LOST) -> bool:
    plan = NodeLifecycleController().plan(own, snapshot_of(NOW, own, item, *others))
    return any(isinstance(step, DeleteStep) for step in plan.steps)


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
def test_a_stateless_pod_of_an_application_leaves_at_once(item: Json) -> None:
    assert is_evicted(item, node("other"))
    assert not is_evicted(item, node("other"), own=node("dead", "Unknown", "NodeStatusUnknown"))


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
def test_other_pods_wait_for_their_tolerations(item: Json) -> None:
    assert not is_evicted(item, node("other"))


def test_a_pod_stays_if_no_other_node_could_run_it() -> None:
    cordon = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
    assert not is_evicted(pod(), node("other", "False"))
    assert not is_evicted(pod(), node("other", taints=[cordon]))
    assert not is_evicted(pod(nodeSelector={"disk": "fast"}), node("other"))


def test_a_pod_stays_if_its_image_would_be_missing_or_another_version() -> None:
    """A short cut ended a healthy pod for one that could not start, or upgraded the application."""
    image = "registry.example/shop:latest"

    def with_image(item: Json, digit: str) -> Json:
        names = [image, f"registry.example/shop@sha256:{digit * 64}"]
        return item | {"status": item["status"] | {"images": [{"names": names}]}}

    def leaves(policy: str, other: Json) -> bool:
        item = pod(containers=[{"name": "main", "image": image, "imagePullPolicy": policy}])
        return is_evicted(item, other, own=with_image(LOST, "1"))

    others = node("other"), with_image(node("other"), "1"), with_image(node("other"), "2")
    assert [leaves("Never", other) for other in others] == [False, True, False]
    assert [leaves("IfNotPresent", other) for other in others] == [True, True, False]
    assert [leaves("Always", other) for other in others] == [True, True, True]


def test_a_lost_node_is_tainted_only_after_its_grace_period() -> None:
    tracker, snapshot = NodeHealthTracker(), snapshot_of(NOW, LOST, node("other"))

    def count_writes(now_s: float) -> int:
        batches = tracker.check_heartbeats_and_plan_updates(
            snapshot, now_s, lambda name: now_s if name == "other" else 0.0
        )
        return sum(map(len, batches))

    assert [count_writes(NODE_MONITOR_GRACE_S * share) for share in (0, 0.9, 1.1)] == [0, 0, 1]
    assert (lost_since(LOST), lost_since(node("other"))) == (NOW, None)
