"""Clients of the etcd port cannot go around the Kubernetes API while access control is off."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.cli import Cli
from tests.support.etcd.users import etcdctl
from tests.support.orchestrator.server import Orchestrator
from tests.support.store.backends import remote

from decube.config.load import load
from decube.daemon.backends.stores import open_remote
from decube.kit.errors import Denied
from decube.store.types import KeyRange, Put, RangeRequest, Txn, WatchRequest

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator

    from decube.store.protocol import Store


@pytest.fixture(scope="module")
def kv(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cli]:
    with Orchestrator(tmp_path_factory.mktemp("orchestrator")) as server:
        server.ensure_started()
        server.kubectl("wait", "--for=create", "namespace/default", "--timeout=30s")
        yield Cli(
            {"DECUBE_ENDPOINTS": server.etcd_address},
            reason="the subject is what the etcd port allows without a login",
        )


@pytest.mark.parametrize(
    "command",
    [
        ("get", "/decube/kubernetes/", "--prefix"),
        ("put", "/decube/kubernetes/core/nodes/a", "{}"),
        ("put", "/decube/pods/default/a", "{}"),
        ("del", "/decube/pods/", "--prefix"),
        ("del", "/decube/", "--prefix"),
    ],
)
def test_objects_need_an_administrator(kv: Cli, command: tuple[str, ...]) -> None:
    """Everybody could write a pod that runs as root on a node."""
    rejected = kv("kv", *command)
    assert rejected.returncode != 0
    assert "objects of the Kubernetes API" in rejected.stderr


def test_a_list_of_all_keys_leaves_out_the_objects(kv: Cli) -> None:
    """The whole range was rejected."""
    kv("kv", "put", "listed", "b")
    listed = kv("kv", "get", "", "--prefix", "--keys-only")
    assert listed.returncode == 0, listed.stderr
    assert "listed" in listed.stdout.split()
    assert "/decube/kubernetes/" not in listed.stdout
    assert "warning: protected keys below /decube/ are left out" in listed.stderr
    assert kv("kv", "get", "l", "--prefix").stderr == ""


@pytest.mark.requires("etcdctl")
def test_etcdctl_lists_the_keys_that_it_may_read(kv: Cli) -> None:
    address = kv.environment["DECUBE_ENDPOINTS"]
    etcdctl(address, "put", "by-etcdctl", "b")
    listed = etcdctl(address, "get", "", "--prefix", "--keys-only")
    assert "by-etcdctl" in listed.split()
    assert "/decube/" not in listed
    assert "permission denied" in etcdctl(address, "del", "", "--prefix")


def test_a_migration_does_not_copy_only_the_readable_keys(
    kv: Cli, fresh_etcd: Callable[[], str]
) -> None:
    moved = kv(
        "migrate", "--from", kv.environment["DECUBE_ENDPOINTS"], "--to", fresh_etcd(), "--yes"
    )
    assert moved.returncode != 0
    assert "objects of the Kubernetes API" in moved.stderr


async def test_a_server_on_this_store_does_not_get_only_the_readable_keys(kv: Cli) -> None:
    """Its snapshots are made of such ranges."""
    endpoints = {"DECUBE_STORE_ENDPOINTS": kv.environment["DECUBE_ENDPOINTS"]}
    store = await open_remote(load(environment=endpoints).settings)
    try:
        with pytest.raises(Denied, match="objects of the Kubernetes API"):
            await store.range(RangeRequest(range=KeyRange.prefix(b"")))
    finally:
        await store.close()


def test_the_owner_uses_other_keys_and_reads_pods(kv: Cli) -> None:
    for command in (("put", "a", "b"), ("get", "a"), ("get", "/decube/pods/", "--prefix")):
        done = kv("kv", *command)
        assert done.returncode == 0, done.stderr


@pytest.fixture
async def store(kv: Cli) -> AsyncIterator[Store]:
    async with remote(kv.environment["DECUBE_ENDPOINTS"]) as opened:
        yield opened


async def test_transactions_and_watches_are_no_way_around(store: Store) -> None:
    secrets = KeyRange.prefix(b"/decube/kubernetes/")
    put = Put(b"/decube/pods/default/a", b"{}")
    for request in (
        Txn(success=(RangeRequest(range=secrets),)),
        Txn(success=(Txn(failure=(put,)),)),
        Txn(failure=(put,)),
    ):
        with pytest.raises(Denied, match="objects of the Kubernetes API"):
            await store.txn(request)
    with pytest.raises(Denied, match="objects of the Kubernetes API"):
        async with store.watch(WatchRequest(range=secrets)) as batches:
            await anext(batches)


@pytest.mark.parametrize("prefix", [b"/decube/access/", b"/decube/pods/", b"/decube/leader"])
async def test_anonymous_clients_do_not_reach_what_the_api_trusts(
    store: Store, prefix: bytes
) -> None:
    """They read signing keys and the variables of pods, and restored revoked tokens."""
    for operation in (RangeRequest(range=KeyRange.prefix(prefix)), Put(prefix + b"control", b"?")):
        with pytest.raises(Denied, match="objects of the Kubernetes API"):
            await store.txn(Txn(success=(operation,)))


async def test_leases_without_objects_work_as_before(store: Store) -> None:
    lease = await store.lease_grant(60)
    await store.txn(Txn(success=(Put(b"a", b"b", lease.id),)))
    assert await store.lease_keep_alive(lease.id) == 60
    await store.lease_revoke(lease.id)
