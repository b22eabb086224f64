"""What changes in the source between two runs neither starts a workload nor loses files."""

from __future__ import annotations

import pytest
from tests.unit.object_transfer.test_plan import (
    POD,
    arrived,
    changed,
    claim,
    copies_of,
    item,
    plan_of,
    using,
    workload,
)

from decube.object_transfer import changes
from decube.object_transfer.holds import is_idle, released
from decube.object_transfer.items import DATA, Item
from decube.object_transfer.plan import Target


def target_with(*current: Item) -> Target:
    return Target({entry.kind.resource for entry in current}, {e.key: e for e in current})


@pytest.mark.parametrize(
    ("running", "idle"),
    [
        (
            item("CronJob a/b", spec={"suspend": False, "jobTemplate": workload("Job b").obj}),
            {"suspend": True},
        ),
        (workload("StatefulSet a/b", volumes=using("data")), {"replicas": 0}),
    ],
)
def test_a_workload_that_the_source_resumes_is_held(running: Item, idle: dict[str, object]) -> None:
    """The update resumed the copy too, which then ran twice, or on an empty volume."""
    current = arrived(copies_of(claim("data"), changed(running, {"spec": idle})).all[-1])
    plan = plan_of(claim("data"), running, target=target_with(current, arrived_claim()))
    (copy,) = plan.held
    updated = changed(current, changes.update_patch(copy, current, {}))
    assert is_idle(updated)
    assert released(updated).get("spec") == running.get("spec")


def arrived_claim() -> Item:
    return arrived(copies_of(claim("data")).all[0])


def test_a_claim_that_the_source_binds_later_waits_for_its_files() -> None:
    """No later plan named its volume."""
    (unbound,) = copies_of(changed(claim("data"), {"spec": {"volumeName": None}})).all
    current = arrived(unbound)
    plan = plan_of(claim("data"), target=target_with(current))
    assert [move.key for move in plan.moves] == plan.writes == [current.key]
    patch = changes.update_patch(plan.copies.all[0], current, {})
    assert patch["metadata"]["annotations"][DATA] == "pending"


def test_only_copied_files_take_a_volume_off_the_plan() -> None:
    own = changed(claim("data"), {"metadata": {"uid": "of the target"}})
    filled = changed(arrived_claim(), {"metadata": {"annotations": {DATA: "copied"}}})
    assert plan_of(claim("data"), target=target_with(own)).moves
    assert not plan_of(claim("data"), target=target_with(filled)).moves


def test_a_held_job_whose_original_has_ended_is_named() -> None:
    """The plan was silent, and `decube migrate start jobs` ran it a second time."""
    pod = item("Pod a/once", spec={**POD, "restartPolicy": "Never"})
    target = target_with(*map(arrived, copies_of(pod, workload("Job a/expired")).all))
    plan = plan_of(changed(pod, {"status": {"phase": "Succeeded"}}), target=target)
    assert {note.subject for note in plan.warnings} == {"pod a/once", "job a/expired"}
    assert not plan_of(pod, workload("Job a/expired"), target=target).warnings


def test_claims_that_scaling_down_deletes_get_a_warning() -> None:
    """The manual's step "scale them to zero" would delete the only copy of the files."""
    policy = {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}
    (note,) = plan_of(changed(workload("StatefulSet a/db"), {"spec": policy})).warnings
    assert "deletes its claims" in note.reason


def test_the_operator_of_a_cron_job_is_held() -> None:
    """It would resume the suspended copy."""
    database = item("Database a/database")
    binding = {
        "roleRef": {"kind": "ClusterRole", "name": "role"},
        "subjects": [{"kind": "ServiceAccount", "namespace": "b", "name": "default"}],
    }
    copies = copies_of(
        database,
        item("CronJob a/backup", database, spec={"jobTemplate": workload("Job b").obj}),
        item("ClusterRole role", rules=[{"apiGroups": ["example.com"], "verbs": ["update"]}]),
        item("ClusterRoleBinding binding", None, **binding),
        workload("Deployment b/operator"),
    )
    assert {copy.key.name for copy in copies.all if copy.hold} == {"backup", "operator"}
