"""ReplicationControllers keep pods like ReplicaSets."""

from __future__ import annotations

from datetime import UTC, datetime

from tests.support.orchestrator.controllers import Json, snapshot_of

from decube.controllers.replica_set import ReplicationControllerController
from decube.controllers.runtime.plan import CreateStep

NOW = datetime(2026, 1, 1, tzinfo=UTC)
CONTROLLER: Json = {
    "apiVersion": "v1",
    "kind": "ReplicationController",
    "metadata": {"name": "web", "namespace": "default", "uid": "r", "generation": 1},
    "spec": {
        "replicas": 2,
        "selector": {"app": "web"},
        "template": {"metadata": {"labels": {"app": "web"}}, "spec": {}},
    },
}


def test_missing_pods_are_created() -> None:
    """No controller ran them, so a ReplicationController never had pods."""
    steps = ReplicationControllerController().plan(CONTROLLER, snapshot_of(NOW, CONTROLLER)).steps
    assert sum(step.copies for step in steps if isinstance(step, CreateStep)) == 2


def test_the_status_has_only_its_own_fields() -> None:
    """A field that is not stored would differ always, and be written again and again."""
    item = {**CONTROLLER, "spec": {**CONTROLLER["spec"], "replicas": 0}}
    item["status"] = {"replicas": 0, "observedGeneration": 1}
    assert not ReplicationControllerController().plan(item, snapshot_of(NOW, item)).steps
