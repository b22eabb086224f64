"""The servers' side of fences, on a real store. The test sends the requests of the agents."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

import pytest
from msgspec.structs import replace
from tests.support.store.backends import embedded

from decube.apiserver.handlers.fences import FenceHandler
from decube.controllers.fences import FenceController
from decube.controllers.runtime.controller import ControllerContext
from decube.kit.clock import ManualClock
from decube.kit.ids import RandomIds
from decube.kit.tasks import cancel_and_wait
from decube.kube.errors import StatusError
from decube.kube.fencing.marks import (
    CUT_OFF,
    FENCE_PARTNER,
    FENCING_AGENT,
    FENCING_LABEL,
    SINGLETON,
)
from decube.kube.fencing.protocol import (
    EXPIRY_WAIT_S,
    FenceClaim,
    FenceRequest,
    PodReference,
    singleton_fence,
    volume_fence,
)
from decube.kube.fencing.table import LEDGER, cut_off_volume, read_ledger
from decube.kube.kinds import NAMESPACES, NODES, PERSISTENT_VOLUMES, PODS
from decube.kube.local_volumes import local_volume_path_and_affinity
from decube.kube.metadata import with_annotations
from decube.kube.replicated_volumes import COPY_NODE
from decube.model.recovery import Timeline
from decube.registry.cache.listers import ObjectLister
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.options import WriteOptions
from decube.registry.service import Registry
from decube.store.table import commit
from decube.store.timeline import TIMELINE
from decube.store.types import Put

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.support.orchestrator.controllers import Json

    from decube.kube.fencing.protocol import Verdict
    from decube.store.protocol import Store

OWNER: Final = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "cron", "uid": "1"}
OUT_OF_SERVICE: Final = {"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}


class Servers:
    def __init__(self, store: Store, caches: WatchCacheManager) -> None:
        self.store, self._clock = store, ManualClock()
        self.registry = Registry(store, self._clock, RandomIds())
        self._listers = ObjectLister(store, caches, self._clock)
        self.handler = FenceHandler(store, self._listers)
        self._controller = FenceController(store)
        self._context = ControllerContext(self.registry, caches, self._clock, "fence-controller")

    async def create(self, kind: Json, item: Json) -> Json:
        return await self.registry.create(kind, item, WriteOptions())

    async def add_node(self, name: str) -> None:
        marks = {"labels": {FENCING_LABEL: "true"}, "annotations": {FENCING_AGENT: "new"}}
        await self.create(NODES, {"metadata": {"name": name, **marks}})
        await self.report(name, "True")

    async def report(self, node: str, ready: str, version: str = "new") -> None:
        conditions = [{"type": "Ready", "status": ready}]
        status: Json = {"conditions": conditions, "nodeInfo": {"kubeletVersion": version}}
        options = WriteOptions(subresource="status")
        await self.registry.update(NODES, ("", node), lambda old: old | {"status": status}, options)

    async def declare_off(self, node: str) -> None:
        await self.report(node, "Unknown")
        off: Json = {"spec": {"taints": [OUT_OF_SERVICE]}}
        await self.registry.update(NODES, ("", node), lambda old: old | off, WriteOptions())

    async def add_singleton(
        self, name: str, node: str, value: str = "cron", pull_policy: str = "Always"
    ) -> FenceClaim:
        metadata = {"namespace": "shop", "name": name, "annotations": {SINGLETON: value}}
        metadata["ownerReferences"] = [OWNER | {"controller": True}]  # type: ignore[list-item]
        container = {"name": "main", "image": "cron", "imagePullPolicy": pull_policy}
        spec = {"nodeName": node, "containers": [container]}
        pod = await self.create(PODS, {"metadata": metadata, "spec": spec})
        reference = PodReference("shop", name, pod["metadata"]["uid"])
        return FenceClaim(name, singleton_fence("shop", value), reference)

    async def add_volume(self) -> FenceClaim:
        """Create a volume on `a` with a copy on `b`, and return a claim of its fence."""
        spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"]}
        volume = {
            "metadata": {"name": "data", "annotations": {COPY_NODE: "b"}},
            "spec": {**spec, **local_volume_path_and_affinity("a", "data")},
        }
        await self.create(PERSISTENT_VOLUMES, volume)
        return FenceClaim("db", volume_fence("data"), PodReference("shop", "db", "1"))

    async def withdraw_volume(self) -> None:
        await self.registry.update(
            PERSISTENT_VOLUMES,
            ("", "data"),
            lambda volume: with_annotations(volume, {CUT_OFF: "true"}),
            WriteOptions(),
        )

    async def claim(self, node: str, claim: FenceClaim) -> Verdict:
        await self._listers.wait_until_current((NODES, PODS, PERSISTENT_VOLUMES))
        return (await self.handler.renew_fences(node, FenceRequest((claim,)))).verdicts[claim.id]

    async def confirm(self, node: str) -> None:
        response = await self.handler.renew_fences(node, FenceRequest())
        assert response.to_confirm
        assert not response.renewable
        await self.handler.renew_fences(node, FenceRequest(confirmed=response.to_confirm))

    async def lead(self, duration_s: float) -> None:
        for step_s in (0, 0, duration_s, 0):
            await self._clock.advance(step_s)
            await self._controller.reconcile("fences", self._context)


@asynccontextmanager
async def three_nodes() -> AsyncIterator[Servers]:
    async with embedded() as store:
        caches = WatchCacheManager(store)
        running, servers = asyncio.create_task(caches.run()), Servers(store, caches)
        try:
            await servers.create(NAMESPACES, {"metadata": {"name": "shop"}})
            for name in "abc":
                await servers.add_node(name)
            yield servers
        finally:
            await cancel_and_wait(running)


async def test_the_singleton_of_a_silent_node_is_succeeded_after_confirmation_and_wait() -> None:
    async with three_nodes() as servers:
        old = await servers.add_singleton("old", "a")
        granted = await servers.claim("a", old)
        assert (granted.state, granted.partner in "bc") == ("granted", True)
        await servers.lead(100)
        partner = await servers.registry.get(NODES, "", granted.partner)
        assert FENCE_PARTNER in partner["metadata"]["annotations"]
        new = await servers.add_singleton("new", "b")
        assert "until the pod old on a has stopped" in (await servers.claim("b", new)).message

        await servers.report("a", "Unknown")
        await servers.lead(100)
        assert f"for {granted.partner} to confirm" in (await servers.claim("b", new)).message
        assert (await servers.claim("a", replace(old, term=granted.term))).state == "ended"
        await servers.confirm(granted.partner)
        await servers.lead(EXPIRY_WAIT_S - 1)
        assert (await servers.claim("b", new)).state == "waiting"
        await servers.lead(1)
        assert (await servers.claim("b", new)).state == "granted"
        with pytest.raises(StatusError, match="not found"):
            await servers.registry.get(PODS, "shop", "old")


async def test_a_singleton_stays_if_no_other_node_can_get_its_image() -> None:
    """It was stopped for a successor that could never start, although its node was only cut off."""
    async with three_nodes() as servers:
        await servers.claim("a", await servers.add_singleton("old", "a", pull_policy="Never"))
        await servers.report("a", "Unknown")
        await servers.lead(100)
        pod = await servers.registry.get(PODS, "shop", "old")
        assert "deletionTimestamp" not in pod["metadata"]


async def test_only_a_person_can_stand_in_for_a_partner_that_is_silent_too() -> None:
    async with three_nodes() as servers:
        granted = await servers.claim("a", await servers.add_singleton("old", "a"))
        (third,) = set("bc") - {granted.partner}
        new = await servers.add_singleton("new", third)
        await servers.report("a", "Unknown")
        await servers.report(granted.partner, "Unknown")
        await servers.lead(1000)
        assert (await servers.claim(third, new)).state == "waiting"
        await servers.declare_off("a")
        await servers.lead(EXPIRY_WAIT_S)
        assert (await servers.claim(third, new)).state == "granted"


async def test_a_holder_is_told_to_leave_a_partner_that_is_not_ready() -> None:
    async with three_nodes() as servers:
        claim = await servers.add_singleton("old", "a")
        first = await servers.claim("a", claim)
        await servers.report(first.partner, "Unknown")
        assert (await servers.claim("a", replace(claim, term=first.term))).has_better_partner
        second = await servers.claim("a", replace(claim, id="again", replaces=first.term))
        assert {first.partner, second.partner} == set("bc")


async def test_no_singleton_starts_beside_one_on_a_downgraded_node() -> None:
    async with three_nodes() as servers:
        await servers.add_singleton("old", "a")
        await servers.report("a", "True", version="old")
        new = await servers.add_singleton("new", "b")
        assert "a cannot fence it" in (await servers.claim("b", new)).message
        await servers.lead(1)
        node = await servers.registry.get(NODES, "", "a")
        pod = await servers.registry.get(PODS, "shop", "new")
        assert FENCING_LABEL in pod["spec"]["nodeSelector"]
        assert FENCING_LABEL not in node["metadata"].get("labels", {})


async def test_a_node_gets_only_the_fences_of_its_own_pods_and_volumes() -> None:
    async with three_nodes() as servers:
        own = await servers.add_singleton("own", "a")
        for node, claim in (
            ("b", own),
            ("a", replace(own, fence=singleton_fence("bank", "cron"))),
            ("b", await servers.add_volume()),
        ):
            assert (await servers.claim(node, claim)).state == "waiting"


async def test_the_node_of_a_volume_that_is_cut_off_does_not_get_its_fence_back() -> None:
    async with three_nodes() as servers:
        claim = await servers.add_volume()
        assert (await servers.claim("a", claim)).partner == "b"
        await servers.withdraw_volume()
        assert "for b to confirm" in await cut_off_volume(servers.store, "data")
        await servers.confirm("b")
        assert "certainly cut off" in await cut_off_volume(servers.store, "data")
        await servers.lead(EXPIRY_WAIT_S)
        assert not await cut_off_volume(servers.store, "data")
        assert "is handed over" in (await servers.claim("a", claim)).message


async def test_no_grant_that_began_before_a_volume_was_cut_off_is_stored() -> None:
    async with three_nodes() as servers:
        reading = await read_ledger(servers.store)
        assert not await cut_off_volume(servers.store, "data")
        assert not await reading.rewrite(servers.store, reading.ledger)


@pytest.mark.parametrize("accident", ["restore", "damage"])
async def test_all_nodes_close_their_fences_when_terms_may_be_lost(accident: str) -> None:
    async with three_nodes() as servers:
        claim, store = await servers.add_singleton("old", "a"), servers.store
        granted = await servers.claim("a", claim)
        if accident == "restore":
            await TIMELINE.overwrite(store, Timeline(rolled_back_at="2026-01-01T00:00:00Z"))
        else:
            await commit(store, LEDGER.table.writing(Put(LEDGER.key, b"{")))
        assert (await servers.claim("a", replace(claim, term=granted.term))).state == "ended"
        await servers.confirm("a")
        await servers.confirm("b")
        await servers.lead(1000)
        assert "the store was restored" in (await servers.claim("a", claim)).message
        await servers.confirm("c")
        await servers.lead(EXPIRY_WAIT_S)
        assert (await servers.claim("a", claim)).state == "granted"


async def test_a_singleton_needs_a_name_that_does_not_change() -> None:
    async with three_nodes() as servers:
        with pytest.raises(StatusError, match="must be a name that only these pods have"):
            await servers.add_singleton("old", "a", "true")
        await servers.add_singleton("old", "a")
        with pytest.raises(StatusError, match="may not change on an existing pod"):
            await servers.registry.update(
                PODS,
                ("shop", "old"),
                lambda pod: with_annotations(pod, {SINGLETON: "other"}),
                WriteOptions(),
            )
