"""Guarantees of the store that some versions of etcd do not give by themselves."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.node import EtcdProcess
from tests.support.peers import ETCD_VERSIONS
from tests.support.store.backends import Scene
from tests.support.waiting import WAIT_S_MAX

from decube.store.remote import RemoteOptions, RemoteStore

if TYPE_CHECKING:
    from pathlib import Path

CHANGES = 3000
VALUE = b"x" * 6000


@pytest.mark.parametrize("version", ETCD_VERSIONS)
async def test_a_slow_watch_with_progress_gets_every_change(version: str, tmp_path: Path) -> None:
    """On request, etcd 3.4.23 and 3.5.1 can report progress before earlier events are sent.

    The watch relied on this progress, and skipped the events that arrived later.
    """
    with EtcdProcess(tmp_path, version=version) as etcd:
        etcd.ensure_started()
        options = RemoteOptions(
            endpoints=(etcd.etcd_address,), watch_progress_interval_s=0.002, request_timeout_s=30
        )
        store = await RemoteStore.connect(options)
        scene = Scene(store, "remote-etcd")
        first = await scene.put("a")
        for _ in range(CHANGES // 50):
            await asyncio.gather(*(scene.put("a", VALUE) for _ in range(50)))
        seen, position = [], 0
        async with scene.watch(first, progress=True) as batches, asyncio.timeout(WAIT_S_MAX):
            while position < first + CHANGES:
                batch = await anext(batches)
                seen += [event.kv.mod_revision for event in batch.events]
                position = batch.revision
                # The consumer is slower than the server.
                await asyncio.sleep(0.001)
        await store.close()
    assert seen == list(range(first, first + CHANGES + 1))
