"""The steps of failovers and switchovers, when agents fail and leaders change.

The records and the fences are in a real store. The objects and the agents are scripted.
"""

from __future__ import annotations

import asyncio
import copy
from contextlib import asynccontextmanager, suppress
from itertools import count
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast, override

import pytest
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX
from tests.unit.replicas.test_plan import Shop

from decube.client.kubernetes.client import KubernetesClient
from decube.kit.clock import ManualClock
from decube.kit.errors import Conflict, Unavailable
from decube.kube.deleted_volumes import DELETION
from decube.kube.fencing.marks import CUT_OFF
from decube.kube.local_volumes import MOVING
from decube.kube.replicated_volumes import COPY_NODE, COPY_OF
from decube.operations.records import OperationRecords
from decube.operations.steps import RunningOperation
from decube.replicas import sessions
from decube.replicas.failover import FailoverAttempt
from decube.replicas.protocol import Age, Demote, Done, Inspect, Seal
from decube.replicas.reconciler import GroupReconciler
from decube.replicas.table import FAILOVERS
from decube.replicas.types import Failover

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping

    from decube.replicas.protocol import Message
    from decube.store.protocol import Store


class HastyClock(ManualClock):
    """A sleep advances it."""

    @override
    async def sleep(self, duration_s: float) -> None:
        await self.advance(duration_s)


class LeaderDies(BaseException):
    """No step handles it."""


def merged(old: Any, patch: Any) -> Any:  # noqa: ANN401 - JSON
    if not isinstance(patch, dict):
        return patch
    fields = (old or {}) | {key: merged((old or {}).get(key), patch[key]) for key in patch}
    return {key: value for key, value in fields.items() if value is not None}


class Api(KubernetesClient):
    """The objects of a `Shop`, with a binder. The leader dies at the request `fatal_request`."""

    def __init__(self, shop: Shop) -> None:
        self.fatal_request, self._requests, self._shop = -1, count(), shop
        self._objects = {"nodes": shop.nodes, "persistentvolumes": shop.volumes}
        self._objects["persistentvolumeclaims"] = shop.claims
        for found in (*shop.volumes.values(), *shop.claims.values()):
            found["metadata"]["resourceVersion"] = "1"
        for volume in shop.volumes.values():
            volume["spec"].setdefault("persistentVolumeReclaimPolicy", "Delete")

    @override
    async def call(self, method: str, path: str, body: Any = None, **_: Any) -> Any:
        if next(self._requests) == self.fatal_request:
            raise LeaderDies
        *_parents, resource, name = path.split("/")
        if method == "DELETE":
            self._shop.pods[0]["spec"]["nodeName"] = ""  # as in its replacement
            return None
        objects = self._objects[resource]
        if method == "PATCH":
            objects[name] = merged(objects[name], body)
            for claim in self._shop.claims.values():
                volume = self._shop.volumes[claim["spec"]["volumeName"]]
                volume["spec"]["claimRef"]["uid"] = claim["metadata"]["uid"]
        return copy.deepcopy(objects[name])

    @override
    async def list(self, resource: Any, query: Mapping[str, str], namespace: str = "") -> Any:
        return [pod for pod in self._shop.pods if pod["spec"]["nodeName"]], ""


