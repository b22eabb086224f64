"""Fixtures that run each test of the store's contract on every backend, with separate keys."""

from __future__ import annotations

from contextlib import ExitStack, suppress
from functools import cache
from typing import TYPE_CHECKING

import pytest
from tests.support.node import QuickEtcd
from tests.support.store.backends import BACKENDS, PROGRESS_INTERVAL_S, Scene, opened, remote
from tests.support.store.postgres import quick_postgres
from tests.support.store.tikv import TikvStandIn

from decube.kit.errors import Closed, NotFound

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator
    from pathlib import Path

    from tools.postgres import Postgres

    from decube.store.protocol import Store

RELIABLE_PROGRESS = ("3.6", "3.7")
# The other versions report progress reliably only when their timer is due.
TIMED_PROGRESS = f"--experimental-watch-progress-notify-interval={PROGRESS_INTERVAL_S}s"


@pytest.fixture(scope="session")
def etcd_addresses(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], str]]:
    """Start one real etcd of each version for all tests, which therefore use no fixed revisions."""
    with ExitStack() as running:

        @cache
        def address(version: str) -> str:
            flags = [] if version in RELIABLE_PROGRESS else [TIMED_PROGRESS]
            directory = tmp_path_factory.mktemp("etcd")
            process = running.enter_context(QuickEtcd(directory, *flags, version=version))
            process.ensure_started()
            return process.etcd_address

        yield address


@pytest.fixture
def tikv() -> Iterator[TikvStandIn]:
    """Start a cluster for one test. A shared one gets slower with each version of a key."""
    with TikvStandIn() as cluster:
        yield cluster


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    """Start one PostgreSQL, whose store each test creates anew."""
    with quick_postgres() as server:
        yield server


@pytest.fixture(params=BACKENDS)
def backend(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
async def scene(
    backend: str, tmp_path: Path, request: pytest.FixtureRequest
) -> AsyncIterator[Scene]:
    """Yield a store without keys of this test."""
    address = None
    if backend.startswith("remote-etcd-"):
        address = request.getfixturevalue("etcd_addresses")(backend.removeprefix("remote-etcd-"))
    elif backend == "remote-postgres":
        address = request.getfixturevalue("postgres").reset_database()
    elif backend == "remote-tikv":
        address = request.getfixturevalue("tikv").address
    async with opened(backend, tmp_path, address) as store:
        yield Scene(store, backend)
        if backend.startswith("remote-etcd-"):
            assert address is not None
            try:
                await _end_leases(store)
            except Closed:  # by the test
                async with remote(address) as etcd:
                    await _end_leases(etcd)


async def _end_leases(store: Store) -> None:
    """Revoke a test's leases on a shared store: expiry would add revisions to a later test."""
    for lease in await store.leases():
        with suppress(NotFound):  # it has just expired
            await store.lease_revoke(lease)
