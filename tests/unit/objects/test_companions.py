"""A store lease and other keys are written and deleted together with an object."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.unit.objects.conftest import pod

from decube.api.pods.types import Pod, PodStatus
from decube.kit.errors import AlreadyExists, Conflict
from decube.objects.objects import Companions
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    KeyRange,
    KeyValue,
    Put,
    RangeRequest,
)

if TYPE_CHECKING:
    from tests.unit.objects.conftest import Scene

    from decube.store.types import LeaseId

CLAIM = b"claim"
FREE = Compare(KeyRange(CLAIM), CompareTarget.VERSION, CompareOperator.EQUAL, 0)


async def row(scene: Scene, key: bytes) -> KeyValue | None:
    kvs = (await scene.store.range(RangeRequest(range=KeyRange(key)))).kvs
    return kvs[0] if kvs else None


def claiming(lease: LeaseId) -> Companions:
    return Companions(lease=lease, compares=(FREE,), writes=(Put(CLAIM, b"a", lease),))


def running(current: Pod) -> Pod:
    return Pod(current.metadata, current.spec, PodStatus("running"))


async def test_an_object_and_its_companions_are_created_and_deleted_together(scene: Scene) -> None:
    lease = (await scene.store.lease_grant(600)).id
    created = await scene.pods.create(pod("a"), companions=claiming(lease))
    claim = await row(scene, CLAIM)
    assert claim is not None
    assert claim.create_revision == created.metadata.create_version
    assert created.metadata.store_lease == claim.lease == lease
    assert await scene.pods.get("default", "a") == created
    await scene.store.lease_revoke(lease)
    assert await row(scene, CLAIM) is None
    assert not await scene.pods.delete("default", "a")


async def test_a_failed_compare_prevents_all_writes(scene: Scene) -> None:
    lease = (await scene.store.lease_grant(600)).id
    await scene.pods.create(pod("a"), companions=claiming(lease))
    with pytest.raises(Conflict, match="a key that belongs to it"):
        await scene.pods.create(pod("b"), companions=claiming(lease))
    assert not await scene.pods.delete("default", "b")
    with pytest.raises(AlreadyExists):
        await scene.pods.create(pod("a"), companions=claiming(lease))
    with pytest.raises(Conflict, match="a key that belongs to it"):
        await scene.pods.update("default", "a", running, companions=claiming(lease))
    assert (await scene.pods.get("default", "a")).status.phase == ""


async def test_an_object_is_updated_together_with_the_creation_of_another(scene: Scene) -> None:
    before = await scene.pods.create(pod("a"))
    version = before.metadata.resource_version
    update = await scene.pods.prepare_update("default", "a", running, expected=version)
    await scene.pods.create(pod("b"), companions=update)
    assert (await scene.pods.get("default", "a")).status.phase == "running"
    with pytest.raises(Conflict, match="a key that belongs to it"):
        await scene.pods.create(pod("c"), companions=update)
    assert not await scene.pods.delete("default", "c")
    with pytest.raises(Conflict, match="read it again"):
        await scene.pods.prepare_update("default", "a", running, expected=version)


async def test_an_update_keeps_the_store_lease_unless_it_sets_another(scene: Scene) -> None:
    first, second = [(await scene.store.lease_grant(600)).id for _ in range(2)]
    created = await scene.pods.create(pod("a"), companions=Companions(lease=first))
    updated = await scene.pods.update("default", "a", running)
    assert updated.metadata.store_lease == first
    moved = await scene.pods.update("default", "a", running, companions=Companions(lease=second))
    assert moved.metadata.store_lease == second
    assert moved.metadata.create_version == created.metadata.create_version
    await scene.store.lease_revoke(first)
    assert await scene.pods.get("default", "a") == moved


async def test_fields_that_come_from_the_key_are_not_stored_in_the_value(scene: Scene) -> None:
    lease = (await scene.store.lease_grant(600)).id
    await scene.pods.create(pod("a"), companions=Companions(lease=lease))
    await scene.pods.update("default", "a", running)
    stored = await row(scene, b"/decube/pods/default/a")
    assert stored is not None
    for field in (b"resourceVersion", b"createVersion", b"storeLease"):
        assert field not in stored.value
