"""The API with admission, all controllers, the scheduler and the autoscaler, in this process."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING

from tests.support.orchestrator.api_servers import OwnApi
from tests.support.orchestrator.controllers import all_controllers
from tests.support.orchestrator.sample_objects import kind_named
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX

from decube.apiserver.health import ControlPlaneHealthReporter
from decube.controllers.runtime.runner import controller_task_factories
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.reconcile.supervisor import Supervisor
from decube.registry.cache.listers import ObjectLister
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.rows import decode_stored_object
from decube.scheduler.start import run_scheduler_once_node_or_pod_exists
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.kube.metadata import Object
    from decube.registry.webhooks.service_resolver import PodTunnelDialer
    from decube.store.protocol import Store


class ControlPlane:
    """One server without agents. Kinds are given by name."""

    def __init__(self, store: Store, tunnels: PodTunnelDialer | None = None) -> None:
        self.store, self.clock = store, SystemClock()
        self.api = OwnApi(store, with_admission=True, tunnels=tunnels)
        self.caches = self.api.watch_caches
        listers = ObjectLister(store, self.caches, self.clock)
        self.registry = Registry(store, self.clock, RandomIds(), listers=listers)
        self.supervisor = Supervisor(self.clock)
        self.health = ControlPlaneHealthReporter(self.caches, self.supervisor)

    async def control(self) -> None:
        """Run the leader's work until cancelled."""
        dependencies = (self.registry, self.caches, self.clock)
        await self.supervisor.run(
            {
                **controller_task_factories(
                    all_controllers(self.caches, self.api.aggregator), *dependencies
                ),
                "aggregator": lambda _: self.api.aggregator.run(),
                "scheduler": partial(run_scheduler_once_node_or_pod_exists, *dependencies),
            }
        )

    async def create(self, item: Object) -> Object:
        """Create an object as a client does."""
        return await self.registry.create(kind_named(item["kind"]), item, WriteOptions())

    async def delete(self, kind: str, name: str) -> None:
        """Delete an object of the namespace `default`, or of none."""
        await self.registry.delete(kind_named(kind), "default", name, DeleteOptions())

    async def put(self, key: bytes, value: bytes) -> None:
        """Write a row as another client of the store does."""
        await self.store.txn(Txn(success=(Put(key, value),)))

    def all(self, kind: str, prefix: str = "") -> list[Object]:
        """Return the cached objects whose names have a prefix."""
        found = kind_named(kind)
        rows = [entry.row for entry in self.caches.for_kind(found).cache.entries()]
        named = [row for row in rows if found.parse_key(row.key)[1].startswith(prefix)]
        return [decode_stored_object(found, row.value, row.mod_revision) for row in named]

    def events(self, kind: str, reason: str) -> list[str]:
        """Return the messages of the events about objects of a kind."""
        return [
            event["message"]
            for event in self.all("Event")
            if (event["involvedObject"].get("kind"), event.get("reason")) == (kind, reason)
        ]

    async def until(self, holds: Callable[[], object], what: str) -> None:
        """Wait for a state of the objects."""
        try:
            async with asyncio.timeout(WAIT_S_MAX):
                while not holds():  # noqa: ASYNC110 - there are many caches
                    await asyncio.sleep(0.05)
        except TimeoutError:
            raise AssertionError(f"timeout: {what}; {self.supervisor.problems()}") from None


@asynccontextmanager
async def control_plane(
    store: Store, tunnels: PodTunnelDialer | None = None
) -> AsyncIterator[ControlPlane]:
    """Run a server on a store. A second call is a restart, with empty caches."""
    plane = ControlPlane(store, tunnels)
    tasks = [asyncio.create_task(plane.caches.run()), asyncio.create_task(plane.control())]
    try:
        yield plane
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


@asynccontextmanager
async def new_control_plane(tunnels: PodTunnelDialer | None = None) -> AsyncIterator[ControlPlane]:
    """Run a server on a new store, with the namespace `default`."""
    async with embedded() as store, control_plane(store, tunnels) as plane:
        await plane.create({"kind": "Namespace", "metadata": {"name": "default"}})
        await plane.until(lambda: plane.all("ServiceAccount"), "the default service account")
        yield plane
