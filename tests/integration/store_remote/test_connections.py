"""The connections of a remote store: handshakes, pings, flow control, addresses and threads."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from pathlib import Path

import pytest
from tests.support.network.tcp_proxy import TcpProxy
from tests.support.store.backends import Scene, embedded, remote, serving, take_events
from tests.support.waiting import WAIT_S_MAX

from decube.kit.errors import NOT_SENT, Internal, Unavailable
from decube.store.remote import RemoteOptions, RemoteStore
from decube.store.types import KeyRange, Put, RangeRequest, Txn

WRITE = Txn(success=(Put(b"a", b"1"),))


async def test_no_write_is_sent_to_a_server_that_accepts_connections_but_is_frozen() -> None:
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        endpoint = f"127.0.0.1:{frozen.getsockname()[1]}"
        store = RemoteStore(RemoteOptions(endpoints=(endpoint,), request_timeout_s=0.2))
        with pytest.raises(Unavailable, match="timed out") as failed:
            await store.txn(WRITE)
        await store.close()
    assert failed.value.details["reason"] == NOT_SENT


async def test_pings_move_a_watch_from_a_silent_connection_to_the_next_endpoint() -> None:
    async with embedded() as served, serving(served) as address, TcpProxy(address) as network:
        options = RemoteOptions(
            endpoints=(network.address, address),
            connect_timeout_s=WAIT_S_MAX,
            keep_alive_interval_s=0.2,
            keep_alive_timeout_s=0.5,
        )
        store = await RemoteStore.connect(options)
        near, far = Scene(store, "remote-decube"), Scene(served, "embedded-memory")
        far.prefix = near.prefix
        async with near.watch() as batches:
            network.hold()
            revision = await far.put("a", b"1")
            assert near.describe(await take_events(batches, 1)) == [f"+a=1@{revision}"]
        await store.close()


async def test_calls_and_watches_fail_back_to_the_first_endpoint() -> None:
    probe = RangeRequest(range=KeyRange(b"a"))
    async with (
        embedded() as served,
        serving(served) as address,
        TcpProxy(address) as local,
        TcpProxy(address) as other,
    ):
        local.cut()
        endpoints = (local.address, other.address)
        options = RemoteOptions(endpoints=endpoints, keep_alive_interval_s=3600)
        scene = Scene(store := await RemoteStore.connect(options), "remote-decube")
        async with scene.watch() as batches:
            await store.fail_back(probe, WAIT_S_MAX)
            written = [await scene.put("a", b"1")]
            events = await take_events(batches, 1)
            local.heal()
            other.hold()
            local.forwarded.clear()
            async with asyncio.timeout(WAIT_S_MAX):
                while not local.forwarded.is_set():
                    await asyncio.sleep(0.01)
                    await store.fail_back(probe, WAIT_S_MAX)
            written.append(await scene.put("a", b"2"))
            events += await take_events(batches, 1)
        await store.close()
    assert [event.kv.mod_revision for event in events] == written


async def test_watches_that_are_not_read_delay_no_call_and_lose_no_event() -> None:
    """The events exceed the queue, the unread messages and the stream's window together."""
    async with embedded() as served, serving(served) as address, remote(address) as store:
        scene = Scene(store, "remote-decube")
        async with scene.watch() as batches, scene.watch(), scene.watch():
            written = [await scene.put("a", b"x" * 200_000) for _ in range(60)]
            events = await take_events(batches, len(written))
    assert [event.kv.mod_revision for event in events] == written


@pytest.mark.parametrize(("listen", "host"), [("127.0.0.1", "localhost"), ("[::1]", "[::1]")])
async def test_an_endpoint_can_be_a_name_or_an_ipv6_address(listen: str, host: str) -> None:
    async with embedded() as served, serving(served, f"{listen}:0") as address:
        port = address.rpartition(":")[2]
        async with remote(f"{host}:{port}") as store:
            assert (await store.txn(WRITE)).succeeded


async def test_each_event_loop_needs_its_own_store() -> None:
    async def write_with_own_store(address: str) -> None:
        async with remote(address) as own:
            await own.txn(WRITE)

    async with embedded() as served, serving(served) as address, remote(address) as store:
        before = (await served.status()).revision
        with pytest.raises(Internal, match="another event loop"):
            await asyncio.to_thread(asyncio.run, store.txn(WRITE))
        await asyncio.to_thread(asyncio.run, write_with_own_store(address))
        assert (await served.status()).revision == before + 1


def client_threads() -> set[Path]:
    """Return the threads of remote stores in this process."""
    found = set()
    for name in Path("/proc/self/task").glob("*/comm"):
        with suppress(OSError):
            if name.read_text() == "grpc-client\n":
                found.add(name)
    return found


async def test_closing_ends_the_thread() -> None:
    before = client_threads()
    async with embedded() as served, serving(served) as address, remote(address) as store:
        assert client_threads() - before
        await store.close()
        async with asyncio.timeout(WAIT_S_MAX):
            while client_threads() - before:  # noqa: ASYNC110 - the kernel removes it
                await asyncio.sleep(0.01)
