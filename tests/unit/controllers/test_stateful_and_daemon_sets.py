"""The next steps of StatefulSets, DaemonSets and budgets."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of

from decube.controllers.daemon_set.controller import DaemonSetController
from decube.controllers.daemon_set.placement import (
    DaemonNodeMatcher,
    NodeEligibility,
    pin_pod_to_node,
    summarize_node,
    tolerations_with_daemon_defaults,
)
from decube.controllers.daemon_set.rollout import DaemonSetRolloutPlanner
from decube.controllers.disruption import DisruptionController
from decube.controllers.runtime.plan import CreateStep, DeleteStep, UpdateStep
from decube.controllers.stateful_set.controller import StatefulSetController
from decube.controllers.stateful_set.pods import claims_from_templates, new_stateful_pod
from decube.controllers.workloads.history import ControllerRevisionHistory
from decube.controllers.workloads.pod_summaries import PodSummary
from decube.kube.kinds import NODES, PODS
from decube.kube.metadata import new_controller_reference
from decube.kube.workloads import REVISION_HASH_LABEL

NOW = datetime(2026, 1, 1, 0, 1, tzinfo=UTC)
ADDON = {"decube.io/addon": "ingress"}
READY = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}


def stateful_set(**spec: object) -> Json:
    rolling = {"partition": 0, "maxUnavailable": 1}
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": "db", "namespace": "default", "uid": "s", "generation": 1},
        "spec": {
            "replicas": 3,
            "selector": {"matchLabels": {"app": "db"}},
            "podManagementPolicy": "OrderedReady",
            "revisionHistoryLimit": 10,
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": rolling},
            "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": []}},
            **spec,
        },
    }


def pod(name: str, *, ready: bool = True, owner: Json | None = None, mark: str = "old") -> Json:
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name,
            "namespace": "default",
            "uid": name,
            "labels": {"app": "db", REVISION_HASH_LABEL: mark},
            "creationTimestamp": "2026-01-01T00:00:00Z",
            "ownerReferences": [new_controller_reference(owner)] if owner else [],
        },
        "spec": {"containers": [{"name": "db"}], "nodeName": name},
        "status": READY if ready else {"phase": "Running"},
    }


@pytest.mark.parametrize(
    ("policy", "ready", "started", "ended"),
    [
        pytest.param("OrderedReady", "", ["db-0"], [], id="the first one alone"),
        pytest.param("OrderedReady", "0", ["db-1"], [], id="then the next"),
        pytest.param("OrderedReady", "012", [], ["db-2"], id="an update begins with the last"),
        pytest.param("Parallel", "", ["db-0", "db-1", "db-2"], [], id="all at once"),
    ],
)
def test_pods_start_in_order(policy: str, ready: str, started: list[str], ended: list[str]) -> None:
    item = stateful_set(podManagementPolicy=policy)
    pods = [pod(f"db-{number}", owner=item) for number in ready]
    steps = StatefulSetController().plan(item, snapshot_of(NOW, item, *pods)).steps
    created = [step.obj["metadata"] for step in steps if isinstance(step, CreateStep)]
    assert [
        metadata["name"]
        for metadata in created
        if metadata["name"].startswith("db-") and len(metadata["name"]) == 4
    ] == started  # type: ignore[index]
    assert [step.name for step in steps if isinstance(step, DeleteStep)] == ended


def test_a_huge_stateful_set_plans_only_its_first_pods() -> None:
    item = stateful_set(podManagementPolicy="Parallel", replicas=2**31 - 1)
    assert len(StatefulSetController().plan(item, snapshot_of(NOW, item)).steps) < 1000


def test_a_pod_that_does_not_work_stops_an_ordered_update() -> None:
    item = stateful_set()
    pods = [pod(f"db-{number}", owner=item, ready=number != 1) for number in range(3)]
    steps = StatefulSetController().plan(item, snapshot_of(NOW, item, *pods)).steps
    assert not any(isinstance(step, DeleteStep) for step in steps)


def test_the_partition_keeps_the_first_pods() -> None:
    rolling = {"type": "RollingUpdate", "rollingUpdate": {"partition": 3}}
    item = stateful_set(updateStrategy=rolling)
    pods = [pod(f"db-{number}", owner=item) for number in range(3)]
    steps = StatefulSetController().plan(item, snapshot_of(NOW, item, *pods)).steps
    assert not any(isinstance(step, DeleteStep) for step in steps)


def node(name: str, **spec: object) -> Json:
    metadata = {"name": name, "labels": {"disk": name}}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": spec}


@pytest.mark.parametrize(
    ("taint", "fit"),
    [
        (
            {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"},
            NodeEligibility(should_run=True, should_continue_running=True),
        ),
        (
            {"key": "gpu", "effect": "NoSchedule"},
            NodeEligibility(should_run=False, should_continue_running=True),
        ),
        (
            {"key": "gpu", "effect": "NoExecute"},
            NodeEligibility(should_run=False, should_continue_running=False),
        ),
    ],
)
def test_taints_keep_daemons_away(taint: Json, fit: NodeEligibility) -> None:
    placement = DaemonNodeMatcher({"spec": {"nodeSelector": {"disk": "a"}}})
    nodes = snapshot_of(NOW, node("a", taints=[taint]), node("b")).list_undecoded_objects(NODES)
    tainted, other = map(summarize_node, nodes)
    assert placement.node_eligibility(tainted) == fit
    assert placement.node_eligibility(other) == NodeEligibility(
        should_run=False, should_continue_running=False
    )


@pytest.mark.parametrize(
    ("rolling", "ready", "created_count", "deleted"),
    [
        ({"maxUnavailable": 2}, 4, 0, 2),
        ({"maxUnavailable": 2}, 3, 0, 2),
        ({"maxUnavailable": 1}, 2, 0, 2),
        ({"maxSurge": 1, "maxUnavailable": 0}, 4, 1, 0),
    ],
)
def test_an_update_of_daemons_has_limits(
    rolling: Json, ready: int, created_count: int, deleted: int
) -> None:
    names = "abcd"
    pods = [pod(name, ready=number < ready) for number, name in enumerate(names)]
    fits = {name: NodeEligibility(should_run=True, should_continue_running=True) for name in names}
    item = {"spec": {"updateStrategy": {"rollingUpdate": rolling}}}
    daemons = DaemonSetRolloutPlanner(item, [*map(PodSummary.from_pod, pods)], fits, {"new"}, NOW)
    daemons.plan_rolling_update()
    assert (len(daemons.nodes_needing_pods), len(daemons.pods_to_delete)) == (
        created_count,
        deleted,
    )


def test_an_eviction_counts_until_its_pod_is_deleted() -> None:
    item = {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": "db", "namespace": "default", "uid": "b", "generation": 1},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "db"}}},
        "status": {"disruptedPods": {"a": "2026-01-01T00:00:30Z", "b": "2025-12-31T00:00:00Z"}},
    }
    snapshot = snapshot_of(NOW, item, *map(pod, "abc"))
    stored = snapshot.get(DisruptionController.kind, "default", "db")
    assert stored is not None
    found = DisruptionController().plan(stored, snapshot)
    (change,) = (step for step in found.steps if isinstance(step, UpdateStep))
    status = change.mutate(stored)["status"]
    assert (status["currentHealthy"], status["disruptionsAllowed"]) == (2, 1)
    assert (status["disruptedPods"], found.requeue_after_s) == ({"a": "2026-01-01T00:00:30Z"}, 91)
    newer = {**stored, "metadata": {**stored["metadata"], "resourceVersion": "9"}}
    assert change.mutate(newer) == newer


def test_the_names_in_a_revision_are_sorted() -> None:
    """Clients in Go compare its text with that of a template, and never found the current one."""
    template = {"spec": {"containers": [{"name": "a", "image": "b"}]}, "metadata": {}}
    item = stateful_set(template=template)
    data = ControllerRevisionHistory(item, snapshot_of(NOW, item)).latest["data"]
    assert data["spec"]["template"] == {"$patch": "replace", **template}
    assert json.dumps(data) == json.dumps(data, sort_keys=True)


def test_an_ordered_update_waits_for_the_scale_down() -> None:
    """Two members were down at the same time."""
    item = stateful_set()
    pods = [pod(f"db-{number}", owner=item) for number in range(4)]
    pods[3]["metadata"]["deletionTimestamp"] = "2026-01-01T00:01:30Z"
    steps = StatefulSetController().plan(item, snapshot_of(NOW, item, *pods)).steps
    assert not any(isinstance(step, DeleteStep) for step in steps)


def test_a_stateful_set_owns_only_pods_with_its_name() -> None:
    """It adopted the orphans of another set with the same labels, which were deleted with it."""
    item = stateful_set()
    pods = {"db-0": pod("db-0"), "old-0": pod("old-0"), "old-1": pod("old-1", owner=item)}
    steps = StatefulSetController().plan(item, snapshot_of(NOW, item, *pods.values())).steps
    owner_counts = {
        step.name: len(step.mutate(pods[step.name])["metadata"]["ownerReferences"])
        for step in steps
        if isinstance(step, UpdateStep) and step.name in pods and not step.on_success
    }
    assert owner_counts == {"db-0": 1, "old-1": 0}


def test_a_claim_has_the_finalizers_of_its_template() -> None:
    """They were dropped, and did not protect the data."""
    template = {"metadata": {"name": "data", "finalizers": ["example.com/backup"]}, "spec": {}}
    claims = claims_from_templates(stateful_set(volumeClaimTemplates=[template]), 0)
    assert claims["data"]["metadata"]["finalizers"] == ["example.com/backup"]


@pytest.mark.parametrize(("limit", "deleted_count"), [(1, 1), (2, 0), (-1, 0)])
def test_the_history_limit_counts_unused_revisions(limit: int, deleted_count: int) -> None:
    """Those in use counted too, and a negative limit deleted the whole history."""
    item = stateful_set()
    kind = {"apiVersion": "apps/v1", "kind": "ControllerRevision"}
    revisions = [kind | {"metadata": pod(name, owner=item)["metadata"]} for name in "abc"]
    history = ControllerRevisionHistory(item, snapshot_of(NOW, item, *revisions))
    assert len(history.plan_history_truncation(limit, {"a"})) == deleted_count


def test_a_daemon_tolerates_an_unreachable_node_forever() -> None:
    """The `tolerationSeconds` of its template stayed in effect."""
    limited: Json = {**tolerations_with_daemon_defaults({})[1], "tolerationSeconds": 5}
    assert limited not in tolerations_with_daemon_defaults({"tolerations": [limited]})


@pytest.mark.parametrize(("ready", "deleted"), [(True, ["b"]), (False, [])])
def test_a_surge_removes_the_old_daemon_of_a_tainted_node(
    *, ready: bool, deleted: list[str]
) -> None:
    """The old version ran there forever."""
    pods = [PodSummary.from_pod(pod("a", mark="new", ready=ready)), PodSummary.from_pod(pod("b"))]
    fits = {name: NodeEligibility(name == "a", should_continue_running=True) for name in "ab"}
    item: Json = {"spec": {"updateStrategy": {"rollingUpdate": {"maxSurge": 1}}}}
    daemons = DaemonSetRolloutPlanner(item, pods, fits, {"new"}, NOW)
    daemons.plan_rolling_update()
    assert [pod.name for pod in daemons.pods_to_delete] == deleted


@pytest.mark.parametrize(
    ("spec", "expected"),
    [({"maxUnavailable": 1}, (0, "SyncFailed")), ({"minAvailable": 3}, (1, "SufficientPods"))],
)
def test_a_relative_budget_needs_the_scale_of_each_owner(
    spec: Json, expected: tuple[int, str]
) -> None:
    """Each pod of a Job with the same labels let a drain evict one more member."""
    owner = stateful_set()
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "backup", "uid": "j"}}
    pods = [*(pod(name, owner=owner) for name in "abc"), pod("backup", owner=job)]
    item: Json = {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": owner["metadata"] | {"resourceVersion": "1"},
        "spec": {"selector": owner["spec"]["selector"], **spec},
        "status": {"expectedPods": 4, "desiredHealthy": 3},
    }
    (update,) = DisruptionController().plan(item, snapshot_of(NOW, item, owner, *pods)).steps
    assert isinstance(update, UpdateStep)
    status = update.mutate(item)["status"]
    assert (status["disruptionsAllowed"], status["conditions"][0]["reason"]) == expected
    assert (status["expectedPods"], status["desiredHealthy"]) == (4, 3)


def test_a_stateful_pod_has_the_name_prefix_of_its_set() -> None:
    """It had no `generateName`, unlike the pods of all other workloads."""
    item = stateful_set()
    metadata = new_stateful_pod(item, 1, item["spec"]["template"], "r")["metadata"]
    assert (metadata["name"], metadata.get("generateName")) == ("db-1", "db-")


def test_a_stateful_pod_gets_its_identity_labels_back() -> None:
    """The Service of a single pod did not select an adopted one."""
    item = stateful_set(replicas=1)

    def updated(stored: Json) -> list[Json]:
        steps = StatefulSetController().plan(item, snapshot_of(NOW, item, stored)).steps
        updates = (step for step in steps if isinstance(step, UpdateStep) and step.name == "db-0")
        return [step.mutate(stored) for step in updates]

    (labeled,) = updated(pod("db-0", owner=item))
    assert labeled["metadata"]["labels"] == {
        "app": "db",
        REVISION_HASH_LABEL: "old",
        "statefulset.kubernetes.io/pod-name": "db-0",
        "apps.kubernetes.io/pod-index": "0",
    }
    assert not updated(labeled)


@pytest.mark.parametrize(
    ("kind", "label"),
    [("StatefulSet", "controller.kubernetes.io/hash"), ("DaemonSet", REVISION_HASH_LABEL)],
)
def test_a_revision_has_the_hash_label_of_its_owners_kind(kind: str, label: str) -> None:
    """Those of StatefulSets had the label of DaemonSets."""
    item = stateful_set() | {"kind": kind}
    metadata = ControllerRevisionHistory(item, snapshot_of(NOW, item)).latest["metadata"]
    assert metadata["labels"] == {"app": "db", label: metadata["name"].removeprefix("db-")}


@pytest.mark.parametrize("phase", ["Failed", "Succeeded"])
def test_a_daemon_set_reports_a_finished_pod(phase: str) -> None:
    """It replaced the pod without an event."""
    item = stateful_set() | {"kind": "DaemonSet"}
    finished = pod("a", owner=item) | {"status": {"phase": phase}}
    plan = DaemonSetController().plan(item, snapshot_of(NOW, item, node("a"), finished))
    assert [(event.reason, event.is_warning) for event in plan.events] == [
        (f"{phase}DaemonPod", phase == "Failed")
    ]


@pytest.mark.parametrize(
    ("spec", "names", "allowed", "reasons"),
    [
        ({}, "ab", 0, []),
        ({"minAvailable": 0}, "ab", 2, []),
        ({"minAvailable": 1}, "", 0, ["NoPods"]),
        ({"maxUnavailable": 1}, "ab", 0, ["UnmanagedPods"]),
    ],
)
def test_a_budget_that_cannot_count_its_pods_allows_nothing(
    spec: Json, names: str, allowed: int, reasons: list[str]
) -> None:
    """One without a limit allowed all evictions, and no event explained the others."""
    item: Json = {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": stateful_set()["metadata"] | {"resourceVersion": "1"},
        "spec": {"selector": {"matchLabels": {"app": "db"}}, **spec},
    }
    found = DisruptionController().plan(item, snapshot_of(NOW, item, *map(pod, names)))
    (update,) = found.steps
    assert isinstance(update, UpdateStep)
    assert update.mutate(item)["status"]["disruptionsAllowed"] == allowed
    assert [event.reason for event in found.events] == reasons


@pytest.mark.parametrize(
    ("policy", "missing", "is_updated"),
    [("OrderedReady", 2, True), ("OrderedReady", 0, False), ("Parallel", 0, True)],
)
def test_an_update_without_a_partition_replaces_a_pod_only_once(
    policy: str, missing: int, *, is_updated: bool
) -> None:
    """The pod came back with the old template, and was deleted again, without end."""
    item = stateful_set(podManagementPolicy=policy, updateStrategy={"type": "RollingUpdate"})
    item["status"] = {"currentRevision": "old", "currentReplicas": 3}
    revision = {
        "apiVersion": "apps/v1",
        "kind": "ControllerRevision",
        "metadata": pod("old", owner=item)["metadata"],
        "data": {"spec": {"template": {}}},
    }
    pods = [pod(f"db-{number}", owner=item) for number in range(3) if number != missing]
    steps = StatefulSetController().plan(item, snapshot_of(NOW, item, revision, *pods)).steps
    (new,) = (step.obj for step in steps if isinstance(step, CreateStep) and step.kind is PODS)
    assert (new["metadata"]["labels"][REVISION_HASH_LABEL] != "old") is is_updated


@pytest.mark.parametrize(("strategy", "created_count"), [("RollingUpdate", 1), ("OnDelete", 0)])
def test_only_a_rolling_update_surges(strategy: str, created_count: int) -> None:
    """A `maxSurge` that was left over started a second daemon while the first one stopped."""
    item = stateful_set(updateStrategy={"type": strategy, "rollingUpdate": {"maxSurge": 1}})
    item["kind"] = "DaemonSet"
    ending = pod("a", owner=item)
    ending["metadata"]["deletionTimestamp"] = "2026-01-01T00:01:30Z"
    steps = DaemonSetController().plan(item, snapshot_of(NOW, item, node("a"), ending)).steps
    assert [step.kind for step in steps].count(PODS) == created_count


@pytest.mark.parametrize(
    ("labels", "scheduled", "deleted"),
    [({}, "", ["a"]), (ADDON, "", []), (ADDON, "True", []), (ADDON, "False", ["a"])],
)
def test_an_add_on_keeps_its_unready_pod_until_the_new_one_serves_or_needs_the_room(
    labels: Json, scheduled: str, deleted: list[str]
) -> None:
    """After one failed probe, a node that could not pull the new Traefik had none at all."""
    new = pod("surge", ready=False, mark="new")
    new["spec"]["nodeName"] = "a" * (scheduled == "True")
    pin_pod_to_node(new["spec"], "a")
    new["status"]["conditions"] = [{"type": "PodScheduled", "status": scheduled}] * bool(scheduled)
    pods = [PodSummary.from_pod(pod("a", ready=False)), PodSummary.from_pod(new)]
    strategy = {"rollingUpdate": {"maxSurge": 1}}
    item: Json = {"metadata": {"labels": labels}, "spec": {"updateStrategy": strategy}}
    fits = {"a": NodeEligibility(should_run=True, should_continue_running=True)}
    daemons = DaemonSetRolloutPlanner(item, pods, fits, {"new"}, NOW)
    daemons.plan_one_pod_per_node()
    assert [pod.name for pod in daemons.pods_to_delete] == deleted


def test_a_daemon_set_is_requeued_when_its_surge_pod_becomes_available() -> None:
    """Only the oldest pod of a node set the timer, so the rollout stopped for good."""
    strategy = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
    item = stateful_set(updateStrategy=strategy, minReadySeconds=30) | {"kind": "DaemonSet"}
    latest = ControllerRevisionHistory(item, snapshot_of(NOW, item)).latest
    mark = latest["metadata"]["labels"][REVISION_HASH_LABEL]
    pods = [pod("a", owner=item), pod("surge", owner=item, mark=mark)]
    for daemon, second in zip(pods, ("00", "50"), strict=True):
        ready = {"type": "Ready", "status": "True"}
        ready["lastTransitionTime"] = f"2026-01-01T00:00:{second}Z"
        daemon["status"] = {"phase": "Running", "conditions": [ready]}
        daemon["spec"]["nodeName"] = "a"
    plan = DaemonSetController().plan(item, snapshot_of(NOW, item, node("a"), *pods))
    assert plan.requeue_after_s == 20


def test_the_first_pods_have_the_hash_of_a_revision_whose_name_was_taken() -> None:
    """After `kubectl replace --force`, they were outdated from the start."""
    deleted = stateful_set() | {"kind": "DaemonSet"}
    left: Json = ControllerRevisionHistory(deleted, snapshot_of(NOW, deleted)).latest
    left |= {"apiVersion": "apps/v1", "kind": "ControllerRevision"}
    item = deleted | {"metadata": deleted["metadata"] | {"uid": "recreated"}}
    plan = DaemonSetController().plan(item, snapshot_of(NOW, item, left, node("a")))
    revision, daemon = (
        step.obj["metadata"]["labels"][REVISION_HASH_LABEL]
        for step in plan.steps
        if isinstance(step, CreateStep)
    )
    assert daemon == revision != left["metadata"]["labels"][REVISION_HASH_LABEL]


def test_a_daemon_of_a_duplicate_revision_is_up_to_date() -> None:
    """A second revision with the same template, as from a backup, restarted all pods."""
    item = stateful_set() | {"kind": "DaemonSet"}
    own: Json = ControllerRevisionHistory(item, snapshot_of(NOW, item)).latest
    own |= {"apiVersion": "apps/v1", "kind": "ControllerRevision"}
    metadata = {"name": "db-restored", "labels": {"app": "db", REVISION_HASH_LABEL: "restored"}}
    restored = own | {"metadata": own["metadata"] | metadata, "revision": 2}
    daemon = pod("a", owner=item, mark=own["metadata"]["labels"][REVISION_HASH_LABEL])
    snapshot = snapshot_of(NOW, item, own, restored, node("a"), daemon)
    assert PODS not in [step.kind for step in DaemonSetController().plan(item, snapshot).steps]


@pytest.mark.parametrize("kind", ["DaemonSet", "StatefulSet"])
@pytest.mark.parametrize(
    ("memory", "variable", "is_same"),
    [("1073741824", "1Gi", True), ("1G", "1Gi", False), ("1Gi", "1073741824", False)],
)
def test_a_revision_stays_with_another_notation_of_a_quantity(
    kind: str, memory: str, variable: str, *, is_same: bool
) -> None:
    def workload(memory: str, variable: str) -> Json:
        container = {"resources": {"limits": {"memory": memory}}, "env": [{"value": variable}]}
        template = {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [container]}}
        return {**stateful_set(template=template), "kind": kind}

    old, new = workload("1Gi", "1Gi"), workload(memory, variable)
    revision: Json = ControllerRevisionHistory(old, snapshot_of(NOW, old)).latest
    revision |= {"apiVersion": "apps/v1", "kind": "ControllerRevision"}
    history = ControllerRevisionHistory(new, snapshot_of(NOW, new, revision))
    assert (history.latest["metadata"]["name"] == revision["metadata"]["name"]) == is_same
    assert bool(history.steps) != is_same
