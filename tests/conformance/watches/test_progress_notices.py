"""Periodic progress notices have etcd's recipients and setting."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING

import pytest
from tests.conformance.watches.conversation import Stream, create
from tests.support.node import EtcdProcess, NodeProcess, ServerProcess

from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

INTERVAL = "100ms"
NOTICES_EACH = 2
SECONDS_MAX = 30.0


def decube(directory: Path) -> tuple[ServerProcess, str]:
    node = NodeProcess(directory, DECUBE_ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL=INTERVAL)
    return node, node.etcd_address


def etcd(directory: Path) -> tuple[ServerProcess, str]:
    process = EtcdProcess(directory, f"--watch-progress-notify-interval={INTERVAL}")
    return process, process.etcd_address


@pytest.mark.parametrize("start", [decube, etcd])
def test_idle_watchers_get_requested_progress_notices(
    start: Callable[[Path], tuple[ServerProcess, str]],
    tmp_path: Path,
    servers: list[ServerProcess],
) -> None:
    process, address = start(tmp_path)
    servers.append(process)
    process.ensure_started()
    stream = Stream(address)
    try:
        revision = stream.kv.Put(pb.PutRequest(key=b"other")).header.revision
        for expected in (True, False, True):
            stream.send(create(key=b"a", progress_notify=expected))
        # A watcher from a future revision gets none, because it has no progress.
        stream.send(create(key=b"a", progress_notify=True, start_revision=revision + 9))

        def notices() -> list[pb.WatchResponse]:
            return [r for r in stream.responses if not r.created]

        def have_both_notices() -> bool:
            ids = [notice.watch_id for notice in notices()]
            return min(ids.count(0), ids.count(2)) >= NOTICES_EACH

        assert stream.wait_until(have_both_notices, SECONDS_MAX)
        received = notices()
        assert {notice.watch_id for notice in received} == {0, 2}
        assert all(notice.header.revision == revision for notice in received)
        assert not list(itertools.chain.from_iterable(notice.events for notice in received))
    finally:
        stream.end()
