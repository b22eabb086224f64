"""The owners of a StatefulSet's claims follow `persistentVolumeClaimRetentionPolicy`."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from tests.support.orchestrator.control_plane import new_control_plane
from tests.support.orchestrator.controllers import Json, snapshot_of
from tests.support.orchestrator.sample_objects import sample

from decube.controllers.runtime.plan import CreateStep, DeleteStep, UpdateStep
from decube.controllers.stateful_set.claim_retention import with_retention_policy_owner_refs
from decube.controllers.stateful_set.controller import StatefulSetController
from decube.controllers.stateful_set.pods import claims_from_templates
from decube.kube.kinds import PODS
from decube.kube.metadata import new_controller_reference


def new_object(api_version: str, kind: str, name: str, **metadata: object) -> Json:
    identity = {"name": name, "namespace": "default", "uid": name, "generation": 1}
    return {"apiVersion": api_version, "kind": kind, "metadata": {**identity, **metadata}}


def stateful_set(replicas: int, **policy: str) -> Json:
    spec = {
        "replicas": replicas,
        "selector": {"matchLabels": {"app": "db"}},
        "podManagementPolicy": "OrderedReady",
        "revisionHistoryLimit": 10,
        "updateStrategy": {"type": "OnDelete"},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": []}},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {}}],
        "persistentVolumeClaimRetentionPolicy": policy,
    }
    return {**new_object("apps/v1", "StatefulSet", "db"), "spec": spec}


def claim(**metadata: object) -> Json:
    return {**new_object("v1", "PersistentVolumeClaim", "data-db-0", **metadata), "spec": {}}


NOW = datetime(2026, 1, 1, tzinfo=UTC)
POD = new_object("v1", "Pod", "db-0")
BY_POD, BY_SET = new_controller_reference(POD), new_controller_reference(stateful_set(1))
BY_OTHER_SET = new_controller_reference(new_object("apps/v1", "StatefulSet", "other"))
PLAIN_OWNER = {**BY_OTHER_SET, "controller": False}


@pytest.mark.parametrize(
    ("item", "owners", "expected"),
    [
        (stateful_set(1, whenDeleted="Delete"), [PLAIN_OWNER], [PLAIN_OWNER, BY_SET]),
        (stateful_set(1, whenDeleted="Delete"), [{**BY_SET, "controller": False}], [BY_SET]),
        (stateful_set(0, whenDeleted="Delete"), [BY_SET], [BY_SET]),
        (stateful_set(0, whenDeleted="Delete", whenScaled="Delete"), [BY_SET], [BY_POD]),
        (stateful_set(1, whenScaled="Delete"), [BY_POD], []),
        (stateful_set(0, whenScaled="Delete"), [BY_OTHER_SET], [BY_OTHER_SET]),
        (stateful_set(1), [{**BY_SET, "uid": "former"}], [{**BY_SET, "uid": "former"}]),
    ],
)
def test_a_claim_gets_the_owner_of_the_policy(item: Json, owners: Json, expected: Json) -> None:
    """References to other StatefulSets were removed, and claims of other controllers were taken."""
    updated = with_retention_policy_owner_refs(claim(ownerReferences=owners), item, POD)
    assert updated["metadata"]["ownerReferences"] == expected


@pytest.mark.parametrize(
    ("existing", "is_created"),
    [
        (claim(), True),
        (claim(ownerReferences=[BY_POD]), False),
        (claim(deletionTimestamp="2026-01-01T00:00:00Z"), False),
    ],
)
def test_a_pod_waits_until_its_former_claim_is_deleted(existing: Json, *, is_created: bool) -> None:
    item = stateful_set(1, whenScaled="Delete")
    plan = StatefulSetController().plan(item, snapshot_of(NOW, item, existing))
    created = [step.kind for step in plan.steps if isinstance(step, CreateStep)]
    assert (PODS in created) is is_created


@pytest.mark.parametrize(
    ("policy", "reasons"), [("Delete", ["ConflictingController"]), ("Retain", [])]
)
def test_a_policy_that_another_controller_overrides_is_reported(policy: str, reasons: Json) -> None:
    item = stateful_set(1, whenDeleted=policy)
    owners = [new_controller_reference(item)]
    pod = new_object("v1", "Pod", "db-0", labels={"app": "db"}, ownerReferences=owners)
    pod["metadata"]["creationTimestamp"] = "2026-01-01T00:00:00Z"
    objects = item, pod | {"spec": {}}, claim(ownerReferences=[BY_OTHER_SET])
    plan = StatefulSetController().plan(item, snapshot_of(NOW, *objects))
    assert [event.reason for event in plan.events] == reasons


@pytest.mark.parametrize(("policy", "owners"), [("Delete", [BY_SET]), ("Retain", [])])
def test_a_new_claim_has_its_owner_before_its_pod_exists(policy: str, owners: Json) -> None:
    """The claim of a pod that admission rejected outlived the StatefulSet."""
    (new,) = claims_from_templates(stateful_set(1, whenDeleted=policy), 0).values()
    assert new["metadata"].get("ownerReferences", []) == owners


@pytest.mark.parametrize(("replicas", "is_updated"), [(0, True), (1, False)])
def test_a_claim_keeps_its_owners_while_the_scale_down_waits(
    replicas: int, *, is_updated: bool
) -> None:
    """An eviction of its pod deleted the data, although no other member was available."""
    item = stateful_set(replicas, whenScaled="Delete")
    item["spec"]["ordinals"] = {"start": 1}
    pod = new_object("v1", "Pod", "db-0", labels={"app": "db"}, ownerReferences=[BY_SET])
    snapshot = snapshot_of(NOW, item, pod | {"spec": {}}, claim())
    steps = StatefulSetController().plan(item, snapshot).steps
    steps += [update for step in steps if isinstance(step, DeleteStep) for update in step.after]
    updated = [step.name for step in steps if isinstance(step, UpdateStep)]
    assert ("data-db-0" in updated) is is_updated


def owners_after_plan(item: Json, existing: Json, *, has_pod: bool) -> Json:
    """Return the owners of the claim of the ordinal 0, whose scale-down waits for the ordinal 1."""
    item["spec"]["ordinals"] = {"start": 1}
    pod = new_object("v1", "Pod", "db-0", labels={"app": "db"}, ownerReferences=[BY_SET])
    objects = [item, existing, *[pod | {"spec": {}}] * has_pod]
    plan = StatefulSetController().plan(item, snapshot_of(NOW, *objects))
    for step in plan.steps:
        if isinstance(step, UpdateStep) and step.name == existing["metadata"]["name"]:
            existing = step.mutate(existing)
    return existing["metadata"]["ownerReferences"]


@pytest.mark.parametrize(
    ("policy", "owner", "has_pod", "expected"),
    [
        ({"whenScaled": "Retain"}, BY_POD, True, []),
        ({"whenScaled": "Delete", "whenDeleted": "Retain"}, BY_SET, True, []),
        ({"whenDeleted": "Retain"}, BY_SET, False, []),
        ({"whenDeleted": "Delete"}, BY_SET, False, [BY_SET]),
    ],
)
def test_a_change_to_retain_reaches_the_claims_of_a_scale_down(
    policy: Json, owner: Json, expected: Json, *, has_pod: bool
) -> None:
    """Claims of removed and waiting pods were deleted with a StatefulSet that should keep them."""
    existing = claim(ownerReferences=[owner])
    assert owners_after_plan(stateful_set(1, **policy), existing, has_pod=has_pod) == expected


def test_a_claim_that_is_not_from_a_template_keeps_its_owner() -> None:
    backup = claim(ownerReferences=[BY_SET])
    backup["metadata"]["name"] = "backup-db-0"
    assert owners_after_plan(stateful_set(1), backup, has_pod=False) == [BY_SET]


def test_an_event_names_the_terminating_claim_that_a_pod_waits_for() -> None:
    """Nothing explained the missing pod."""
    item, stuck = stateful_set(1), claim(deletionTimestamp="2026-01-01T00:00:00Z")
    (event,) = StatefulSetController().plan(item, snapshot_of(NOW, item, stuck)).events
    assert event.reason == "FailedCreate"
    assert event.message.endswith("pvc data-db-0 is being deleted")


async def test_a_retained_claim_is_stored_without_owner_references() -> None:
    async with new_control_plane() as plane:
        await plane.create(sample("StatefulSet", "web"))
        await plane.until(lambda: plane.all("PersistentVolumeClaim"), "a claim")
        assert "ownerReferences" not in plane.all("PersistentVolumeClaim")[0]["metadata"]
