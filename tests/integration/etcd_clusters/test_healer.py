"""The backup before the removal of a member of a real etcd."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast

from tests.support.waiting import wait_until_asleep

from decube.etcd_clusters.etcd_api.client import EtcdGatewayClient
from decube.etcd_clusters.etcd_api.gateway import Gateway
from decube.etcd_clusters.etcd_api.shared_keys import LOCK, SharedKeys
from decube.etcd_clusters.machine.context import ManagerContext
from decube.etcd_clusters.machine.history import EventHistory
from decube.etcd_clusters.maintenance.healer import Healer
from decube.kit.clock import ManualClock
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from collections.abc import Callable


async def test_a_removal_that_has_waited_gets_a_new_backup(fresh_etcd: Callable[[], str]) -> None:
    """One for each attempt displaced all others, and that of the first attempt became stale."""
    url, etcd, clock = f"http://{fresh_etcd()}", EtcdGatewayClient(Gateway()), ManualClock()
    keys = SharedKeys(etcd, url)
    await etcd.add_learner(url, url)  # an address at which no peer responds
    await keys.put(LOCK, b"another manager")
    parts: dict[str, Any] = dict.fromkeys(ManagerContext._fields) | {
        "options": SimpleNamespace(
            local_url=url, dead_after_s=300, member=SimpleNamespace(name="m1")
        ),
        "machines": SimpleNamespace(
            alive=list, desired_size=lambda _: 1, metadata=SimpleNamespace(peer_url="")
        ),
        "etcd": etcd,
        "keys": keys,
        "events": EventHistory(keys, "m1"),
        "clock": clock,
    }
    backups_s: list[float] = []

    async def back_up() -> None:
        backups_s.append(clock.monotonic_s())

    async def attempt_after(duration_s: float) -> None:
        await clock.advance(duration_s)
        await wait_until_asleep(clock)

    task = asyncio.create_task(Healer(ManagerContext(**cast("Any", parts)), back_up).run())
    try:
        for duration_s in (0, 3600, 3600):
            await attempt_after(duration_s)
        assert backups_s == [0]
        await keys.delete(LOCK)
        for _ in range(2):
            await attempt_after(2)
    finally:
        await cancel_and_wait(task)
    assert len((await etcd.list_members(url)).members) == 1
    assert backups_s == [0, clock.monotonic_s()]
