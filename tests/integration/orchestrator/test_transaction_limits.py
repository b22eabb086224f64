"""Gangs and batches of Events are written also on an etcd with low limits on transactions."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from tests.support.node import EtcdProcess
from tests.support.orchestrator.registries import registry_on
from tests.support.store.backends import remote
from tests.support.waiting import WAIT_S_MAX

from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.kube.kinds import EVENTS, NAMESPACES, NODES, PODS
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.event_sink import RegistryEventSink
from decube.registry.options import WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.rows import read_stored_object
from decube.scheduler.pod_info import GROUP_LABEL, GROUP_SIZE_LABEL
from decube.scheduler.start import run_scheduler_once_node_or_pod_exists

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.store.protocol import Store

SIZES = pytest.mark.parametrize(
    ("count", "text_bytes", "revision_count"),
    [(4, 1, 1), (12, 1, 12), (4, 30_000, 4)],
    ids=["within the limits", "too many operations", "too many bytes"],
)


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    with EtcdProcess(tmp_path, "--max-txn-ops=8", "--max-request-bytes=100000") as etcd:
        etcd.ensure_started()
        async with remote(etcd.etcd_address) as connected:
            registry = Registry(connected, SystemClock(), RandomIds())
            await registry.create(NAMESPACES, {"metadata": {"name": "a"}}, WriteOptions())
            yield connected


@SIZES
async def test_all_events_are_stored(
    store: Store, count: int, text_bytes: int, revision_count: int
) -> None:
    event = {"metadata": {"namespace": "a"}, "involvedObject": {"name": "pod"}}
    async with registry_on(store) as registry:
        sink = RegistryEventSink(registry, SystemClock(), "test")
        names = await sink.create([event | {"message": "x" * text_bytes}] * count)
    rows = [await read_stored_object(store, EVENTS, "a", name) for name in names]
    assert len({row.mod_revision for row in rows}) == revision_count


@SIZES
async def test_all_pods_of_a_gang_are_bound(
    store: Store, count: int, text_bytes: int, revision_count: int
) -> None:
    """A gang beyond the limits stayed pending."""
    clock, caches = SystemClock(), WatchCacheManager(store)
    registry = Registry(store, clock, RandomIds())
    status = {"allocatable": {"cpu": "2", "memory": "4Gi", "pods": "110"}}
    node = {"metadata": {"name": "node"}, "spec": {}, "status": status}
    await registry.create(NODES, node, WriteOptions(is_validated=True))
    metadata = {
        "namespace": "a",
        "generateName": "pod-",
        "labels": {GROUP_LABEL: "gang", GROUP_SIZE_LABEL: str(count)},
        "annotations": {"text": "x" * text_bytes},
    }
    pod = {"metadata": metadata, "spec": {"containers": [{"name": "main", "image": "web"}]}}
    for _ in range(count):
        last = await registry.create(PODS, pod, WriteOptions())
    revisions: list[int] = []
    async with asyncio.timeout(WAIT_S_MAX), asyncio.TaskGroup() as tasks:
        running = [tasks.create_task(caches.run())]
        cache = caches.for_kind(PODS).cache
        await cache.wait_until_loaded()
        running.append(
            tasks.create_task(run_scheduler_once_node_or_pod_exists(registry, caches, clock))
        )
        async for events in cache.watch(int(last["metadata"]["resourceVersion"])):
            rows = (event.after.row for event in events)
            revisions += (row.mod_revision for row in rows if b'"nodeName"' in row.value)
            if len(revisions) == count:
                break
        for task in running:
            task.cancel()
    assert len(set(revisions)) == revision_count
