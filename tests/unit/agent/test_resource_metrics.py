"""The agent keeps reporting the usage of its node."""

from __future__ import annotations

import asyncio
from itertools import count
from unittest.mock import AsyncMock, Mock

import pytest

from decube.agent.resource_metrics import report_resource_usage_periodically
from decube.kit.errors import NotFound


async def test_reports_continue_after_not_found() -> None:
    """One such error, from the runtime or an older server, ended them until a restart."""
    api, runtime = AsyncMock(), AsyncMock()
    runtime.list_containers.side_effect = [NotFound("a container has just exited"), [], []]
    api.call.side_effect = [NotFound("an older server"), asyncio.CancelledError]
    clock = Mock(sleep=AsyncMock(), monotonic_s=count().__next__)
    with pytest.raises(asyncio.CancelledError):
        await report_resource_usage_periodically(
            api, runtime, "one", clock, asyncio.Queue[object]().put
        )
