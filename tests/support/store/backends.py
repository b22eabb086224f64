"""All backends of the `Store` protocol, and short methods for tests to use them."""

from __future__ import annotations

import asyncio
import itertools
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry
from tests.support.peers import ETCD_VERSIONS
from tests.support.waiting import WAIT_S_MAX

from decube.kit.errors import Unavailable
from decube.store.embedded import EmbeddedOptions, EmbeddedStore, EtcdListenerOptions
from decube.store.front_end import FrontEndOptions, FrontEndPort
from decube.store.metered import MeteredStore
from decube.store.remote import RemoteOptions, RemoteStore
from decube.store.types import (
    LATEST,
    NO_LEASE,
    Delete,
    Event,
    KeyRange,
    KeyValue,
    LeaseId,
    Operation,
    Put,
    RangeRequest,
    RangeResult,
    Revision,
    Txn,
    TxnResult,
    WatchBatch,
    WatchRequest,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable
    from contextlib import AbstractAsyncContextManager
    from pathlib import Path

    from decube.store.protocol import Store


BACKENDS = (
    "embedded-memory",
    "embedded-log",
    "embedded-disk",
    "remote-decube",
    "remote-postgres",
    "remote-tikv",
    *(f"remote-etcd-{version}" for version in ETCD_VERSIONS),
)
# Engines of a durable store. Tests with many seeds use them in turn.
ENGINES = ("log", "disk")
PROGRESS_INTERVAL_S = 0.1


@asynccontextmanager
async def opened(backend: str, directory: Path, address: str | None) -> AsyncIterator[Store]:
    """Open a store of a backend; close it and its server at the end."""
    if backend.startswith("remote-etcd"):
        assert address is not None
        async with remote(address) as store:
            yield store
    elif backend == "remote-postgres":
        assert address is not None
        async with on_postgres(address) as served, remote(served.address) as store:
            yield store
    elif backend == "remote-tikv":
        assert address is not None
        async with on_tikv(address) as served, remote(served.address) as store:
            yield store
    elif backend == "remote-decube":
        async with embedded() as served, serving(served) as port, remote(port) as store:
            yield store
    else:
        log_dir = None if backend == "embedded-memory" else directory
        async with embedded(log_dir, values_on_disk=backend == "embedded-disk") as store:
            # Servers use a metered store, so the contract is also tested with one.
            metered = MeteredStore(store, CollectorRegistry())
            yield metered if backend == "embedded-memory" else store


@asynccontextmanager
async def embedded(
    log_dir: Path | None = None, *, values_on_disk: bool = False
) -> AsyncIterator[EmbeddedStore]:
    """Open an embedded store, which is durable if it has a directory."""
    store = await EmbeddedStore.open(
        EmbeddedOptions(
            log_dir=log_dir,
            values_on_disk=values_on_disk,
            value_bytes_min=0,
            watch_progress_interval_s=PROGRESS_INTERVAL_S,
        )
    )
    try:
        yield store
    finally:
        await store.close()


@asynccontextmanager
async def serving(store: EmbeddedStore, address: str = "127.0.0.1:0") -> AsyncIterator[str]:
    """Serve etcd's API on a store; yield the address."""
    listener = await store.serve_etcd(EtcdListenerOptions(address=address))
    try:
        yield listener.address
    finally:
        await listener.stop()


@asynccontextmanager
async def on_tikv(*endpoints: str) -> AsyncIterator[FrontEndPort]:
    """Serve etcd's API on a TiKV cluster."""
    port = await FrontEndPort.open(
        FrontEndOptions(endpoints=endpoints, secret=b"secret"),
        EtcdListenerOptions(address="127.0.0.1:0"),
    )
    try:
        yield port
    finally:
        await port.stop()


@asynccontextmanager
async def on_postgres(url: str) -> AsyncIterator[FrontEndPort]:
    """Serve etcd's API on a PostgreSQL database."""
    port = await FrontEndPort.open(
        FrontEndOptions(postgres_url=url, timeout_s=WAIT_S_MAX),
        EtcdListenerOptions(address="127.0.0.1:0"),
    )
    try:
        yield port
    finally:
        await port.stop()


@asynccontextmanager
async def remote(
    *addresses: str, request_timeout_s: float = WAIT_S_MAX, **options: object
) -> AsyncIterator[RemoteStore]:
    """Connect to etcd endpoints."""
    store = await RemoteStore.connect(
        RemoteOptions(
            endpoints=addresses,
            request_timeout_s=request_timeout_s,
            watch_progress_interval_s=PROGRESS_INTERVAL_S,
            **options,
        )
    )
    try:
        yield store
    finally:
        await store.close()


_scenes = itertools.count(1)


@dataclass
class Scene:
    """A store, and the key prefix of one test."""

    store: Store
    backend: str
    prefix: bytes = field(default_factory=lambda: b"scene-%d/" % next(_scenes))

    def key(self, name: str) -> bytes:
        return self.prefix + name.encode()

    @property
    def all(self) -> KeyRange:
        return KeyRange.prefix(self.prefix)

    async def do(self, *operations: Operation) -> TxnResult:
        return await self.store.txn(Txn(success=operations))

    async def put(self, name: str, value: bytes = b"v", lease: LeaseId = NO_LEASE) -> Revision:
        return (await self.do(Put(self.key(name), value, lease))).revision

    async def delete(self, name: str) -> Revision:
        return (await self.do(Delete(KeyRange(self.key(name))))).revision

    async def get(self, name: str, revision: Revision = LATEST) -> KeyValue | None:
        request = RangeRequest(range=KeyRange(self.key(name)), revision=revision)
        kvs = (await self.store.range(request)).kvs
        return kvs[0] if kvs else None

    async def list(self, revision: Revision = LATEST, limit: int = 0) -> RangeResult:
        request = RangeRequest(range=self.all, revision=revision, limit=limit)
        return await self.store.range(request)

    def watch(
        self,
        start_revision: int = 0,
        *,
        prev_kv: bool = False,
        progress: bool = False,
        keys: KeyRange | None = None,
    ) -> AbstractAsyncContextManager[AsyncIterator[WatchBatch]]:
        return self.store.watch(
            WatchRequest(
                range=keys or self.all,
                start_revision=Revision(start_revision),
                prev_kv=prev_kv,
                progress=progress,
            )
        )

    def describe(self, events: list[Event]) -> list[str]:
        """Describe events: `+a=v@5` for a put, `-a@6` for a delete."""
        names = []
        for event in events:
            name = event.kv.key.removeprefix(self.prefix).decode()
            change = f"-{name}" if event.deleted else f"+{name}={event.kv.value.decode()}"
            names.append(f"{change}@{event.kv.mod_revision}")
        return names


async def when_available[Result](call: Callable[[], Awaitable[Result]]) -> Result:
    """Repeat a call until the store responds in time."""
    async with asyncio.timeout(WAIT_S_MAX):
        while True:
            try:
                return await call()
            except Unavailable:
                await asyncio.sleep(0.05)


async def take_events(batches: AsyncIterator[WatchBatch], count: int) -> list[Event]:
    """Read at least this number of events from a watch; the last revision is complete."""
    events: list[Event] = []
    async with asyncio.timeout(WAIT_S_MAX):
        while len(events) < count:
            events += (await anext(batches)).events
    return events


async def take_progress(batches: AsyncIterator[WatchBatch], revision: int) -> Revision:
    """Read a watch until it reports progress up to a revision."""
    async with asyncio.timeout(WAIT_S_MAX):
        while (batch := await anext(batches)).revision < revision or batch.events:
            pass
    return batch.revision
