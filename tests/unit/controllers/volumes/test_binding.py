"""Claims get the volumes that suit them, step by step."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from tests.support.orchestrator.controllers import Json, snapshot_of

from decube.controllers.runtime.plan import ReconcilePlan, UpdateStep
from decube.controllers.volumes.binding import ClaimBindingController, VolumeStatusController

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def volume(name: str, size: str = "1Gi", **spec: Any) -> Json:  # noqa: ANN401
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": name, "uid": name, "labels": {"name": name}, "resourceVersion": "1"},
        "spec": {
            "capacity": {"storage": size},
            "accessModes": ["ReadWriteOnce"],
            "volumeMode": "Filesystem",
            "persistentVolumeReclaimPolicy": "Retain",
            **spec,
        },
        "status": {"phase": "Available"},
    }


def claim(**spec: Any) -> Json:  # noqa: ANN401
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data", "namespace": "default", "uid": "c", "resourceVersion": "1"},
        "spec": {
            "resources": {"requests": {"storage": "1Gi"}},
            "accessModes": ["ReadWriteOnce"],
            "volumeMode": "Filesystem",
            **spec,
        },
        "status": {"phase": "Pending"},
    }


def storage_class(**fields: str) -> Json:
    head = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "fast"}}
    return {**head, "provisioner": "example.com/disks", **fields}


def plan(item: Json, *others: Json) -> ReconcilePlan:
    return ClaimBindingController().plan(item, snapshot_of(NOW, item, *others))


def settle(*items: Json) -> dict[str, Json]:
    """Do all plans until nothing changes."""
    found = {item["metadata"]["name"]: item for item in items}
    planners = {
        "PersistentVolumeClaim": ClaimBindingController(),
        "PersistentVolume": VolumeStatusController(),
    }
    for _ in range(10):
        steps = [
            step
            for item in found.values()
            if item["kind"] in planners
            for step in planners[item["kind"]].plan(item, snapshot_of(NOW, *found.values())).steps
        ]
        if not steps:
            return found
        for step in steps:
            assert isinstance(step, UpdateStep)
            found[step.name] = step.mutate(found[step.name])
    raise AssertionError("the plans have no end")


def test_a_claim_gets_the_smallest_volume_that_suits() -> None:
    volumes = (
        volume("small", "500Mi"),
        volume("large", "5Gi"),
        volume("other", storageClassName="fast"),
        volume("fits", "2Gi"),
        volume("gone", claimRef={"namespace": "default", "name": "x", "uid": "x"}),
    )
    found = settle(claim(), *volumes)
    assert found["data"]["spec"]["volumeName"] == "fits"
    assert found["data"]["status"] == {
        "phase": "Bound",
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "2Gi"},
    }
    phases = {name: item["status"]["phase"] for name, item in found.items()}
    assert phases == {
        "data": "Bound",
        "fits": "Bound",
        "small": "Available",
        "large": "Available",
        "other": "Available",
        "gone": "Released",
    }


def test_a_selector_limits_the_volumes() -> None:
    desired = claim(selector={"matchLabels": {"name": "b"}})
    assert settle(desired, volume("a"), volume("b"))["data"]["spec"]["volumeName"] == "b"


def test_a_reserved_volume_comes_first() -> None:
    reserved = volume("kept", "9Gi", claimRef={"namespace": "default", "name": "data"})
    assert settle(claim(), volume("a"), reserved)["data"]["spec"]["volumeName"] == "kept"


def test_a_claim_waits_for_its_first_consumer() -> None:
    desired = claim(storageClassName="fast")
    kind = storage_class(volumeBindingMode="WaitForFirstConsumer")
    found = plan(desired, kind, volume("a", storageClassName="fast"))
    assert (found.steps, [event.reason for event in found.events]) == ([], ["WaitForFirstConsumer"])


def test_a_claim_with_a_selected_node_reports_that_its_class_was_deleted() -> None:
    waiting = claim(storageClassName="fast")
    waiting["metadata"]["annotations"] = {"volume.kubernetes.io/selected-node": "a"}
    (event,) = plan(waiting).events
    assert event.reason == "ProvisioningFailed"
    assert event.message == 'storageclass.storage.k8s.io "fast" not found'


def test_a_provisioner_learns_that_it_is_needed() -> None:
    found = plan(claim(storageClassName="fast"), storage_class())
    (step,) = found.steps
    assert isinstance(step, UpdateStep)
    changed = step.mutate(claim(storageClassName="fast"))
    name = "volume.kubernetes.io/storage-provisioner"
    assert changed["metadata"]["annotations"][name] == "example.com/disks"
    assert [event.reason for event in found.events] == ["ExternalProvisioning"]


def test_a_claim_without_its_volume_is_lost() -> None:
    bound = settle(claim(), volume("a"))["data"]
    assert settle(bound)["data"]["status"] == {"phase": "Lost"}


def test_a_lost_claim_keeps_the_status_of_its_expansion() -> None:
    bound = settle(claim(), volume("a"))["data"]
    expansion = {"allocatedResourceStatuses": {"storage": "NodeResizePending"}}
    bound["status"] |= expansion
    assert settle(bound)["data"]["status"] == {"phase": "Lost", **expansion}


def test_a_lost_claim_is_pending_again_without_the_annotation_of_its_binding() -> None:
    """A repaired copy of a bound claim stayed Lost, so that its pod was never scheduled."""
    repaired = claim(storageClassName="fast") | {"status": {"phase": "Lost"}}
    found = settle(repaired, storage_class(volumeBindingMode="WaitForFirstConsumer"))
    assert found["data"]["status"] == {"phase": "Pending"}


def test_a_requested_volume_must_suit() -> None:
    found = plan(claim(volumeName="a"), volume("a", "1Mi"))
    assert [event.message for event in found.events] == [
        'Cannot bind to requested volume "a": requested PV is too small'
    ]


def test_a_waiting_claim_without_a_class_gets_a_later_default() -> None:
    default = storage_class()
    default["metadata"]["annotations"] = {"storageclass.kubernetes.io/is-default-class": "true"}
    assert settle(claim(), default)["data"]["spec"]["storageClassName"] == "fast"
    assert not plan(claim(storageClassName=""), default).steps
    assert not plan(claim(), storage_class()).steps
    assert "storageClassName" not in settle(claim(), default, volume("disk"))["data"]["spec"]


def test_concurrent_claims_spread_over_equal_volumes() -> None:
    """All competed for the first volume, so that each round of plans bound only one claim."""
    names = [f"claim-{number}" for number in range(20)]
    claims = [
        {**claim(), "metadata": {**claim()["metadata"], "name": name, "uid": name}}
        for name in names
    ]
    volumes = [volume(f"volume-{number}") for number in range(20)]
    assert plan(claims[0], *volumes).requeue_after_s is not None
    found = settle(*claims, *volumes)
    assert len({found[name]["spec"]["volumeName"] for name in names}) == len(names)


def waiting(**claims: Json) -> ClaimBindingController:
    """Return a controller that has found no volume for these claims."""
    controller = ClaimBindingController()
    for name, item in claims.items():
        item["metadata"]["name"] = name
        assert not controller.plan(item, snapshot_of(NOW, item)).steps
    return controller


def woken(controller: ClaimBindingController, changed: Json, *claims: Json) -> list[str]:
    """Return the names of the claims that an event of a volume or claim enqueues."""
    (watch,) = (watch for watch in controller.watches if watch.kind.kind == changed["kind"])
    (event,) = snapshot_of(NOW, changed).list_undecoded_objects(watch.kind)
    return [name for _, name in watch.keys(event, snapshot_of(NOW, *claims))]


def test_a_free_volume_wakes_one_claim_for_each_request_that_it_satisfies() -> None:
    """It woke all unbound claims, each of which then looked for a volume."""
    claims = {
        "first": claim(),
        "deleted": claim(),
        "second": claim(),
        "large": claim(resources={"requests": {"storage": "5Gi"}}),
        "selects-b": claim(selector={"matchLabels": {"name": "b"}}),
        "other-class": claim(storageClassName="fast"),
    }
    controller = waiting(**claims)
    controller.drop_state_of_deleted_object(("default", "deleted"))
    pending = volume("a") | {"status": {"phase": "Pending"}}
    events = (pending, volume("a"), volume("b", "5Gi"), volume("c"))
    assert [woken(controller, event, *claims.values()) for event in events] == [
        [],
        ["first"],
        ["second", "large", "selects-b"],
        [],
    ]


def test_a_woken_claim_waits_again_if_the_volume_is_gone() -> None:
    controller = waiting(data=claim())
    assert woken(controller, volume("a"), claim()) == ["data"]
    assert controller.plan(claim(), snapshot_of(NOW, claim())).requeue_after_s is None
    assert woken(controller, volume("b"), claim()) == ["data"]


def test_a_woken_claim_hands_over_until_one_finds_no_volume() -> None:
    claims = {name: claim() for name in ("vanished", "deleted", "bound", "waits", "last")}
    controller = waiting(**claims)
    _, deleted, bound, waits, last = claims.values()
    assert woken(controller, volume("a"), deleted, bound, waits, last) == ["deleted"]
    assert woken(controller, deleted, bound, waits, last) == ["deleted", "bound"]
    assert woken(controller, bound, bound, waits, last) == ["bound", "waits"]
    controller.plan(waits, snapshot_of(NOW, waits))
    assert woken(controller, waits, bound, waits, last) == ["waits"]


def test_a_reserved_volume_may_have_another_class() -> None:
    """A claim with the default class got a new, empty volume instead."""
    reserved = volume("kept", claimRef={"namespace": "default", "name": "data"})
    found = settle(claim(storageClassName="fast"), storage_class(), reserved)
    assert found["data"]["spec"].get("volumeName") == "kept"


def test_an_empty_attributes_class_means_none() -> None:
    found = settle(claim(volumeAttributesClassName=""), volume("a"))
    assert found["data"]["status"]["phase"] == "Bound"


def test_a_volume_that_got_another_claim_meanwhile_is_not_released() -> None:
    cached = volume("a", claimRef={"namespace": "default", "name": "old", "uid": "old"})
    stored = volume("a", claimRef={"namespace": "default", "name": "data", "uid": "c"})
    stored["metadata"]["resourceVersion"] = "2"
    (step,) = VolumeStatusController().plan(cached, snapshot_of(NOW, cached)).steps
    assert isinstance(step, UpdateStep)
    assert step.mutate(stored) == stored


def test_a_claim_backs_off_while_its_volume_stays_free() -> None:
    """If a webhook removed `claimRef`, the write was repeated 20 times a second."""
    controller = ClaimBindingController()

    def requeue_after_s(free: Json) -> float | None:
        return controller.plan(claim(), snapshot_of(NOW, claim(), free)).requeue_after_s

    delays_s = [requeue_after_s(volume("a")) for _ in range(12)]
    assert (delays_s[:3], delays_s[-1]) == ([0.05, 0.1, 0.2], 15)
    assert requeue_after_s(volume("b")) == 0.05  # Another claim has taken the first volume.


@pytest.mark.parametrize(
    ("reference", "phase"), [({"name": "data"}, "Released"), ({"namespace": "a"}, "Available")]
)
def test_a_claim_reference_can_be_incomplete(reference: Json, phase: str) -> None:
    """The controller failed with a `KeyError` again and again."""
    assert settle(volume("a", claimRef={"uid": "x", **reference}))["a"]["status"]["phase"] == phase


def test_a_released_volume_fails_if_nothing_can_apply_its_new_reclaim_policy() -> None:
    released = settle(volume("a", claimRef={"namespace": "default", "name": "x", "uid": "x"}))["a"]
    released["spec"]["persistentVolumeReclaimPolicy"] = "Delete"
    assert settle(released)["a"]["status"]["phase"] == "Failed"


def test_a_volume_that_got_another_claim_meanwhile_is_not_unbound() -> None:
    cached = volume("a", claimRef={"namespace": "default", "name": "data", "uid": "c"})
    stored = volume("a", claimRef={"namespace": "default", "name": "new", "uid": "new"})
    (step,) = VolumeStatusController().plan(cached, snapshot_of(NOW, claim(volumeName="b"))).steps
    assert isinstance(step, UpdateStep)
    assert step.mutate(stored) == stored
    assert "uid" not in step.mutate(cached)["spec"]["claimRef"]