class Leader:
    """It stands for the service, the agents and the sessions of each leader in turn."""

    def __init__(self, store: Store) -> None:
        self.shop, self.clock = Shop(), HastyClock()
        self.api, self.agents = Api(self.shop), self
        self.records = OperationRecords(store, self.clock, FAILOVERS)
        self.failing_task: type[Message] | None = None
        self.tasks: list[tuple[str, type[Message]]] = []

    async def ask(self, node: str, task: Message, _kind: type) -> Message:
        self.tasks.append((node, type(task)))
        if type(task) is self.failing_task:
            raise Unavailable("no space left on device")
        return Age(3) if isinstance(task, Inspect | Seal) else Done()

    async def start(self, *, is_lossless: bool) -> None:
        pairing = self.shop.group.pairing()
        assert pairing is not None
        failover = Failover(
            **self.records.new_fields("mover", "shop", "1"),
            source="a",
            target="b",
            volumes=pairing.volumes,
            claim_uids=("data", "wal"),
            is_lossless=is_lossless,
            max_loss_s=120,
        )
        await self.records.create(failover)

    async def attempt(self) -> Failover:
        async def succeed(*_: object) -> None:
            pass

        (stored,) = await self.records.operations()
        rounds: Any = SimpleNamespace(stop=succeed, finish=succeed, ensure=lambda _: rounds)
        running = RunningOperation(self.records, stored)
        return await FailoverAttempt(cast("Any", self), self.api, rounds, running).run()

    def annotations(self, volume: str) -> dict[str, str]:
        return dict(self.shop.volumes[volume]["metadata"]["annotations"])

    def assert_switched(self, *, is_lossless: bool) -> None:
        group = self.shop.group
        assert (group.node, group.mark, group.pods[0]["spec"]["nodeName"]) == ("b", "", "")
        for name in ("data", "wal"):
            old, new = self.annotations(name), self.annotations(f"pvc-{name}-b")
            assert new[COPY_NODE] == "a"
            assert new.keys().isdisjoint({COPY_OF, CUT_OFF, MOVING})
            assert old.keys() >= ({COPY_OF} if is_lossless else {CUT_OFF, DELETION})


@asynccontextmanager
async def switching(*, is_lossless: bool) -> AsyncIterator[Leader]:
    async with embedded() as store:
        leader = Leader(store)
        if not is_lossless:
            leader.shop.silence("a")
        await leader.start(is_lossless=is_lossless)
        yield leader


@pytest.mark.parametrize("is_lossless", [False, True])
@pytest.mark.parametrize("request_number", range(0, 36, 3))
async def test_the_next_leader_completes_it(request_number: int, *, is_lossless: bool) -> None:
    async with switching(is_lossless=is_lossless) as leader:
        leader.api.fatal_request = request_number
        with suppress(LeaderDies):
            await leader.attempt()
        leader.api.fatal_request = -1
        ended = await leader.attempt()
        assert (ended.phase, ended.lost_s) == ("Succeeded", 0 if is_lossless else 3)
        leader.assert_switched(is_lossless=is_lossless)


async def test_a_node_that_returns_before_the_decision_keeps_its_volumes() -> None:
    async with switching(is_lossless=False) as leader:
        leader.shop.nodes["a"]["status"]["conditions"][0]["status"] = "True"
        with pytest.raises(Conflict, match="has returned in time"):
            await leader.attempt()
        assert leader.shop.group.node == "a"


async def test_the_old_volumes_count_as_copies_before_the_new_ones_are_used() -> None:
    async with switching(is_lossless=True) as leader:
        await leader.attempt()
        assert leader.tasks[-2:] == [("a", Demote), ("b", Seal)]


async def test_a_switchover_leaves_a_full_disk() -> None:
    """It failed, since the old node could not record that its volume is now the copy."""
    async with switching(is_lossless=True) as leader:
        leader.failing_task = Demote
        await leader.attempt()
        leader.assert_switched(is_lossless=True)


async def test_a_switchover_gives_way_when_its_node_dies() -> None:
    """It waited for the pods until the copy was too old for a failover without a person."""
    async with switching(is_lossless=True) as leader:
        leader.shop.silence("a")
        with pytest.raises(Unavailable, match="the node a has stopped reporting"):
            await leader.attempt()


async def test_the_rounds_resume_when_the_node_of_the_copy_returns(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """During a reboot of all machines, the drained pods of the next one waited for the backoff."""
    monkeypatch.setattr(sessions, "_RETRY_S_MIN", 3600.0)
    shop, clock, attempts = Shop(), ManualClock(), asyncio.Queue[str]()

    def connect(node: str) -> None:
        attempts.put_nowait(node)
        raise Unavailable("the agent is not connected")

    running = sessions.Sessions(cast("Any", SimpleNamespace(connect=connect)), clock)
    reconciler = GroupReconciler(cast("Any", SimpleNamespace(clock=clock)), Api(shop), running)
    try:
        for ready in ("Unknown", "True"):
            shop.nodes["b"]["status"]["conditions"][0]["status"] = ready
            await reconciler.reconcile(shop.group, shop.nodes)
            await asyncio.wait_for(attempts.get(), WAIT_S_MAX)
    finally:
        await running.stop(*running.running)
