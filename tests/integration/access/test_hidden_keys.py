"""Wide ranges and watches on a guarded store, which rejected `get "" --prefix` as a whole.

Their responses must equal those of a store that never had the protected keys.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import urllib.request
from base64 import b64decode, b64encode
from contextlib import AsyncExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import grpc
import pytest
from tests.support.pb.etcd.election_pb2_grpc import ElectionStub
from tests.support.pb.etcd.rpc_pb2_grpc import KVStub, WatchStub
from tests.support.store.backends import PROGRESS_INTERVAL_S, embedded, remote, serving
from tests.support.waiting import WAIT_S_MAX

from decube.kit.errors import Denied
from decube.model.reserved_keys import (
    JOBS_SECRET_KEY,
    KUBERNETES_SECRET_KEY,
    OWNER_HEADER,
    OwnerToken,
)
from decube.pb.etcd import election_pb2
from decube.pb.etcd import rpc_pb2 as rpc
from decube.store.embedded import EtcdListenerOptions
from decube.store.front_end import FrontEndOptions, FrontEndPort
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn, WatchRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from decube.pb.etcd.kv_pb2 import Event
    from decube.store.protocol import Store

OPEN: Final = (
    *(b"/a", b"/decube", b"/decube/leases/a", b"/decube/migration", b"/decube/tables/"),
    *(b"/decube/tables/a", b"/decube/tables/b", b"/decube0", b"z"),
)
POD: Final = b"/decube/pods/default/a"
GUARDED: Final = (
    b"/decube/",
    b"/decube/access/a",
    b"/decube/leases0",
    b"/decube/tables",
    b"/decube/z",
)
OBJECT: Final = b"/decube/kubernetes/core/secrets/a"
KEYS: Final = (*OPEN, POD, *GUARDED, OBJECT)
ALL: Final = KeyRange(b"\0", b"\0")
TOKEN: Final = "token of the owner"  # noqa: S105


class Reader(NamedTuple):
    """The secret that guards the store, and a client with the keys that it may read."""

    secret: bytes
    metadata: tuple[tuple[str, str], ...]
    visible: tuple[bytes, ...]


READERS: Final = {
    "jobs": Reader(JOBS_SECRET_KEY, (), (*OPEN, POD)),
    "orchestrator": Reader(KUBERNETES_SECRET_KEY, (), OPEN),
    "owner": Reader(KUBERNETES_SECRET_KEY, ((OWNER_HEADER, TOKEN),), (*OPEN, POD, *GUARDED)),
}


class Port(NamedTuple):
    """A port, and the store that writes like its server."""

    store: Store
    address: str
    channel: grpc.aio.Channel


async def open_port(backend: str, stack: AsyncExitStack) -> Port:
    owner = OwnerToken(file=Path("etcd-token"), token=TOKEN)
    options = EtcdListenerOptions(
        address="127.0.0.1:0", owner=owner, watch_progress_notify_interval_s=PROGRESS_INTERVAL_S
    )
    store: Store
    if backend == "embedded":
        store = own = await stack.enter_async_context(embedded())
        listener = await own.serve_etcd(options)
        stack.push_async_callback(listener.stop)
        address = listener.address
    else:
        front = await FrontEndPort.open(FrontEndOptions(secret=b"secret"), options)
        stack.push_async_callback(front.stop)
        address = front.address
        store = await stack.enter_async_context(remote(address, identify=front.identify))
    return Port(store, address, await stack.enter_async_context(grpc.aio.insecure_channel(address)))


@pytest.fixture(params=["embedded", "tikv"])
async def port(request: pytest.FixtureRequest) -> AsyncIterator[Port]:
    async with AsyncExitStack() as stack:
        yield await open_port(request.param, stack)


class Twins(NamedTuple):
    """A guarded store, and an open one with the same history of only the visible keys."""

    guarded: grpc.aio.Channel
    reference: grpc.aio.Channel
    reader: Reader


@pytest.fixture(params=READERS.values(), ids=list(READERS))
async def twins(request: pytest.FixtureRequest, port: Port) -> AsyncIterator[Twins]:
    reader: Reader = request.param
    history: list[tuple[Put | Delete, ...]] = [(Put(reader.secret, b"secret"),)]
    # Each field has another order, and hidden keys are at both ends of it.
    history += [(Put(key, key[::-1]),) for key in (*KEYS[::-2], *KEYS[-2::-2], *KEYS[::3])]
    history += [(Delete(KeyRange(OBJECT)), Delete(KeyRange(b"/decube/migration")))]
    history += [(Put(OBJECT, b"again"),)]
    async with AsyncExitStack() as stack:
        reference = await open_port("embedded", stack)
        for number, writes in enumerate(history):
            # With it, both stores have the same revisions.
            counter = Put(b"counter", b"%d" % number)
            visible = [
                write
                for write in writes
                if (write.key if isinstance(write, Put) else write.range.key) in reader.visible
            ]
            await port.store.txn(Txn(success=(*writes, counter)))
            await reference.store.txn(Txn(success=(*visible, counter)))
        yield Twins(port.channel, reference.channel, reader)


def ranges() -> Iterator[rpc.RangeRequest]:
    intervals = (
        (b"\0", b"\0"),
        (b"/decube/", b"/decube0"),
        (b"/decube/kubernetes/core", b"\0"),
        (b"/a", b"/decube/kubernetes/x"),
    )
    sorts = (
        ("NONE", "KEY"),
        ("NONE", "MOD"),
        ("DESCEND", "KEY"),
        ("ASCEND", "VALUE"),
        ("DESCEND", "CREATE"),
    )
    for (key, end), limit in itertools.product(intervals, (0, 1, 3)):
        variants = [
            *(rpc.RangeRequest(sort_order=order, sort_target=target) for order, target in sorts),  # type: ignore[arg-type]
            rpc.RangeRequest(count_only=True),
            rpc.RangeRequest(keys_only=True, revision=12),
            rpc.RangeRequest(min_mod_revision=15),
        ]
        for request in variants:
            request.key, request.range_end, request.limit = key, end, limit
            yield request


def content(response: rpc.RangeResponse) -> tuple[object, ...]:
    return list(response.kvs), response.count, response.more


async def test_ranges_equal_those_of_a_store_without_the_keys(twins: Twins) -> None:
    guarded, metadata = KVStub(twins.guarded), twins.reader.metadata
    for request in ranges():
        expected = content(await KVStub(twins.reference).Range(request))
        assert content(await guarded.Range(request, metadata=metadata)) == expected, request
        nested = rpc.TxnRequest(success=[rpc.RequestOp(request_range=request)])
        txn = rpc.TxnRequest(success=[rpc.RequestOp(request_txn=nested)])
        (outer,) = (await guarded.Txn(txn, metadata=metadata)).responses
        assert content(outer.response_txn.responses[0].response_range) == expected, request
        if not (request.sort_order or request.min_mod_revision):
            whole = rpc.RangeResponse()
            async for chunk in guarded.RangeStream(request, metadata=metadata):
                whole.MergeFrom(chunk.range_response)
            assert content(whole) == expected, request


async def test_pages_count_only_the_remaining_visible_keys(twins: Twins) -> None:
    request = rpc.RangeRequest(key=b"\0", range_end=b"\0", limit=2)
    while True:
        page = await KVStub(twins.guarded).Range(request, metadata=twins.reader.metadata)
        assert content(page) == content(await KVStub(twins.reference).Range(request))
        if not page.more:
            break
        request.key = page.kvs[-1].key + b"\0"
    assert page.kvs[-1].key == b"z"


async def test_a_range_after_a_write_of_its_transaction_leaves_them_out(twins: Twins) -> None:
    put = rpc.RequestOp(request_put=rpc.PutRequest(key=b"/b"))
    everything = rpc.RequestOp(request_range=rpc.RangeRequest(key=b"\0", range_end=b"\0", limit=5))
    txn = rpc.TxnRequest(success=[put, everything])
    found = await KVStub(twins.guarded).Txn(txn, metadata=twins.reader.metadata)
    expected = await KVStub(twins.reference).Txn(txn)
    assert found.responses[1].response_range == expected.responses[1].response_range


async def test_watches_equal_those_of_a_store_without_the_keys(twins: Twins) -> None:
    async def history(channel: grpc.aio.Channel) -> list[Event]:
        create = rpc.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=1, prev_kv=True)
        requests = iter([rpc.WatchRequest(create_request=create)])
        responses = WatchStub(channel).Watch(requests, metadata=twins.reader.metadata)
        events: list[Event] = []
        async for response in responses:
            assert response.created or response.events
            events += response.events
            if events and events[-1].kv.mod_revision == response.header.revision:
                break
        responses.cancel()
        return events

    async with asyncio.timeout(WAIT_S_MAX):
        assert await history(twins.guarded) == await history(twins.reference)


async def test_a_wide_watch_outlasts_the_first_job_and_many_hidden_events(port: Port) -> None:
    async with (
        remote(port.address) as stranger,
        stranger.watch(WatchRequest(range=ALL, prev_kv=True, progress=True)) as live,
        asyncio.timeout(WAIT_S_MAX),
    ):
        await port.store.txn(Txn(success=(Put(JOBS_SECRET_KEY, b"secret"),)))
        for _ in range(8):
            written = await port.store.txn(Txn(success=(Put(b"/decube/runs/1", bytes(200_000)),)))
        while (batch := await anext(live)).revision < written.revision:
            assert batch.events == ()
        assert batch.events == (), "only progress"
        await port.store.txn(Txn(success=(Put(b"a", b""),)))
        request = rpc.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=1)
        responses = WatchStub(port.channel).Watch(iter([rpc.WatchRequest(create_request=request)]))
        created, first = await responses.read(), await responses.read()
        responses.cancel()
    assert isinstance(created, rpc.WatchResponse)
    assert isinstance(first, rpc.WatchResponse)
    assert [event.kv.key for event in first.events] == [b"a"]


async def test_what_would_be_wrong_without_the_keys_is_rejected(port: Port) -> None:
    await port.store.txn(Txn(success=(Put(JOBS_SECRET_KEY, b"secret"), Put(b"a", b""))))
    everything = rpc.RequestOp(request_range=rpc.RangeRequest(key=b"\0", range_end=b"\0"))
    delete = rpc.RequestOp(request_delete_range=rpc.DeleteRangeRequest(key=b"\0", range_end=b"\0"))
    runs = rpc.RangeRequest(key=b"/decube/runs/", range_end=b"/decube/runs0")
    for txn in (
        rpc.TxnRequest(compare=[rpc.Compare(key=b"\0", range_end=b"\0")], success=[everything]),
        rpc.TxnRequest(success=[everything, delete]),
        rpc.TxnRequest(success=[everything, rpc.RequestOp(request_range=runs)]),
    ):
        with pytest.raises(grpc.aio.AioRpcError, match="PERMISSION_DENIED"):
            await KVStub(port.channel).Txn(txn)
    async with remote(port.address, needs_all_keys=True) as copier:
        with pytest.raises(Denied):
            await copier.range(RangeRequest(range=ALL))
        with pytest.raises(Denied):
            async with copier.watch(WatchRequest(range=ALL)) as batches:
                await anext(batches)
    assert (await port.store.range(RangeRequest(range=ALL))).count == 2


async def test_an_election_around_protected_keys_cannot_be_observed() -> None:
    async with AsyncExitStack() as stack, asyncio.timeout(WAIT_S_MAX):
        port = await open_port("embedded", stack)
        await port.store.txn(Txn(success=(Put(JOBS_SECRET_KEY, b"secret"),)))
        leaders = ElectionStub(port.channel).Observe(election_pb2.LeaderRequest(name=b"/decube"))
        assert [leader async for leader in leaders] == []


async def test_the_gateway_and_long_ranges_leave_them_out() -> None:
    """The engine reads a range in slices of 2,048 keys."""
    prefixes = (b"/a/", b"/decube/runs/", b"/decube/tables/", b"z/")
    keys = [b"%s%04d" % (prefix, number) for prefix in prefixes for number in range(2500)]
    visible = [key for key in keys if b"runs" not in key]
    async with embedded() as store, serving(store) as address:
        await store.txn(Txn(success=(Put(JOBS_SECRET_KEY, b"secret"),)))
        for start in range(0, len(keys), 100):
            await store.txn(Txn(success=tuple(Put(key, b"") for key in keys[start : start + 100])))
        for limit in (None, 1, 2600):
            zero = b64encode(b"\0").decode()
            body = json.dumps({"key": zero, "range_end": zero, "limit": limit or 0}).encode()
            url = f"http://{address}/v3/kv/range"
            with await asyncio.to_thread(urllib.request.urlopen, url, body, WAIT_S_MAX) as response:
                result = json.load(response)
            assert [b64decode(kv["key"]) for kv in result["kvs"]] == visible[:limit]
            assert int(result["count"]) == len(visible)
