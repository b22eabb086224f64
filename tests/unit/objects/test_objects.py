from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING, cast

import msgspec
import pytest
from tests.unit.objects.conftest import Scene, pod

from decube.api.pods.service import PODS
from decube.api.pods.types import Pod, PodSpec, PodStatus
from decube.kit.clock import ManualClock
from decube.kit.errors import AlreadyExists, Conflict, Corrupt, Invalid, NotFound
from decube.kit.ids import SequentialIds
from decube.model.metadata import ObjectMeta, ResourceVersion
from decube.model.names import Name, Namespace
from decube.objects.codec import UnreadableRows
from decube.objects.objects import ATTEMPTS_MAX, Objects
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.store.protocol import Store
    from decube.store.types import Txn, TxnResult


def set_phase(phase: str) -> Callable[[Pod], Pod]:
    return lambda current: msgspec.structs.replace(current, status=PodStatus(phase))


def set_node(node_name: str) -> Callable[[Pod], Pod]:
    return lambda current: msgspec.structs.replace(current, spec=PodSpec(node_name))


def set_finalizers(*finalizers: str) -> Callable[[Pod], Pod]:
    def change(current: Pod) -> Pod:
        metadata = msgspec.structs.replace(current.metadata, finalizers=finalizers)
        return msgspec.structs.replace(current, metadata=metadata)

    return change


async def test_create_sets_uid_generation_and_times(scene: Scene) -> None:
    created = await scene.pods.create(pod("a", app="web"))
    metadata = created.metadata
    assert metadata.uid == "00000000-0000-4000-8000-000000000001"
    assert metadata.generation == 1
    assert metadata.creation_timestamp == metadata.update_timestamp == "2026-01-01T00:00:00Z"
    assert metadata.resource_version > 0
    assert await scene.pods.get("default", "a") == created


async def test_an_object_is_stored_as_json_without_its_resource_version(scene: Scene) -> None:
    created = await scene.pods.create(pod("a", "team", node_name="n1"))
    found = await scene.store.range(RangeRequest(range=KeyRange(b"/decube/pods/team/a")))
    (row,) = found.kvs
    assert row.mod_revision == created.metadata.resource_version
    stored = json.loads(row.value)
    assert stored["spec"] == {"nodeName": "n1"}
    assert "resourceVersion" not in stored["metadata"]


async def test_create_of_an_existing_object_reports_its_version(scene: Scene) -> None:
    created = await scene.pods.create(pod("a"))
    with pytest.raises(AlreadyExists) as rejected:
        await scene.pods.create(pod("a"))
    assert rejected.value.resource_version == str(created.metadata.resource_version)


async def test_only_one_of_several_concurrent_creates_succeeds(scene: Scene) -> None:
    outcomes = await asyncio.gather(
        *(scene.pods.create(pod("a", phase=str(n))) for n in range(20)), return_exceptions=True
    )
    (winner,) = (outcome for outcome in outcomes if isinstance(outcome, Pod))
    assert await scene.pods.get("default", "a") == winner
    assert sum(isinstance(outcome, AlreadyExists) for outcome in outcomes) == 19


async def test_an_invalid_object_is_not_written(scene: Scene) -> None:
    before = (await scene.store.status()).revision
    with pytest.raises(Invalid):
        await scene.pods.create(pod("a", app="-"))
    created = await scene.pods.create(pod("b"))
    with pytest.raises(Invalid):
        await scene.pods.update("default", "b", set_phase("\n"))
    assert await scene.pods.get("default", "b") == created
    assert (await scene.store.status()).revision == before + 1


@pytest.mark.parametrize(("namespace", "name"), [("default", "A"), ("a.b", "a"), ("", "a")])
async def test_invalid_names_are_rejected(scene: Scene, namespace: str, name: str) -> None:
    with pytest.raises(Invalid):
        await scene.pods.get(namespace, name)


async def test_get_of_an_absent_object_reports_its_name(scene: Scene) -> None:
    with pytest.raises(NotFound, match="pod team/a not found"):
        await scene.pods.get("team", "a")


async def test_update_keeps_the_uid_and_sets_the_update_time(scene: Scene) -> None:
    created = await scene.pods.create(pod("a"))
    await scene.clock.advance(60)
    updated = await scene.pods.update("default", "a", set_phase("running"))
    assert updated.metadata.uid == created.metadata.uid
    assert updated.metadata.creation_timestamp == "2026-01-01T00:00:00Z"
    assert updated.metadata.update_timestamp == "2026-01-01T00:01:00Z"
    assert updated.metadata.resource_version > created.metadata.resource_version
    assert await scene.pods.get("default", "a") == updated


