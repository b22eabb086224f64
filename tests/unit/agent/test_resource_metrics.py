"""The agent keeps reporting the usage of its node."""

from __future__ import annotations

import asyncio
from itertools import count
from unittest.mock import AsyncMock, Mock

import pytest

from decube.agent.resource_metrics import report_resource_usage_periodically
from decube.kit.errors import NotFound
from decube.kube.watch_stream.messages import stretch_interval_s


async def test_reports_continue_after_not_found() -> None:
    """One such error, from the runtime or an older server, ended them until a restart."""
    api, runtime = AsyncMock(poll_interval_s=lambda usual_s: usual_s), AsyncMock()
    runtime.list_containers.side_effect = [NotFound("a container has just exited"), [], []]
    api.post_report.side_effect = [NotFound("an older server"), asyncio.CancelledError]
    clock = Mock(sleep=AsyncMock(), monotonic_s=count().__next__)
    with pytest.raises(asyncio.CancelledError):
        await report_resource_usage_periodically(
            api, runtime, "one", clock, asyncio.Queue[object]().put
        )


@pytest.mark.parametrize(("spread_s", "samples"), [(0, 3), (7.9, 3), (8, 5), (20, 7), (60, 7)])
async def test_a_large_cluster_gets_fewer_reports(spread_s: float, samples: int) -> None:
    api = AsyncMock(poll_interval_s=lambda usual_s: stretch_interval_s(usual_s, spread_s))
    api.post_report.side_effect = [None, None, asyncio.CancelledError]
    runtime, observed = AsyncMock(), asyncio.Queue[object]()
    runtime.list_containers.return_value = []
    clock = Mock(sleep=AsyncMock(), monotonic_s=count().__next__)
    with pytest.raises(asyncio.CancelledError):
        await report_resource_usage_periodically(api, runtime, "one", clock, observed.put)
    assert observed.qsize() == samples
