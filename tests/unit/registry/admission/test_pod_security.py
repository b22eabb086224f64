"""A namespace's new Pod Security level is checked against its existing pods."""

from __future__ import annotations

import asyncio
from functools import partial

from tests.support.cost import longest_stall
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kit.tasks import cancel_and_wait
from decube.kube.kinds import NAMESPACES, PODS, SERVICE_ACCOUNTS
from decube.registry.cache.listers import ObjectLister
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.options import WriteOptions
from decube.registry.service import Registry


async def test_the_check_of_many_pods_does_not_stall_the_server() -> None:
    async with embedded() as store:
        clock, caches = ManualClock(), WatchCacheManager(store)
        listers = ObjectLister(store, caches, clock)
        registry = Registry(store, clock, SequentialIds(), listers=listers)
        running = asyncio.create_task(caches.run())
        await registry.create(NAMESPACES, {"metadata": {"name": "a"}}, WriteOptions())
        account = {"metadata": {"name": "default", "namespace": "a"}}
        await registry.create(SERVICE_ACCOUNTS, account, WriteOptions())
        for number in range(150):
            metadata = {"name": f"p{number}", "namespace": "a"}
            spec = {"containers": [{"name": "a", "image": "a"}]}
            await registry.create(PODS, {"metadata": metadata, "spec": spec}, WriteOptions())

        labels, options = {"pod-security.kubernetes.io/enforce": "restricted"}, WriteOptions()
        restrict = partial(dict, metadata={"name": "a", "labels": labels})
        stall = await longest_stall(
            lambda: registry.update(NAMESPACES, ("", "a"), restrict, options)
        )
        await cancel_and_wait(running)
    assert options.warnings[1].startswith("p0 (and 149 other pods): ")
    assert stall < 0.5
