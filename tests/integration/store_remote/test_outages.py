"""A remote store during outages of its servers and network."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

import pytest
from tests.support.network.tcp_proxy import TcpProxy
from tests.support.node import EtcdProcess, NodeProcess
from tests.support.store.backends import (
    Scene,
    embedded,
    remote,
    serving,
    take_events,
    when_available,
)
from tests.support.waiting import WAIT_S_MAX
from tools.ports import free_port

from decube.kit.errors import Closed, Compacted, Unavailable
from decube.store.embedded import EtcdListenerOptions
from decube.store.remote import RemoteOptions, RemoteStore
from decube.store.types import KeyRange, Revision, WatchBatch, WatchRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from decube.store.embedded import EmbeddedStore


@pytest.fixture
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdProcess]:
    with EtcdProcess(tmp_path_factory.mktemp("etcd")) as process:
        process.ensure_started()
        yield process


@pytest.fixture(params=[EtcdProcess, NodeProcess])
def server(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdProcess | NodeProcess]:
    """Start a real etcd, and then a DeCube server."""
    process: EtcdProcess | NodeProcess = request.param(tmp_path_factory.mktemp("server"))
    with process:
        process.ensure_started()
        yield process


async def test_a_watch_survives_kills_without_lost_or_repeated_events(
    server: EtcdProcess | NodeProcess,
) -> None:
    async with remote(server.etcd_address) as store:
        scene = Scene(store, "remote")
        written: list[Revision] = []
        async with scene.watch() as batches:
            seen: list[int] = []
            for _ in range(3):
                written.append(await write_when_available(scene))
                written += [await scene.put("a", b"%d" % n) for n in range(19)]
                if len(written) % 40:
                    seen += [e.kv.mod_revision for e in await take_events(batches, 20)]
                server.kill()
                server.ensure_started()
            written.append(await write_when_available(scene))
            while len(seen) < len(written):
                seen += [e.kv.mod_revision for e in await take_events(batches, 1)]
        assert seen == written


async def write_when_available(scene: Scene) -> Revision:
    return await when_available(lambda: scene.put("a", b"back"))


class InterruptedWatch:
    """A watch of a remote store whose server has stopped, while the served store stays open."""

    def __init__(self, served: EmbeddedStore, stack: AsyncExitStack) -> None:
        self.served = served
        self.stack = stack

    async def watch(self) -> None:
        """Open the watch, receive one event, and stop the server."""
        # Another process could take a port that the system has chosen.
        async with serving(self.served, f"127.0.0.1:{free_port()}") as self.address:
            store = await RemoteStore.connect(RemoteOptions(endpoints=(self.address,)))
            self.stack.push_async_callback(store.close)
            near, self.far = Scene(store, "remote-decube"), Scene(self.served, "embedded-memory")
            self.far.prefix = near.prefix
            self.batches = await self.stack.enter_async_context(near.watch())
            await near.put("a")
            await take_events(self.batches, 1)

    async def serve_again(self) -> None:
        """Serve at the same address again."""
        await self.stack.enter_async_context(serving(self.served, self.address))


@pytest.fixture
async def interrupted() -> AsyncIterator[InterruptedWatch]:
    async with AsyncExitStack() as stack:
        scene = InterruptedWatch(await stack.enter_async_context(embedded()), stack)
        await scene.watch()
        yield scene


async def test_a_resumed_watch_gets_the_events_of_the_interruption(
    interrupted: InterruptedWatch,
) -> None:
    written = [await interrupted.far.put("a") for _ in range(10)]
    await interrupted.serve_again()
    written.append(await interrupted.far.put("a"))
    events = await take_events(interrupted.batches, 11)
    assert [event.kv.mod_revision for event in events] == written


async def test_after_a_compaction_a_resumed_watch_fails_with_compacted(
    interrupted: InterruptedWatch,
) -> None:
    await interrupted.far.put("a")
    last = await interrupted.far.put("a")
    await interrupted.served.compact(last)
    await interrupted.serve_again()
    with pytest.raises(Compacted) as rejected:
        await take_events(interrupted.batches, 1)
    assert rejected.value.compact_revision == last


async def version(scene: Scene) -> int:
    """Return the number of writes of the key."""
    kv = await scene.get("a")
    return 0 if kv is None else kv.version


@pytest.fixture
async def scenes_and_network() -> AsyncIterator[tuple[Scene, Scene, TcpProxy]]:
    """Yield a scene that uses a store through a proxy, a direct one, and the proxy."""
    async with (
        embedded() as served,
        serving(served) as address,
        TcpProxy(address) as network,
        remote(network.address) as store,
    ):
        near, far = Scene(store, "remote-decube"), Scene(served, "embedded-memory")
        far.prefix = near.prefix
        await near.put("a")
        yield near, far, network


async def test_a_write_whose_response_is_lost_is_not_sent_again(
    scenes_and_network: tuple[Scene, Scene, TcpProxy],
) -> None:
    near, far, network = scenes_and_network
    network.responses_dropped = True
    async with far.watch() as batches:
        writing = asyncio.create_task(near.put("a"))
        await take_events(batches, 1)
    network.reset()
    network.heal()  # a second attempt would succeed
    with pytest.raises(Unavailable):
        await writing
    assert await version(near) == 2


async def test_a_read_whose_response_is_lost_is_repeated(
    scenes_and_network: tuple[Scene, Scene, TcpProxy],
) -> None:
    near, _, network = scenes_and_network
    network.responses_dropped = True
    network.forwarded.clear()
    reading = asyncio.create_task(version(near))
    async with asyncio.timeout(WAIT_S_MAX):
        await network.wait_until_forwarded()
        network.heal()
        network.reset()
        assert await reading == 1


async def test_calls_end_in_time_while_there_is_no_server(etcd: EtcdProcess) -> None:
    # On a busy machine, a server that runs can also miss this limit.
    store = RemoteStore(RemoteOptions(endpoints=(etcd.etcd_address,), request_timeout_s=0.5))
    async with AsyncExitStack() as stack:
        stack.push_async_callback(store.close)
        scene = Scene(store, "remote-etcd")
        await when_available(lambda: scene.put("a"))
        etcd.kill()
        async with asyncio.timeout(WAIT_S_MAX):
            for call in (scene.get("a"), scene.put("a"), store.status(), store.leases()):
                with pytest.raises(Unavailable):
                    await call
            with pytest.raises(Unavailable):
                async with scene.watch():
                    pass
        etcd.ensure_started()
        await write_when_available(scene)
        found = await when_available(lambda: scene.get("a"))
        assert found is not None
        assert found.value == b"back"


async def test_a_read_waits_for_a_server_that_comes_back_in_time(etcd: EtcdProcess) -> None:
    async with remote(etcd.etcd_address) as store:
        scene = Scene(store, "remote-etcd")
        await scene.put("a", b"kept")
        etcd.kill()
        reading = asyncio.create_task(scene.get("a"))
        await asyncio.sleep(0.2)
        etcd.start()
        found = await reading
        assert found is not None
        assert found.value == b"kept"


async def test_a_watch_ends_when_its_server_does_not_return(etcd: EtcdProcess) -> None:
    store = await RemoteStore.connect(
        RemoteOptions(endpoints=(etcd.etcd_address,), watch_resume_timeout_s=0.5)
    )
    async with store.watch(WatchRequest(range=KeyRange(b"a"))) as batches:
        etcd.kill()
        async with asyncio.timeout(WAIT_S_MAX):
            with pytest.raises(Unavailable):
                await anext(batches)
    await store.close()


async def test_closing_ends_a_call_that_waits_for_a_server() -> None:
    store = RemoteStore(RemoteOptions(endpoints=(f"127.0.0.1:{free_port()}",)))
    scene = Scene(store, "remote-etcd")
    waiting = [
        asyncio.create_task(call)
        for call in (scene.get("a"), scene.put("a"), take_events(LazyWatch(scene), 1))
    ]
    await asyncio.sleep(0.2)
    await store.close()
    async with asyncio.timeout(WAIT_S_MAX):
        results = await asyncio.gather(*waiting, return_exceptions=True)
    assert [type(result) for result in results] == [Closed] * 3


class LazyWatch:
    """A watch that is opened when its first batch is read."""

    def __init__(self, scene: Scene) -> None:
        self.scene = scene

    async def __anext__(self) -> WatchBatch:
        async with self.scene.watch() as batches:
            return await anext(batches)


async def test_connecting_without_a_server_fails() -> None:
    options = RemoteOptions(endpoints=(f"127.0.0.1:{free_port()}",), request_timeout_s=0.5)
    with pytest.raises(Unavailable, match="no endpoint responds"):
        await RemoteStore.connect(options)


async def test_the_next_endpoint_takes_over_for_reads_writes_and_watches() -> None:
    dead = f"127.0.0.1:{free_port()}"
    async with embedded() as served, serving(served) as lasting:
        first = await served.serve_etcd(EtcdListenerOptions(address="127.0.0.1:0"))
        async with remote(dead, first.address, lasting) as store:
            scene = Scene(store, "remote-decube")
            async with scene.watch() as batches:
                revisions = [await scene.put("a")]
                await first.stop(0)
                revisions.append(await write_when_available(scene))
                assert (await scene.list()).count == 1
                events = await take_events(batches, 2)
    assert [event.kv.mod_revision for event in events] == revisions


async def test_a_server_removes_the_watchers_of_closed_clients() -> None:
    async with embedded() as served, serving(served) as address:
        async with remote(address) as store:
            scene = Scene(store, "remote-decube")
            for _ in range(20):
                async with scene.watch():
                    pass
                writing = asyncio.create_task(scene.put("a"))
                await asyncio.sleep(0)
                writing.cancel()
                await asyncio.wait([writing])
            async with asyncio.timeout(WAIT_S_MAX):
                while served.statistics()["watchers"]:  # noqa: ASYNC110 - another thread changes it
                    await asyncio.sleep(0.01)
        names = {task.get_name() for task in asyncio.all_tasks() - {asyncio.current_task()}}
    assert not {name for name in names if name.startswith("decube")}
