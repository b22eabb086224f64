"""The etcd port of a store without data of its own, on the engine in memory."""

from __future__ import annotations

import pytest
from tests.support.store.backends import on_tikv, remote

from decube.kit.errors import Denied, NotFound
from decube.model.reserved_keys import KUBERNETES_SECRET_KEY, SECRET_KEY
from decube.store.remote import RemoteOptions, RemoteStore
from decube.store.types import Delete, KeyRange, Put, RangeRequest, Txn, WatchRequest

ALL = RangeRequest(range=KeyRange(b"\0", b"\0"))
POD = b"/decube/pods/default/web"


async def test_only_servers_reach_objects_while_access_control_is_on() -> None:
    async with on_tikv() as port, remote(port.address) as stranger:
        own = RemoteStore(RemoteOptions(endpoints=(port.address,), identify=port.identify))
        await own.txn(Txn(success=(Put(POD, b"1"), Put(b"other", b"1"))))
        assert len((await stranger.range(ALL)).kvs) == 2
        with pytest.raises(Denied):
            await stranger.txn(Txn(success=(Put(SECRET_KEY, b"known"),)))
        with pytest.raises(Denied):
            await stranger.txn(Txn(success=(Put(b"/decube/jobs/a", b"{}"),)))
        lease = (await own.lease_grant(600)).id
        async with stranger.watch(WatchRequest(range=ALL.range)) as batches:
            await own.txn(Txn(success=(Put(SECRET_KEY, b"any"), Put(POD, b"2", lease))))
            with pytest.raises(Denied):
                await anext(batches)
        for rejected in (ALL, RangeRequest(range=KeyRange(POD))):
            with pytest.raises(Denied):
                await stranger.range(rejected)
        with pytest.raises(Denied):
            await stranger.txn(Txn(success=(rejected,)))
        with pytest.raises(Denied):
            await stranger.txn(Txn(success=(Delete(ALL.range),)))
        with pytest.raises(Denied):
            await stranger.lease_revoke(lease)
        with pytest.raises(Denied):
            await stranger.lease_keep_alive(lease)
        with pytest.raises(NotFound):
            await stranger.lease_revoke(lease + 1)
        assert len((await stranger.range(RangeRequest(range=KeyRange(b"other")))).kvs) == 1
        assert len((await own.range(ALL)).kvs) == 3
        await own.close()


async def test_objects_of_the_kubernetes_api_are_protected_without_access_control() -> None:
    async with on_tikv() as port, remote(port.address) as stranger:
        own = RemoteStore(RemoteOptions(endpoints=(port.address,), identify=port.identify))
        await own.txn(Txn(success=(Put(KUBERNETES_SECRET_KEY, b"any"), Put(POD, b"1"))))
        with pytest.raises(Denied):
            await stranger.range(RangeRequest(range=KeyRange(POD)))
        for rejected in (Put(POD, b"2"), Put(b"/decube/kubernetes/a", b"2")):
            with pytest.raises(Denied):
                await stranger.txn(Txn(success=(rejected,)))
        await own.close()