async def test_generation_rises_only_when_the_spec_changes(scene: Scene) -> None:
    await scene.pods.create(pod("a"))
    updated = await scene.pods.update("default", "a", set_phase("running"))
    assert updated.metadata.generation == 1
    for _ in range(2):
        updated = await scene.pods.update("default", "a", set_node("n2"))
        assert updated.metadata.generation == 2


async def test_update_of_an_old_version_is_a_conflict_with_the_current_version(
    scene: Scene,
) -> None:
    created = await scene.pods.create(pod("a"))
    seen = created.metadata.resource_version
    updated = await scene.pods.update("default", "a", set_phase("x"), expected=seen)
    with pytest.raises(Conflict) as rejected:
        await scene.pods.update("default", "a", set_phase("y"), expected=seen)
    assert rejected.value.resource_version == str(updated.metadata.resource_version)
    assert (await scene.pods.get("default", "a")).status.phase == "x"


async def test_only_one_of_several_conditional_updates_of_a_version_succeeds(scene: Scene) -> None:
    created = await scene.pods.create(pod("a"))
    seen = created.metadata.resource_version
    outcomes = await asyncio.gather(
        *(scene.pods.update("default", "a", set_phase(str(n)), expected=seen) for n in range(10)),
        return_exceptions=True,
    )
    assert sum(isinstance(outcome, Pod) for outcome in outcomes) == 1
    assert sum(isinstance(outcome, Conflict) for outcome in outcomes) == 9


class InterruptedStore:
    """A store that runs a given call immediately before each of the next transactions."""

    def __init__(self, store: Store, *interruptions: Callable[[], Awaitable[object]]) -> None:
        self._store = store
        self._interruptions = list(interruptions)

    def __getattr__(self, name: str) -> object:
        return getattr(self._store, name)

    async def txn(self, request: Txn) -> TxnResult:
        if self._interruptions:
            await self._interruptions.pop(0)()
        return await self._store.txn(request)


def objects_with_interruptions(
    scene: Scene, *interruptions: Callable[[], Awaitable[object]]
) -> Objects[Pod]:
    store = cast("Store", InterruptedStore(scene.store, *interruptions))
    return Objects(store, PODS, UnreadableRows(), clock=ManualClock(), ids=SequentialIds())


async def test_an_update_is_applied_again_after_a_concurrent_change(scene: Scene) -> None:
    await scene.pods.create(pod("a"))
    pods = objects_with_interruptions(
        scene, lambda: scene.pods.update("default", "a", set_node("n2"))
    )
    updated = await pods.update("default", "a", set_phase("running"))
    assert (updated.spec.node_name, updated.status.phase) == ("n2", "running")
    assert await scene.pods.get("default", "a") == updated


async def test_a_conditional_update_after_a_concurrent_change_is_a_conflict(scene: Scene) -> None:
    seen = (await scene.pods.create(pod("a"))).metadata.resource_version
    pods = objects_with_interruptions(
        scene, lambda: scene.pods.update("default", "a", set_node("n2"))
    )
    with pytest.raises(Conflict):
        await pods.update("default", "a", set_phase("running"), expected=seen)
    assert (await scene.pods.get("default", "a")).status.phase == ""


async def test_attempts_after_concurrent_changes_are_limited(scene: Scene) -> None:
    await scene.pods.create(pod("a"))
    always = [lambda: scene.pods.update("default", "a", set_phase("x"))] * ATTEMPTS_MAX
    with pytest.raises(Conflict, match=f"{ATTEMPTS_MAX} times"):
        await objects_with_interruptions(scene, *always).update("default", "a", set_node("n2"))
    with pytest.raises(Conflict, match=f"{ATTEMPTS_MAX} times"):
        await objects_with_interruptions(scene, *always).delete("default", "a")


async def test_an_update_after_a_concurrent_deletion_is_not_found(scene: Scene) -> None:
    await scene.pods.create(pod("a"))
    pods = objects_with_interruptions(scene, lambda: scene.pods.delete("default", "a"))
    with pytest.raises(NotFound):
        await pods.update("default", "a", set_phase("x"))


async def test_update_of_an_absent_object_fails_and_delete_returns_false(scene: Scene) -> None:
    with pytest.raises(NotFound):
        await scene.pods.update("default", "a", set_phase("x"))
    assert not await scene.pods.delete("default", "a")


async def test_delete_returns_true_for_an_existing_object(scene: Scene) -> None:
    await scene.pods.create(pod("a"))
    assert await scene.pods.delete("default", "a")
    with pytest.raises(NotFound):
        await scene.pods.get("default", "a")


async def test_delete_of_another_version_is_a_conflict(scene: Scene) -> None:
    created = await scene.pods.create(pod("a"))
    other = ResourceVersion(created.metadata.resource_version + 1)
    with pytest.raises(Conflict):
        await scene.pods.delete("default", "a", expected=other)
    seen = created.metadata.resource_version
    assert await scene.pods.delete("default", "a", expected=seen)


