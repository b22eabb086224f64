"""Gives today's `decube up` to tests that ran the release's APIs in their own process.

They build a store in memory, and serve REST, gRPC or etcd's API on it. Here that store is a server
that starts when it is first served. Tests that pass options, or call the store, use internals.
"""

from __future__ import annotations

import asyncio
import importlib
import importlib.util
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from compat_internals import Inaccessible, reject
from tests.support import api
from tools.servers import NodeProcess

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

_STORES = ("tests.support.stores", "tests.support.store.backends")
stores = importlib.import_module(next(filter(importlib.util.find_spec, _STORES)))


def install() -> None:
    """Replace the functions, before tests import them."""
    stores.embedded = api.embedded = _embedded
    stores.serving = _serving
    api.rest_server = _rest_server
    api.grpc_server = _grpc_server


@asynccontextmanager
async def _embedded(*options: object, **more: object) -> AsyncIterator[Inaccessible]:
    if any((*options, *more.values())):
        reject("the files of a store in the test's process")
    settings = {"DECUBE_ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL": f"{stores.PROGRESS_INTERVAL_S}s"}
    with TemporaryDirectory() as directory, NodeProcess(Path(directory), **settings) as server:
        yield Inaccessible(todays_server=server)


async def _start(store: Inaccessible, *options: object) -> NodeProcess:
    if any(options) or not isinstance(store, Inaccessible):
        reject("the options of a server in the test's process")
    await asyncio.to_thread(store.todays_server.ensure_started)
    return store.todays_server


def _listening(port: int) -> Inaccessible:
    return Inaccessible(address=type(api.ANY_PORT)("127.0.0.1", port))


@asynccontextmanager
async def _serving(store: Inaccessible, address: str = "") -> AsyncIterator[str]:
    yield (await _start(store, address)).etcd_address


@asynccontextmanager
async def _rest_server(
    store: Inaccessible, *options: object, **more: object
) -> AsyncIterator[tuple[Inaccessible, Inaccessible]]:
    server = await _start(store, *options, *more.values())
    yield _listening(server.ports["rest"]), Inaccessible()


@asynccontextmanager
async def _grpc_server(store: Inaccessible, options: object = None) -> AsyncIterator[Inaccessible]:
    yield _listening((await _start(store, options)).ports["grpc"])
