"""Runs the controllers of snapshots once the cluster has a snapshot or a clone."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.controllers.runtime.runner import run_controller
from decube.controllers.volume_snapshots.kinds import served_snapshot_kinds
from decube.kit.tasks import cancel_and_wait, run_all
from decube.kube.kinds import NODES, PERSISTENT_VOLUME_CLAIMS
from decube.kube.volume_snapshots import CLAIM_FINALIZER, SNAPSHOT_COUNT
from decube.reconcile.informer import list_and_watch

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from decube.controllers.volume_snapshots.kinds import SnapshotKinds
    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.kube.volume_snapshots.messages import AskNode
    from decube.reconcile.informer import EntryChange
    from decube.reconcile.supervisor import ControllerStatus
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.service import Registry
    from decube.registry.storage.selection import IndexedObjectFields


async def run_snapshot_controllers_once_needed(
    new_asker: Callable[[], AskNode],
    registry: Registry,
    caches: WatchCacheManager,
    clock: Clock,
    status: ControllerStatus,
) -> None:
    """Run until cancelled, and start anew whenever a CRD replaces a built-in definition."""

    async def run(kinds: SnapshotKinds) -> None:
        await _wait_for_first_use(kinds, caches)
        from decube.controllers.volume_snapshots import manager  # noqa: PLC0415 - optional

        controllers = manager.new_snapshot_controllers(kinds, new_asker())
        await run_all(*(run_controller(c, registry, caches, clock, status) for c in controllers))

    changed = asyncio.Event()
    changed.set()
    async with asyncio.TaskGroup() as tasks:
        informer = list_and_watch(caches.definitions.cache, lambda _: changed.set())
        tasks.create_task(informer, name="snapshot-definitions")
        running: list[asyncio.Task[None]] = []
        kinds = None
        while True:
            await changed.wait()
            changed.clear()
            if (served := served_snapshot_kinds(caches.catalogue)) != kinds:
                await cancel_and_wait(*running)
                running = [tasks.create_task(run(served), name="snapshots")] if served else []
                kinds = served


async def _wait_for_first_use(kinds: SnapshotKinds, caches: WatchCacheManager) -> None:
    is_used = asyncio.Event()

    async def watch(kind: ResourceKind, mark: bytes) -> None:
        def check(changes: Iterable[EntryChange[IndexedObjectFields]]) -> None:
            if any(new is not None and mark in new.row.value for _, new in changes):
                is_used.set()

        await list_and_watch(caches.for_kind(kind).cache, check)

    marks: list[tuple[ResourceKind, bytes]] = [
        (kinds.snapshots, b""),
        (kinds.contents, b""),
        (PERSISTENT_VOLUME_CLAIMS, b'"dataSource"'),
        (PERSISTENT_VOLUME_CLAIMS, CLAIM_FINALIZER.encode()),
        (NODES, SNAPSHOT_COUNT.encode()),
    ]
    async with asyncio.TaskGroup() as tasks:
        watches = [tasks.create_task(watch(*item), name="snapshot-use") for item in marks]
        await is_used.wait()
        for task in watches:
            task.cancel()
