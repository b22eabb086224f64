"""Fixtures that run each test of the store's contract on every backend, with separate keys."""

from __future__ import annotations

from contextlib import ExitStack, suppress
from functools import cache
from typing import TYPE_CHECKING

import pytest
from tests.support.node import QuickEtcd
from tests.support.store.backends import BACKENDS, PROGRESS_INTERVAL_S, Scene, opened, remote
from tests.support.store.tikv import TikvStandIn

from decube.kit.errors import Closed

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator
    from pathlib import Path

    from decube.store.protocol import Store

# These suites use only the store's protocol, whose own contract runs on every backend.
ABOVE_THE_STORE = ("leases", "tables")
ONE_OF_EACH_IMPLEMENTATION = ("embedded-log", "remote-tikv", "remote-etcd-3.7")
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


@pytest.fixture(scope="session")
def tikv() -> Iterator[TikvStandIn]:
    """Start one cluster for all tests. Each test has its own server on it."""
    with TikvStandIn() as cluster:
        yield cluster


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run a test with the fixture `backend` on each backend, on some only in `make test-slow`."""
    if "backend" in metafunc.fixturenames:
        is_above_store = metafunc.definition.path.parent.name in ABOVE_THE_STORE
        quick = ONE_OF_EACH_IMPLEMENTATION if is_above_store else BACKENDS
        marks = {name: () if name in quick else pytest.mark.slow for name in BACKENDS}
        metafunc.parametrize("backend", [pytest.param(n, marks=m) for n, m in marks.items()])


@pytest.fixture
async def scene(
    backend: str, tmp_path: Path, request: pytest.FixtureRequest
) -> AsyncIterator[Scene]:
    """Yield a store without keys of this test."""
    address = None
    if backend.startswith("remote-etcd-"):
        address = request.getfixturevalue("etcd_addresses")(backend.removeprefix("remote-etcd-"))
    elif backend == "remote-tikv":
        address = request.getfixturevalue("tikv").address
    async with opened(backend, tmp_path, address) as store:
        yield Scene(store, backend)
        if backend == "remote-tikv":
            with suppress(Closed):  # by the test
                await _end_leases(store)
    if backend.startswith("remote-etcd-"):
        assert address is not None
        async with remote(address) as etcd:
            await _end_leases(etcd)


async def _end_leases(store: Store) -> None:
    """Revoke a test's leases on a shared store: expiry would add revisions to a later test."""
    for lease in await store.leases():
        await store.lease_revoke(lease)
