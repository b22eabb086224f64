"""The history of a cluster keeps its newest events."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.etcd_clusters.etcd_api.client import EtcdGatewayClient
from decube.etcd_clusters.etcd_api.gateway import Gateway
from decube.etcd_clusters.etcd_api.shared_keys import SharedKeys
from decube.etcd_clusters.machine import history

if TYPE_CHECKING:
    from collections.abc import Callable

    import pytest


async def test_old_events_make_room_for_new_ones(
    fresh_etcd: Callable[[], str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """None was ever deleted, and a long history showed only its oldest events."""
    monkeypatch.setattr(history, "EVENTS_MAX", 2)
    keys = SharedKeys(EtcdGatewayClient(Gateway()), f"http://{fresh_etcd()}")
    events = history.EventHistory(keys, "m1")
    for action in "abcdef":
        await events.record(action)
    assert [event.action for event in await events.read()] == ["e", "f"]
