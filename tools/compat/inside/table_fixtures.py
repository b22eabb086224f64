"""Replaces the fixtures of a release's table tests: today's `decube.db` on today's server."""

from __future__ import annotations

import itertools
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Final, NoReturn

import pytest
from compat_internals import reject
from tools.servers import NodeProcess

from decube.db import Database, connect

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator

_CLIENTS_MAX: Final = 8
_SECRET: Final = "only-for-tests-" * 3
_namespaces = itertools.count(1)


@pytest.fixture(scope="module")
def table_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Start one server for the tests of a module."""
    with NodeProcess(tmp_path_factory.mktemp("tables")) as server:
        server.ensure_started()
        yield server


@pytest.fixture
async def client(table_server: NodeProcess) -> AsyncIterator[Callable[[], Database]]:
    """Return a function that gives another connection to the test's database."""
    address, namespace = f"http://{table_server.etcd_address}", f"test-{next(_namespaces)}"
    async with AsyncExitStack() as stack:
        opened = [
            await stack.enter_async_context(
                connect(address, namespace=namespace, secrets=[_SECRET])
            )
            for _ in range(_CLIENTS_MAX)
        ]
        yield opened.pop


@pytest.fixture
def db(client: Callable[[], Database]) -> Database:
    """Return the test's database."""
    return client()


@pytest.fixture
def scene() -> NoReturn:
    """End a test that uses the store below the tables."""
    reject("the store below the tables")
