"""Teams take turns, and their quotas hold on all servers."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec
from tests.support.jobs.executors import catch_up, dispatching
from tests.support.jobs.queued_runs import queue
from tests.support.store.backends import embedded

from decube.jobs.protocol import ISOLATION_FEATURE, Registration, WorkRequest
from decube.model.namespace_grants import grant_labels
from decube.store.types import Delete, KeyRange, Put, Txn

if TYPE_CHECKING:
    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.store.protocol import Store

GRANTED = tuple(grant_labels((), has_all=True).items())
QUOTA = b"/decube/kubernetes/core/resourcequotas/shop/team"


async def take(store: Store, dispatcher: Dispatcher, name: str, count: int) -> list[str]:
    """Return the runs that a new executor gets."""
    await catch_up(store, dispatcher)
    await dispatcher.queue.limits.quotas.cache.wait_until((await store.status()).revision)
    registration = Registration(instance=name, capacity=count, features=(ISOLATION_FEATURE,))
    session = await dispatcher.register(name, registration, granted=GRANTED)
    request = WorkRequest(session=session.session, free=count, wait_seconds=0.02)
    work = await dispatcher.work(name, request, granted=GRANTED)
    return [assignment.run for assignment in work.assignments]


async def test_priorities_and_members_gain_a_team_no_turns() -> None:
    async with embedded() as store, dispatching(store) as dispatcher:
        for user in ("a", "b", "c"):
            await queue(store, 3, job="shop/flood", user=user, priority=90)
        (urgent,) = await queue(store, job="shop/fix", priority=100)
        (other,) = await queue(store, job="bank/report", priority=10)
        assert set(await take(store, dispatcher, "e1", 2)) == {urgent, other}


async def test_a_new_quota_counts_the_active_runs_on_every_server() -> None:
    async with embedded() as store, dispatching(store) as first, dispatching(store) as second:
        await queue(store, 5, job="shop/a")
        assert len(await take(store, first, "e1", 2)) == 2
        quota = {"spec": {"hard": {"decube.io/active-runs": "3"}}}
        await store.txn(Txn(success=(Put(QUOTA, msgspec.json.encode(quota)),)))
        assert len(await take(store, second, "e2", 9)) == 1
        others = await queue(store, job="bank/a")
        assert await take(store, first, "e3", 9) == others
        await store.txn(Txn(success=(Delete(KeyRange(QUOTA)),)))
        assert len(await take(store, first, "e4", 9)) == 2
