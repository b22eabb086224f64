"""Leases do not run out while the server is down or paused, because clients cannot renew them."""

from __future__ import annotations

import asyncio
import os
import signal
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Self

import httpx2
import pytest
from tests.support.waiting import WAIT_S_MAX

from decube.kit.clock import SystemClock

if TYPE_CHECKING:
    from tests.support.node import NodeProcess

CLOCK = SystemClock()
LEASES = "/api/v1/leases"
TTL_S = 10
ROUNDING = timedelta(seconds=1)


class LeaseClient:
    """Leases of one server over REST."""

    def __init__(self, node: NodeProcess) -> None:
        node.ensure_started()
        self._http = httpx2.AsyncClient(base_url=f"http://{node.rest_address}", timeout=60)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._http.aclose()

    async def create(self, **fields: object) -> dict[str, Any]:
        response = await self._http.post(LEASES, json={"holder": "a", **fields})
        lease: dict[str, Any] = response.json()["lease"]
        return lease

    async def get(self, lease: dict[str, Any]) -> dict[str, Any] | None:
        response = await self._http.get(f"{LEASES}/{lease['id']}")
        found: dict[str, Any] | None = response.json().get("lease")
        return found

    async def renew(self, lease: dict[str, Any]) -> int:
        return (await self._http.post(f"{LEASES}/{lease['id']}/renew")).status_code

    async def wait_until_ended(self, lease: dict[str, Any]) -> None:
        async with asyncio.timeout(WAIT_S_MAX):
            while await self.get(lease):  # noqa: ASYNC110 - another process ends it
                await asyncio.sleep(0.05)


def end_of(lease: dict[str, Any]) -> datetime:
    return datetime.fromisoformat(lease["expires_at"])


async def wait_past_the_end_of(lease: dict[str, Any]) -> None:
    while CLOCK.now() <= end_of(lease) + ROUNDING:  # noqa: ASYNC110 - time has no event
        await asyncio.sleep(0.05)


@pytest.mark.parametrize("how", ["kill", pytest.param("stop", marks=pytest.mark.slow)])
async def test_the_time_in_which_the_server_is_down_does_not_count(
    node: NodeProcess, how: str
) -> None:
    """A store that was down for 3 s had ended leases of 5 s when it returned."""
    async with LeaseClient(node) as client:
        long = await client.create(ttl_seconds=600, name="leader")
        short = await client.create(ttl_seconds=TTL_S)
        getattr(node, how)()
        await wait_past_the_end_of(short)
        started = CLOCK.now()
        node.ensure_started()
        assert await client.renew(short) == 200
        found = await client.get(long)
        assert found is not None
        assert end_of(found) >= started + timedelta(seconds=600) - ROUNDING
        assert found["fencing_token"] == long["fencing_token"]
        await client.wait_until_ended(short)


async def test_the_time_in_which_the_process_is_stopped_does_not_count(node: NodeProcess) -> None:
    """After SIGSTOP and SIGCONT, leases ended before a client could renew them."""
    async with LeaseClient(node) as client:
        lease = await client.create(ttl_seconds=TTL_S)
        os.kill(node.pid, signal.SIGSTOP)
        try:
            await wait_past_the_end_of(lease)
        finally:
            os.kill(node.pid, signal.SIGCONT)
        assert await client.renew(lease) == 200
        await client.wait_until_ended(lease)
