"""An etcd is replaced by one with a lower revision while its clients run."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

import pytest
from tests.support.etcd.migration import Stages, contents, fill, migrate
from tests.support.etcd.restores import restore_snapshot, save_snapshot
from tests.support.node import EtcdProcess
from tests.support.peers import PATIENT_ETCDCTL, etcd_of, peer
from tests.support.store.backends import embedded, remote, serving
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.kit.errors import Compacted, Conflict
from decube.kit.tasks import cancel_and_wait
from decube.objects.cache import Cache
from decube.store.remote import RemoteOptions, RemoteStore
from decube.store.types import KeyRange, Put, Txn, WatchRequest

if TYPE_CHECKING:
    from pathlib import Path


def restart_empty(etcd: EtcdProcess, directory: Path) -> None:
    etcd.kill()
    shutil.rmtree(directory / "etcd")
    etcd.ensure_started()


async def test_a_watch_of_an_emptied_etcd_says_compacted(tmp_path: Path) -> None:
    """It waited for its old revision, so controllers stalled and the keyring was not stored."""
    etcd_of("3.7")
    async with AsyncExitStack() as stack:
        etcd = stack.enter_context(EtcdProcess(tmp_path))
        etcd.ensure_started()
        store = await RemoteStore.connect(RemoteOptions(endpoints=(etcd.etcd_address,)))
        stack.push_async_callback(store.close)
        watch = await stack.enter_async_context(store.watch(WatchRequest(range=KeyRange(b"a"))))
        await store.put(Put(b"a", b""))
        await anext(watch)
        restart_empty(etcd, tmp_path)
        with pytest.raises(Compacted, match="went back from revision 2 to 1"):
            await asyncio.wait_for(anext(watch), WAIT_S_MAX)


async def test_a_cache_relists_if_etcd_was_emptied_between_two_watches(tmp_path: Path) -> None:
    """After an outage of a minute, the next watch knew nothing of the earlier revision."""
    etcd_of("3.7")
    with EtcdProcess(tmp_path) as etcd:
        etcd.ensure_started()
        async with remote(etcd.etcd_address) as store:
            await store.put(Put(b"a", b""))
            cache = Cache(store, KeyRange.prefix(b"a"), view=lambda row: row.key)
            running = asyncio.create_task(cache.run())
            await cache.wait_until_loaded()
            await cancel_and_wait(running)
            restart_empty(etcd, tmp_path)
            running = asyncio.create_task(cache.run())
            await asyncio.to_thread(wait_until, lambda: len(cache) == 0, "the cache has relisted")
            await cancel_and_wait(running)


async def test_a_cache_relists_if_a_restored_etcd_has_passed_its_revision(tmp_path: Path) -> None:
    """It kept the lost key, and missed the new one."""
    etcd_of("3.7")
    async with AsyncExitStack() as stack:
        etcd = stack.enter_context(EtcdProcess(tmp_path))
        etcd.ensure_started()
        options = RemoteOptions(endpoints=(etcd.etcd_address,), watch_resume_timeout_s=0.2)
        store = await RemoteStore.connect(options)
        stack.push_async_callback(store.close)
        snapshot = save_snapshot(etcd, tmp_path)
        cache = Cache(store, KeyRange.prefix(b"a/"), view=lambda row: row.key)
        stack.push_async_callback(cancel_and_wait, asyncio.create_task(cache.run()))
        await cache.wait_until_loaded()
        await cache.wait_until((await store.txn(Txn(success=(Put(b"a/lost", b""),)))).revision)
        changes = asyncio.ensure_future(anext(cache.watch(cache.revision)))
        etcd.kill()
        await asyncio.sleep(2 * options.watch_resume_timeout_s)

        # Both block the event loop, so the watch cannot resume in between.
        restore_snapshot(etcd, snapshot)
        put = (
            peer("etcdctl"),
            *PATIENT_ETCDCTL,
            "--endpoints",
            etcd.etcd_address,
            "put",
            "a/new",
            "1",
        )
        subprocess.run(put, check=True)  # noqa: ASYNC221
        with pytest.raises(Compacted):
            await asyncio.wait_for(changes, WAIT_S_MAX)
        assert list(cache.sorted_keys()) == [b"a/new"]


async def test_a_migration_keeps_its_copy_of_an_emptied_etcd(tmp_path: Path) -> None:
    """Copying all keys again would delete their last copy."""

    class Emptying(Stages):
        async def wait_for_confirmation(self) -> None:
            assert "repeated" not in self.stages
            restart_empty(etcd, tmp_path)
            await asyncio.wait_for(asyncio.Event().wait(), WAIT_S_MAX)

    etcd_of("3.7")
    with EtcdProcess(tmp_path) as etcd:
        etcd.ensure_started()
        await fill(etcd.etcd_address, 200)
        async with embedded() as store, serving(store) as target:
            for observer in (Emptying(), Stages()):
                with pytest.raises(Conflict, match="the source went back"):
                    await migrate(etcd.etcd_address, target, observer=observer)
            assert len(await contents(target)) == 200
