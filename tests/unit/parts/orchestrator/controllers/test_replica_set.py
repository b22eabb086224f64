"""A ReplicaSet has the number of pods that it wants."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from tests.support.controllers import world_of

from decube.parts.orchestrator.controllers.replica_set import ReplicaSets
from decube.parts.orchestrator.controllers.runtime.plan import Change, Create, Plan, Remove
from decube.parts.orchestrator.model.metadata import controller_reference

Object = dict[str, Any]
NOW = datetime(2026, 1, 1, tzinfo=UTC)


def replica_set(replicas: int) -> Object:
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


def pod(name: str, owner: Object | None = None, app: str = "web", **rest: object) -> Object:
    metadata = {
        "name": name,
        "namespace": "default",
        "uid": name,
        "labels": {"app": app},
        "creationTimestamp": "2026-01-01T00:00:00Z",
        "ownerReferences": [controller_reference(owner)] if owner else [],
    }
    spec = {"containers": [{"name": "web"}]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, **rest}


def plan(item: Object, *pods: Object, refusal: str = "") -> Plan:
    return ReplicaSets().plan(item, world_of(NOW, item, *pods, refusal=refusal))


def test_missing_pods_are_created() -> None:
    item = replica_set(3)
    ended = pod("b", item, status={"phase": "Failed"})
    steps = plan(item, pod("a", item), ended).steps
    assert sum(step.copies for step in steps if isinstance(step, Create)) == 2


def test_pods_that_do_not_run_are_deleted_first() -> None:
    item = replica_set(1)
    on_node = {"nodeName": "n"}
    ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    pods = (
        pod("ready", item, spec=on_node, status=ready),
        pod("starts", item, spec=on_node),
        pod("waits", item),
    )
    removed = [step.name for step in plan(item, *pods).steps if isinstance(step, Remove)]
    assert removed == ["waits", "starts"]


def test_a_pod_without_a_controller_is_adopted_and_one_with_other_labels_released() -> None:
    item = replica_set(1)
    alone, other = pod("alone"), pod("other", item, app="db")
    record = pod("record", spec={"containers": []})
    steps = plan(item, alone, other, record).steps
    changes = {
        step.name: step for step in steps if isinstance(step, Change) and not step.subresource
    }
    assert changes.keys() == {"alone", "other"}
    assert changes["alone"].change(alone)["metadata"]["ownerReferences"] == [
        controller_reference(item)
    ]
    assert changes["other"].change(other)["metadata"]["ownerReferences"] == []
    assert not any(isinstance(step, Create) for step in steps)


def test_a_refusal_is_shown_until_it_is_over() -> None:
    item = replica_set(1)
    (change,) = (one for one in plan(item, refusal="no quota").steps if isinstance(one, Change))
    item = change.change(item)
    assert item["status"]["conditions"][0]["message"] == "no quota"
    (change,) = (one for one in plan(item).steps if isinstance(one, Change))
    assert "conditions" not in change.change(item)["status"]
