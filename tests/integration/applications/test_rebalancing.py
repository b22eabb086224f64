"""Replicas move to a node that joins, beside the real controllers, scheduler and admission.

The Deployments belong to no application, so that the server's own rebalancer leaves them to that of
the test, whose clock the test controls.
"""

from __future__ import annotations

import asyncio
import json
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.placement import simulation_of
from tests.support.orchestrator.server import Orchestrator
from tests.support.waiting import WAIT_S_MAX

from decube.applications.names import REBALANCE_ANNOTATION
from decube.applications.placement.rebalancer import SETTLE_S, Rebalancer
from decube.applications.placement.rebalancing import is_steady
from decube.applications.placement.replicas import REBALANCE_FAILURE, Replicas, group_replicas
from decube.client.kubernetes.own_api import connect
from decube.kit.clock import ManualClock
from decube.kube.kinds import DEPLOYMENTS, NODES, PODS, REPLICA_SETS
from decube.kube.metadata import name_of
from decube.kube.pods import is_ready

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.placement.simulation import Simulation

OLD, NEW = "simulated-0", "simulated-1"
WEB = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "web", "annotations": {REBALANCE_ANNOTATION: "true"}},
    "spec": {
        "replicas": 2,
        "selector": {"matchLabels": {"app": "web"}},
        "template": {
            "metadata": {"labels": {"app": "web"}},
            "spec": {"containers": [{"name": "main", "image": "web:1"}]},
        },
    },
}


class Lab:
    """A namespace with two replicas on one node, and the leader's steps."""

    def __init__(self, server: Orchestrator, api: KubernetesClient, namespace: str) -> None:
        self._server, self._api, self._namespace = server, api, namespace
        self._clock = ManualClock()
        self.change_leader()

    def change_leader(self) -> None:
        self._rebalancer = Rebalancer(self._api, self._simulate, self._clock)

    def kubectl(self, *arguments: str, given: str = "") -> str:
        return self._server.kubectl("-n", self._namespace, *arguments, given=given)

    async def _simulate(self) -> Simulation:
        nodes, pods = await self._api.list(NODES, {}), await self._api.list(PODS, {})
        return simulation_of(*nodes[0], *pods[0])

    async def read(self) -> list[Replicas]:
        deployments, _ = await self._api.list(DEPLOYMENTS, {}, self._namespace)
        replica_sets, _ = await self._api.list(REPLICA_SETS, {}, self._namespace)
        pods, _ = await self._api.list(PODS, {}, self._namespace)
        return group_replicas(deployments, replica_sets, pods)

    async def wait(self, holds: Callable[[Replicas], object]) -> Replicas:
        async with asyncio.timeout(WAIT_S_MAX):
            while not (len(found := await self.read()) == 1 and holds(found[0])):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        return found[0]

    async def step(self, after_s: float = 0.0) -> Replicas:
        await self._clock.advance(after_s)
        await self._rebalancer.step(await self.read(), (await self._api.list(NODES, {}))[0])
        return (await self.read())[0]

    async def start_move(self) -> None:
        assert not (await self.step()).surges
        assert (await self.step(SETTLE_S)).surges
        await self.wait(lambda web: is_ready(web.surges[0]))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as running:
        running.ensure_started()
        with running.simulated_nodes(2):
            running.wait_until_pods_are_scheduled()
            yield running


@pytest.fixture
async def lab(server: Orchestrator, request: pytest.FixtureRequest) -> AsyncIterator[Lab]:
    namespace = request.node.name.replace("_", "-")[:40].strip("-")
    with connect(server.kubeconfig) as api:
        made = Lab(server, api, namespace)
        made.kubectl("create", "namespace", namespace)
        made.kubectl("cordon", NEW)
        made.kubectl("create", "-f-", given=json.dumps(WEB))
        await made.wait(lambda web: is_steady(web) and web.per_node == {OLD: 2})
        made.kubectl("uncordon", NEW)
        async with asyncio.timeout(WAIT_S_MAX):
            while (await api.get(NODES, "", NEW))["spec"].get("taints"):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        yield made


async def test_the_new_pod_is_ready_first_also_under_another_leader(lab: Lab) -> None:
    lab.kubectl("create", "pdb", "web", "--selector=app=web", "--min-available=2")
    await lab.start_move()
    lab.change_leader()
    assert (await lab.step()).per_node == {OLD: 2}
    lab.kubectl("wait", "pdb/web", "--for=jsonpath={.status.disruptionsAllowed}=1")
    web = await lab.step(5)
    assert (web.per_node, len(web.surges)) == ({OLD: 1}, 1)
    web = await lab.step()
    assert (web.per_node, web.surges) == ({OLD: 1, NEW: 1}, [])
    assert not (await lab.step(3600)).surges


async def test_a_budget_keeps_the_old_pod_and_attempts_get_rare(lab: Lab) -> None:
    before = list(map(name_of, (await lab.step()).pods))
    lab.kubectl("create", "pdb", "web", "--selector=app=web", "--min-available=3")
    await lab.start_move()
    await lab.step()
    assert (await lab.step(60)).surges
    web = await lab.step(600)
    assert (list(map(name_of, web.pods)), web.surges) == (before, [])
    assert "disruption budget" in web.failure(REBALANCE_FAILURE)
    await lab.step()
    assert not (await lab.step(2 * SETTLE_S)).surges


async def test_a_full_quota_is_reported(lab: Lab) -> None:
    lab.kubectl("create", "quota", "small", "--hard=pods=2")
    lab.kubectl("wait", "quota/small", "--for=jsonpath={.status.used.pods}=2")
    await lab.step()
    web = await lab.step(SETTLE_S)
    assert (web.surges, "exceeded quota" in web.failure(REBALANCE_FAILURE)) == ([], True)


async def test_a_rollout_ends_a_move_even_without_the_leader(lab: Lab) -> None:
    await lab.start_move()
    lab.kubectl("set", "image", "deployment/web", "main=web:2")
    await lab.wait(lambda web: is_steady(web) and not web.surges)