async def test_an_object_is_deleted_when_its_last_finalizer_is_removed(scene: Scene) -> None:
    await scene.pods.create(pod("a"))
    await scene.pods.update("default", "a", set_finalizers("example.com/volume"))
    assert await scene.pods.delete("default", "a")
    present = await scene.pods.get("default", "a")
    assert present.metadata.deletion_timestamp == "2026-01-01T00:00:00Z"
    await scene.pods.update("default", "a", set_finalizers())
    with pytest.raises(NotFound):
        await scene.pods.get("default", "a")


async def test_a_repeated_deletion_of_an_object_with_finalizers_changes_nothing(
    scene: Scene,
) -> None:
    """Each one wrote a new version: a controller that deletes would never come to rest."""
    await scene.pods.create(pod("a"))
    await scene.pods.update("default", "a", set_finalizers("example.com/volume"))
    assert await scene.pods.delete("default", "a")
    marked = await scene.pods.get("default", "a")
    assert await scene.pods.delete("default", "a")
    assert await scene.pods.get("default", "a") == marked


async def test_an_update_that_returns_the_present_object_writes_nothing(scene: Scene) -> None:
    """A controller had no way to find in a conditional write that nothing is to be done."""
    created = await scene.pods.create(pod("a"))
    assert await scene.pods.update("default", "a", lambda current: current) == created
    assert await scene.pods.get("default", "a") == created


async def test_fields_of_a_newer_release_survive_an_update(scene: Scene) -> None:
    """With two releases on one store, each write of the older one removed the newer fields."""
    stored = {
        "future": [1],
        "metadata": {"name": "a", "namespace": "default", "labels": {"x": "1"}, "future": "m"},
        "spec": {"nodeName": "n1", "tolerations": [{"key": "a"}]},
        "status": {"phase": "running", "podIP": "10.0.0.1"},
    }
    await scene.put("/decube/pods/default/a", json.dumps(stored).encode())
    unlabelled = ObjectMeta(name=Name("a"), namespace=Namespace("default"))
    await scene.pods.update("default", "a", lambda _: Pod(unlabelled, PodSpec("n2"), PodStatus("")))
    (row,) = (await scene.store.range(RangeRequest(range=PODS.scope()))).kvs
    found = json.loads(row.value)
    assert found["metadata"].pop("updateTimestamp")
    assert found == {
        "future": [1],
        "metadata": {"name": "a", "namespace": "default", "future": "m", "generation": 1},
        "spec": {"nodeName": "n2", "tolerations": [{"key": "a"}]},
        "status": {"podIP": "10.0.0.1"},
    }


@pytest.mark.parametrize(
    "value",
    [
        b"",
        b"not json",
        b"\xff\xfe",
        b"[]",
        b'{"metadata":{}}',
        b'{"metadata":{"name":"other"}}',
        b'{"metadata":{"name":"a","namespace":"other"}}',
        b'{"metadata":{"name":"a","labels":{"x":1}}}',
    ],
)
async def test_an_unreadable_row_is_reported_counted_and_can_be_deleted(
    scene: Scene, value: bytes
) -> None:
    await scene.put("/decube/pods/default/a", value)
    with pytest.raises(Corrupt, match="stored pod default/a is unreadable"):
        await scene.pods.get("default", "a")
    with pytest.raises(Corrupt):
        await scene.pods.update("default", "a", set_phase("x"))
    with pytest.raises(AlreadyExists):
        await scene.pods.create(pod("a"))
    assert scene.unreadable() == 2
    assert await scene.pods.delete("default", "a")
    assert not await scene.pods.delete("default", "a")
    await scene.pods.create(pod("a"))


@pytest.mark.parametrize(
    ("namespace", "name"),
    [("default", "UPPER"), ("default", "a_b c"), ("default", "x" * 300), ("Odd", "a")],
)
async def test_a_row_with_an_invalid_name_can_be_deleted(
    scene: Scene, namespace: str, name: str
) -> None:
    await scene.put(f"/decube/pods/{namespace}/{name}", b"x")
    assert await scene.pods.delete(namespace, name)
    # If there is no such row, the error describes the invalid name.
    with pytest.raises(Invalid, match="is not a DNS-1123"):
        await scene.pods.delete(namespace, name)


@pytest.mark.parametrize("name", ["", "a\0b", "x" * 1025, "\udcff"])
async def test_a_name_that_cannot_be_part_of_a_key_is_rejected(scene: Scene, name: str) -> None:
    with pytest.raises(Invalid):
        await scene.pods.delete("default", name)
