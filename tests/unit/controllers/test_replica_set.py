"""A ReplicaSet has the number of pods that it wants."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.controllers import Json, indexers_of, snapshot_of

from decube.agent.node_state.admission import PodRejection
from decube.controllers.replica_set import ReplicaSetController
from decube.controllers.runtime.plan import CreateStep, DeleteStep, ReconcilePlan, UpdateStep
from decube.controllers.runtime.snapshot import CacheSnapshot
from decube.controllers.stateful_set.controller import StatefulSetController
from decube.kube.metadata import new_controller_reference
from decube.kube.placement.pods import SURGE
from decube.model.timestamps import rfc3339

if TYPE_CHECKING:
    from collections.abc import Iterable

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def replica_set(replicas: int) -> Json:
    return {
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": {"name": "web", "namespace": "default", "uid": "r", "generation": 1},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": {}},
        },
    }


def pod(name: str, owner: Json | None = None, app: str = "web", **rest: object) -> Json:
    metadata = {
        "name": name,
        "namespace": "default",
        "uid": name,
        "labels": {"app": app},
        "creationTimestamp": "2026-01-01T00:00:00Z",
        "ownerReferences": [new_controller_reference(owner)] if owner else [],
    }
    spec = {"containers": [{"name": "web"}]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, **rest}


def plan(item: Json, *pods: Json, last_rejection: str = "") -> ReconcilePlan:
    return ReplicaSetController().plan(
        item, snapshot_of(NOW, item, *pods, last_rejection=last_rejection)
    )


def test_missing_pods_are_created() -> None:
    item = replica_set(3)
    ended = pod("b", item, status={"phase": "Failed"})
    steps = plan(item, pod("a", item), ended).steps
    assert sum(step.copies for step in steps if isinstance(step, CreateStep)) == 2


def test_no_status_delays_the_first_pods_unless_they_are_rejected() -> None:
    def writes_status(item: Json, *pods: Json, last_rejection: str = "") -> bool:
        steps = plan(item, *pods, last_rejection=last_rejection).steps
        return any(isinstance(step, UpdateStep) for step in steps)

    item = replica_set(2)
    assert not writes_status(item)
    assert writes_status(item, pod("a", item))
    assert writes_status(item, last_rejection="exceeded quota")
    assert writes_status(replica_set(0))
    assert writes_status({**item, "status": {"replicas": 2, "observedGeneration": 1}})


def test_pods_that_do_not_run_are_deleted_first() -> None:
    item = replica_set(1)
    on_node = {"nodeName": "n"}
    ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    pods = (
        pod("ready", item, spec=on_node, status=ready),
        pod("starts", item, spec=on_node),
        pod("waits", item),
    )
    removed = [step.name for step in plan(item, *pods).steps if isinstance(step, DeleteStep)]
    assert removed == ["waits", "starts"]


def test_a_pod_without_a_controller_is_adopted_and_one_with_other_labels_released() -> None:
    item = replica_set(1)
    alone, other = pod("alone"), pod("other", item, app="db")
    record = pod("record", spec={"containers": []})
    steps = plan(item, alone, other, record).steps
    changes = {
        step.name: step for step in steps if isinstance(step, UpdateStep) and not step.subresource
    }
    assert changes.keys() == {"alone", "other"}
    assert changes["alone"].mutate(alone)["metadata"]["ownerReferences"] == [
        new_controller_reference(item)
    ]
    assert changes["other"].mutate(other)["metadata"]["ownerReferences"] == []
    assert not any(isinstance(step, CreateStep) for step in steps)


def test_a_rejection_is_reported_until_a_plan_succeeds() -> None:
    item = replica_set(1)
    (change,) = (
        step for step in plan(item, last_rejection="no quota").steps if isinstance(step, UpdateStep)
    )
    item = change.mutate(item)
    assert item["status"]["conditions"][0]["message"] == "no quota"
    (change,) = (step for step in plan(item).steps if isinstance(step, UpdateStep))
    assert "conditions" not in change.mutate(item)["status"]


def replica_sets_of_a_rollout() -> tuple[Json, Json]:
    old, new = replica_set(1), replica_set(1)
    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d", "uid": "d"}}
    new["metadata"] |= {"name": "new", "uid": "n"}
    for item in (old, new):
        item["metadata"]["ownerReferences"] = [new_controller_reference(owner)]
    return old, new


def test_a_rollout_decodes_each_new_pod_once() -> None:
    """A plan without deletions dropped their summaries, so each step decoded all of them."""
    old, new = replica_sets_of_a_rollout()
    indexers = indexers_of(old, new, pod("a", old), *(pod(f"new-{n}", new) for n in range(20)))
    summaries, decoded = None, []
    for replicas in (0, 1, 0):
        old["spec"]["replicas"] = replicas
        snapshot = CacheSnapshot(indexers.__getitem__, NOW, previous_summaries=summaries)
        ReplicaSetController().plan(old, snapshot)
        summaries = snapshot.summaries
        decoded.append(snapshot.decode_count)
    assert decoded == [2 + 21, 0, 2]  # A scale-down also decodes both ReplicaSets.


def test_a_rollout_first_deletes_the_old_pod_beside_a_new_one() -> None:
    """The new pods were not counted, so a rollout could leave all replicas on one node."""
    old, new = replica_sets_of_a_rollout()
    pods = [pod("a", old), pod("b", old), pod("c", new)]
    for item, node in zip(pods, ("node-1", "node-2", "node-2"), strict=True):
        item["spec"]["nodeName"] = node
    steps = plan(old, new, *pods).steps
    assert [step.name for step in steps if isinstance(step, DeleteStep)] == ["b"]


def test_adoption_replaces_another_reference_to_the_same_owner() -> None:
    """The pod got two references with the same uid."""
    item = replica_set(1)
    orphan = pod("a", item)
    orphan["metadata"]["ownerReferences"][0]["controller"] = False
    adoption = plan(item, orphan).steps[0]
    assert isinstance(adoption, UpdateStep)
    assert adoption.mutate(orphan) == pod("a", item)


def rejected(owner: Json, name: str, age_s: int) -> Json:
    item = pod(name, owner, status=PodRejection("SysctlForbidden", "forbidden").status(pod(name)))
    item["metadata"]["creationTimestamp"] = rfc3339(NOW - timedelta(seconds=age_s))
    return item


@pytest.mark.parametrize(
    ("ages_s", "delay_s", "deleted"),
    [
        ((0, 0, 0), 1, 0),
        ((1,), None, 0),
        ((4, 3, 1), 3, 0),
        (range(4, 30), 60, 0),
        (range(64, 74), None, 3),
    ],
)
def test_rejected_pods_are_replaced_after_a_growing_delay(
    ages_s: Iterable[int], delay_s: int | None, deleted: int
) -> None:
    """A forbidden sysctl made 15 failed pods a second, without end."""
    item = replica_set(3)
    found = plan(item, *(rejected(item, f"p{n}", age_s) for n, age_s in enumerate(ages_s)))
    assert found.requeue_after_s == delay_s
    assert any(isinstance(step, CreateStep) for step in found.steps) == (delay_s is None)
    assert sum(isinstance(step, DeleteStep) for step in found.steps) == deleted


def test_a_pod_that_has_started_ends_the_backoff() -> None:
    item = replica_set(2)
    earlier = (rejected(item, f"p{age_s}", age_s) for age_s in range(1, 5))
    steps = plan(item, *earlier, pod("a", item, status={"phase": "Running"})).steps
    assert any(isinstance(step, CreateStep) for step in steps)


def test_a_stateful_set_keeps_a_rejected_pod_for_a_while() -> None:
    item = replica_set(1) | {"kind": "StatefulSet"}
    item["spec"] |= {
        "podManagementPolicy": "OrderedReady",
        "updateStrategy": {"type": "RollingUpdate"},
        "revisionHistoryLimit": 10,
    }
    for age_s, delay_s in ((3, 7), (10, None)):
        found = StatefulSetController().plan(
            item, snapshot_of(NOW, item, rejected(item, "web-0", age_s))
        )
        assert found.requeue_after_s == delay_s
        assert any(isinstance(step, DeleteStep) for step in found.steps) == (delay_s is None)


@pytest.mark.parametrize(
    ("replicas", "surges", "deleted"), [(2, 1, 0), (3, 1, 0), (2, 2, 1), (0, 1, 3)]
)
def test_one_surge_pod_is_tolerated_and_counts_once_a_replica_is_missing(
    replicas: int, surges: int, deleted: int
) -> None:
    item = replica_set(replicas)
    pods = [pod(f"pod-{number}", item) for number in range(2 + surges)]
    for surge in pods[2:]:
        surge["metadata"]["annotations"] = {SURGE: "true"}
    steps = plan(item, *pods).steps
    assert sum(isinstance(step, DeleteStep) for step in steps) == deleted
    assert not any(isinstance(step, CreateStep) for step in steps)
