"""An agent's watches share one stream, which carries only what it needs and may see."""

from __future__ import annotations

import asyncio
import json
from contextlib import asynccontextmanager, closing
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.node import QuickEtcd
from tests.support.old_release import OLDEST_MIXED, extract_old_program
from tests.support.orchestrator.server import Orchestrator
from tests.support.users import logged_in
from tests.support.waiting import WAIT_S_MAX

from decube.agent.node_state.watch_stream import WatchStream
from decube.client.http_client import Request, split_lines
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.informer import Informer
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kit.tasks import cancel_and_wait
from decube.kube.kinds import CONFIG_MAPS, ENDPOINT_SLICES, NODES, PODS, SECRETS
from decube.kube.watch_stream.messages import watch_stream_path
from decube.kube.watch_stream.views import PEER_VIEW, peer_view

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator
    from pathlib import Path

Json = dict[str, Any]
PATH = watch_stream_path("one")
PEERS = {"resource": "nodes", "view": "peer"}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("watches")) as found:
        found.ensure_started()
        yield found


@asynccontextmanager
async def clients(server: Orchestrator) -> AsyncIterator[tuple[KubernetesClient, KubernetesClient]]:
    """Yield those of the administrator, and of the node `one`."""
    config = load_client_config(server.kubeconfig)
    headers = (("impersonate-user", "system:node:one"), ("impersonate-group", "system:nodes"))
    with (
        closing(KubernetesClient(config)) as admin,
        closing(KubernetesClient(config._replace(headers=headers))) as node,
    ):
        async with asyncio.timeout(3 * WAIT_S_MAX):
            yield admin, node


class RawStream:
    """The events of a stream, each with the index of its `watch`."""

    def __init__(self, chunks: AsyncIterator[bytes]) -> None:
        self._events = self._read(chunks)

    async def _read(self, chunks: AsyncIterator[bytes]) -> AsyncIterator[Json]:
        index = 0
        async for lines in split_lines(chunks):
            for event in map(json.loads, lines):
                if event["type"] == "WATCH":
                    index = event["index"]
                elif event["type"] != "OPENED":
                    yield {**event, "watch": index}

    async def next(self) -> Json:
        return await anext(self._events)

    async def initial_events(self) -> list[Json]:
        events = [await self.next()]
        while events[-1]["type"] not in ("SYNCED", "ENDED"):
            events.append(await self.next())
        return events


@asynccontextmanager
async def raw_stream(api: KubernetesClient, *watches: Json) -> AsyncIterator[RawStream]:
    body = json.dumps({"watches": [w if "spec" in w else {"spec": w} for w in watches]}).encode()
    async with api.stream(Request("POST", PATH, body), WAIT_S_MAX) as (response, chunks):
        assert response.status == 200, response.body
        yield RawStream(chunks)


def named(resource: str, name: str, view: str = "version") -> Json:
    selector = f"metadata.name={name}"
    return {"resource": resource, "view": view, "namespace": "default", "fieldSelector": selector}


async def create_node(admin: KubernetesClient, name: str) -> None:
    await admin.create(NODES, "", {"metadata": {"name": name}})
    await admin.call("GET", NODES.path(""))  # A list waits for the watch cache.


async def test_only_a_change_of_the_pod_network_is_an_event_of_a_peer(server: Orchestrator) -> None:
    async with clients(server) as (admin, node):
        await create_node(admin, "peer")
        async with raw_stream(node, PEERS) as stream:
            await stream.initial_events()
            await admin.patch(NODES, "", "peer", {"metadata": {"annotations": {"a": "b"}}})
            await admin.patch(
                NODES, "", "peer", {"status": {"images": [{"names": ["a"]}]}}, "status"
            )
            addresses = [{"type": "InternalIP", "address": "192.0.2.7"}]
            await admin.patch(NODES, "", "peer", {"status": {"addresses": addresses}}, "status")
            event = await stream.next()
            assert event["object"]["status"] == {"addresses": addresses, "conditions": []}
            assert event["object"] == peer_view(await admin.get(NODES, "", "peer"))
            await admin.delete(NODES, "", "peer")
            assert await stream.next() == {"type": "DELETE", "key": ["", "peer"], "watch": 0}


