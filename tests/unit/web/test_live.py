"""The stream that keeps the web page up to date."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry
from tests.support.api import NODE
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.web.live import LiveUpdates, StateLine

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator


async def test_a_busy_server_sends_its_state_once_a_second() -> None:
    """It came with each change of a list, and the chart lost what happened within a second."""
    clock = ManualClock()

    async def change_constantly() -> AsyncGenerator[None]:
        while True:
            await clock.advance(0.01)
            await asyncio.sleep(0)
            yield

    times: list[str] = []
    async with embedded() as store:
        live = LiveUpdates(
            store,
            NODE,
            CollectorRegistry(),
            clock,
            statistics=lambda: {"commands": int(clock.monotonic_s() * 100)},
            external_changes={"clusters": change_constantly},
        )
        async with aclosing(live.lines()) as lines:
            while len(times) < 3:
                if isinstance(line := await anext(lines), StateLine):
                    times.append(line.time)
    assert len(set(times)) == 3
