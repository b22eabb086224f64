"""Timelines of Kubernetes objects, which every backend's history must support."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.apiserver.history import replay
from decube.apiserver.history.entries import TimelineFilter
from decube.apiserver.history.revision_times import RevisionTimeEstimator
from decube.apiserver.history.timeline import HistoryObjectSelector, TimelineQuery, read_timeline
from decube.kit.clock import ManualClock
from decube.kube.kinds import DEPLOYMENTS, SECRETS
from decube.store.types import Delete, KeyRange, Put, Txn

if TYPE_CHECKING:
    import pytest
    from tests.support.store.backends import Scene

    from decube.store.types import Revision


async def test_pages_have_each_retained_change_once_and_no_status_updates(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replay, "COST_MAX", 6000)
    store, key = scene.store, DEPLOYMENTS.key("shop", "web")

    async def write(replicas: int, ready: int = 0) -> Revision:
        metadata = {"name": "web", "namespace": "shop"}
        obj = {"metadata": metadata, "spec": {"replicas": replicas}, "status": {"replicas": ready}}
        return (await store.txn(Txn(success=(Put(key, msgspec.json.encode(obj)),)))).revision

    async def current_revision() -> int:
        return (await store.status()).revision

    await write(1)
    oldest = await write(2)
    await store.compact(await scene.put("other"))
    changed = await write(3)
    for ready in range(1, 8):
        await write(3, ready)
    deleted = (await store.txn(Txn(success=(Delete(KeyRange(key)),)))).revision
    await scene.put("other")

    times = RevisionTimeEstimator(current_revision, ManualClock())
    query = TimelineQuery(
        [HistoryObjectSelector(DEPLOYMENTS, "shop", "web"), HistoryObjectSelector(SECRETS, "shop")],
        TimelineFilter(),
        1,
    )
    pages = [await read_timeline(store, times, query)]
    while token := pages[-1].continue_token:
        pages.append(await read_timeline(store, times, query._replace(continue_token=token)))
    entries = [(entry.revision, entry.type) for page in pages for entry in page.items]
    assert entries == [(deleted, "Deleted"), (changed, "Updated"), (oldest, "Oldest")]
    assert pages[0].items == [], "the first window exceeds the budget"