async def test_each_watch_has_the_permissions_of_the_node_authorizer(server: Orchestrator) -> None:
    async with clients(server) as (admin, node):
        for name in ("mounted", "foreign"):
            secret = {"metadata": {"name": name}, "stringData": {"password": "hunter2"}}
            await admin.create(SECRETS, "default", secret)
        spec = {
            "nodeName": "one",
            "containers": [{"name": "main", "image": "none"}],
            "volumes": [{"name": "keys", "secret": {"secretName": "mounted"}}],
        }
        async with raw_stream(
            node, {"resource": "pods", "fieldSelector": "spec.nodeName=one"}
        ) as pods:
            await pods.initial_events()
            await admin.create(PODS, "default", {"metadata": {"name": "user"}, "spec": spec})
            assert (await pods.next())["object"]["spec"]["volumes"][0]["name"] == "keys"
        rejected = (
            named("secrets", "foreign"),
            named("secrets", "mounted", view=""),
            named("secrets", "mounted") | {"namespace": "kube-system"},
            {"resource": "secrets", "view": "version", "namespace": "default"},
            {"resource": "pods"},
            {"resource": "pods", "fieldSelector": "spec.nodeName=two"},
            {"resource": "nodes"},
            PEERS | {"labelSelector": "a=b"},
            PEERS | {"fieldSelector": "nonsense"},
            {"resource": "unknown"},
        )
        async with raw_stream(node, named("secrets", "mounted"), *rejected, PEERS) as stream:
            _, put, _ = await stream.initial_events()
            assert put["object"].keys() == {"metadata", "immutable"}
            for index in range(1, len(rejected) + 1):
                assert await stream.initial_events() == [{"type": "ENDED", "watch": index}]
            await stream.initial_events()
            await admin.patch(SECRETS, "default", "mounted", {"stringData": {"password": "new"}})
            assert (await stream.next())["hash"] != put["hash"]

            await admin.delete(PODS, "default", "user", {"gracePeriodSeconds": 0})
            assert await stream.next() == {"type": "ENDED", "watch": 0}
            await admin.patch(SECRETS, "default", "mounted", {"stringData": {"password": "newer"}})
            await create_node(admin, "later")
            assert (await stream.next())["key"] == ["", "later"]


async def test_invalid_requests_are_rejected(server: Orchestrator) -> None:
    async with clients(server) as (_, node):
        too_many = json.dumps({"watches": [{"spec": PEERS}] * 2001}).encode()
        for body in (b"", b"[]", b'{"watches": [{}]}', too_many):
            assert (await node.send(Request("POST", PATH, body))).status == 400
        other = Request("POST", watch_stream_path("two"), b'{"watches": []}')
        assert (await node.send(other)).status == 403


@asynccontextmanager
async def following(
    api: KubernetesClient, *informers: Informer[Any]
) -> AsyncIterator[list[tuple[str, bool]]]:
    """Run informers like an agent. Yield their changes: the name, and whether it exists."""
    stream = api.multiplexer = WatchStream(api, "one")
    seen: list[tuple[str, bool]] = []

    async def follow(informer: Informer[Any]) -> None:
        async for changes in informer.changes():
            seen.extend((name, item is not None) for (_, name), item in changes)

    tasks = [asyncio.create_task(run) for run in (stream.run(), *map(follow, informers))]
    try:
        yield seen
        assert not any(task.done() for task in tasks)
    finally:
        await cancel_and_wait(*tasks)


async def until(condition: Callable[[], object]) -> None:
    while not condition():  # noqa: ASYNC110 - `clients` has the limit
        await asyncio.sleep(0.02)


def endpoint_slice(name: str, *numbers: int) -> Json:
    endpoints = [{"addresses": [f"10.240.0.{number}"]} for number in numbers]
    return {"metadata": {"name": name}, "addressType": "IPv4", "endpoints": endpoints}


async def test_a_slice_changes_by_its_endpoints(server: Orchestrator) -> None:
    async with clients(server) as (admin, node):
        await admin.create(ENDPOINT_SLICES, "default", endpoint_slice("web", *range(1, 101)))
        informer, key = Informer(node, ENDPOINT_SLICES), ("default", "web")
        async with (
            following(node, informer),
            raw_stream(node, {"resource": "endpointslices"}) as raw,
        ):
            await raw.initial_events()
            await until(lambda: key in informer.objects)
            for numbers in ((*range(1, 50), 200, *range(51, 101)), (3, 2, 2, 9), (), (7,)):
                new = endpoint_slice("web", *numbers)
                stored = await admin.patch(ENDPOINT_SLICES, *key, new)
                stored["metadata"].pop("managedFields", None)
                assert len(json.dumps(await raw.next())) < 600
                await until(lambda stored=stored: informer.objects[key] == stored)  # type: ignore[misc]


async def test_watches_resume_after_a_restart_without_a_list(server: Orchestrator) -> None:
    async with clients(server) as (admin, node):
        for name in ("kept", "removed"):
            await create_node(admin, name)
        async with raw_stream(node, PEERS) as stream:
            puts = [event for event in await stream.initial_events() if event["type"] == "PUT"]
        digests: dict[int, int] = {}
        for put in puts:
            digests[put["hash"] % 256] = digests.get(put["hash"] % 256, 0) ^ put["hash"]
        informer = Informer(node, NODES, transform=peer_view, view=PEER_VIEW)
        async with following(node, informer) as seen:
            await until(lambda: seen)
            seen.clear()
            server.kill()
            server.ensure_started()  # It blocks, so the informer misses what follows.
            server.kubectl("delete", "node", "removed")
            await until(lambda: seen)
            assert seen == [("removed", False)]
        async with raw_stream(node, {"spec": PEERS, "digests": digests}) as stream:
            assert [event["type"] for event in await stream.initial_events()] == ["RESET", "SYNCED"]


