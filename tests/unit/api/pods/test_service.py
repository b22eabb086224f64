from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.store.backends import embedded

from decube.access.guard import OpenGuard
from decube.access.users import OWNER
from decube.api.pods.real_pods import RealPods
from decube.api.pods.service import PodChange, PodDraft, Pods, listed_namespace
from decube.kit.errors import Conflict, Denied, Invalid
from decube.model.metadata import parse_resource_version
from decube.store.types import KeyRange, Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


@pytest.fixture
async def pods() -> AsyncIterator[Pods]:
    async with embedded() as store:
        yield Pods(store)


async def test_an_empty_namespace_means_default(pods: Pods) -> None:
    created = await pods.create(PodDraft(name="a", namespace=""))
    assert created.metadata.namespace == "default"
    assert await pods.get("", "a") == created
    assert await pods.delete("", "a")


async def test_an_update_changes_only_the_given_fields(pods: Pods) -> None:
    await pods.create(
        PodDraft(name="a", status="new", node_name="n1", labels={"a": "1"}, annotations={"b": "2"})
    )
    updated = await pods.update("default", "a", PodChange(status="running", labels={"c": "3"}))
    assert updated.status.phase == "running"
    assert updated.spec.node_name == "n1"
    assert updated.metadata.labels == {"c": "3"}
    assert updated.metadata.annotations == {"b": "2"}


async def test_an_update_can_clear_fields(pods: Pods) -> None:
    await pods.create(PodDraft(name="a", status="new", node_name="n1", labels={"a": "1"}))
    updated = await pods.update("default", "a", PodChange(status="", node_name="", labels={}))
    assert (updated.status.phase, updated.spec.node_name) == ("", "")
    assert updated.metadata.labels == {}


async def test_a_resource_version_makes_writes_conditional(pods: Pods) -> None:
    created = await pods.create(PodDraft(name="a"))
    seen = str(created.metadata.resource_version)
    await pods.update("default", "a", PodChange(status="x"), resource_version=seen)
    with pytest.raises(Conflict):
        await pods.update("default", "a", PodChange(status="y"), resource_version=seen)
    with pytest.raises(Conflict):
        await pods.delete("default", "a", resource_version=seen)


async def test_delete_returns_whether_the_pod_existed(pods: Pods) -> None:
    await pods.create(PodDraft(name="a"))
    assert await pods.delete("default", "a")
    assert not await pods.delete("default", "a")


def test_a_star_selects_all_namespaces() -> None:
    assert listed_namespace("*") is None
    assert listed_namespace("") == "default"
    with pytest.raises(Invalid):
        listed_namespace("**")


@pytest.mark.parametrize("text", ["x", "-1", "1.0", " 1", "9223372036854775808", "1" * 5000, "²"])
def test_an_invalid_resource_version_is_rejected(text: str) -> None:
    with pytest.raises(Invalid) as rejected:
        parse_resource_version(text)
    assert rejected.value.field == "resource_version"


async def test_pods_with_containers_do_not_change_without_the_orchestrator() -> None:
    """Under access control, a server without the orchestrator wrote them without admission."""
    pod = {"metadata": {"name": "a", "namespace": "default"}, "spec": {"containers": [{}]}}
    put = Put(b"/decube/pods/default/a", json.dumps(pod).encode())
    guard = OpenGuard()
    guard.is_on = True
    async with embedded() as store:
        pods = Pods(store, real_pods=RealPods(guard))
        await store.txn(Txn(success=(put,)))
        with pytest.raises(Denied, match="the orchestrator is off"):
            await pods.update("default", "a", PodChange(node_name="n1"), user=OWNER)
        with pytest.raises(Denied, match="the orchestrator is off"):
            await pods.delete("default", "a", user=OWNER)
        (row,) = (await store.range(RangeRequest(range=KeyRange(put.key)))).kvs
        assert row.value == put.value