async def test_watches_follow_a_restore(server: Orchestrator) -> None:
    decube = logged_in(server, "admin")
    async with clients(server) as (admin, node):
        for name in ("deleted", "changed"):
            await admin.create(ENDPOINT_SLICES, "default", endpoint_slice(name, 1))
        assert decube("snapshots", "create", "before").returncode == 0
        informer = Informer(node, ENDPOINT_SLICES)

        def endpoint_counts() -> list[int]:
            found = (informer.objects.get(("default", n)) for n in ("deleted", "changed", "added"))
            return [len(item["endpoints"]) if item else 0 for item in found]

        async with following(node, informer):
            await admin.delete(ENDPOINT_SLICES, "default", "deleted")
            await admin.patch(
                ENDPOINT_SLICES, "default", "changed", endpoint_slice("changed", 1, 2)
            )
            await admin.create(ENDPOINT_SLICES, "default", endpoint_slice("added", 1))
            await until(lambda: endpoint_counts() == [0, 2, 1])
            assert decube("snapshots", "restore", "before", "--yes").returncode == 0
            await until(lambda: endpoint_counts() == [1, 1, 0])


async def test_a_stream_has_few_copies_of_a_resource(server: Orchestrator) -> None:
    async with clients(server) as (_, node), raw_stream(node, *[PEERS] * 9) as stream:
        ends = [(await stream.initial_events())[-1]["type"] for _ in range(9)]
    assert ends == [*["SYNCED"] * 8, "ENDED"]


async def test_further_conditions_do_not_multiply_the_views_of_an_object(
    server: Orchestrator,
) -> None:
    """Each of 2,000 such watches had its own view, which decoded every change of the object."""
    tunnel = named("configmaps", "decube-pod-network") | {"namespace": "kube-system"}
    bundles = {"resource": "clustertrustbundles", "view": "version"}
    carried = tunnel, bundles | {"fieldSelector": "spec.signerName=example.com/a"}
    rejected = (
        tunnel | {"labelSelector": "a!=1"},
        bundles | {"fieldSelector": "metadata.name=a,metadata.name!=1"},
        bundles | {"fieldSelector": "metadata.name!=1"},
    )
    async with clients(server) as (_, node), raw_stream(node, *carried, *rejected) as stream:
        ends = [(await stream.initial_events())[-1]["type"] for _ in (*carried, *rejected)]
    assert ends == ["SYNCED"] * len(carried) + ["ENDED"] * len(rejected)


async def test_the_stream_opens_on_an_etcd_that_reports_no_progress(tmp_path: Path) -> None:
    """The cache of a quiet kind never reached the store's revision, so no stream opened."""
    with (
        QuickEtcd(tmp_path, version="3.4") as etcd,
        Orchestrator(
            tmp_path, DECUBE_STORE_BACKEND="etcd", DECUBE_STORE_ENDPOINTS=etcd.etcd_address
        ) as server,
    ):
        etcd.ensure_started()
        server.ensure_started()
        async with clients(server) as (admin, node):
            await create_node(admin, "peer")
            await admin.create(CONFIG_MAPS, "default", {"metadata": {"name": "later"}})
            async with raw_stream(node, PEERS, {"resource": "services"}) as stream:
                for _ in range(2):
                    assert (await stream.initial_events())[-1]["type"] == "SYNCED"


async def test_informers_follow_an_upgrade_and_a_rollback_of_the_server(tmp_path: Path) -> None:
    (tmp_path / "release").mkdir()
    with (
        QuickEtcd(tmp_path) as etcd,
        Orchestrator(
            tmp_path, DECUBE_STORE_BACKEND="etcd", DECUBE_STORE_ENDPOINTS=etcd.etcd_address
        ) as server,
    ):
        etcd.ensure_started()
        new, old = server.command[0], str(extract_old_program(tmp_path / "release", OLDEST_MIXED))
        server.command[0] = old
        server.ensure_started()
        async with clients(server) as (admin, node):
            await create_node(admin, "kept")
            await create_node(admin, "0")
            peers = Informer(node, NODES, transform=peer_view, view=PEER_VIEW)
            query = {"fieldSelector": "metadata.name=decube-pod-network"}
            tunnel = Informer(node, CONFIG_MAPS, query, namespace="kube-system")
            async with following(node, peers, tunnel) as seen:
                await until(lambda: len(peers.objects) == 2)
                for number, program in enumerate((new, old), 1):
                    server.stop()
                    server.command[0] = program
                    server.ensure_started()
                    server.kubectl("delete", "node", str(number - 1))
                    await create_node(admin, str(number))
                    names = {("", "kept"), ("", str(number))}
                    await until(lambda names=names: peers.objects.keys() == names)  # type: ignore[misc]
                assert ("kept", False) not in seen
