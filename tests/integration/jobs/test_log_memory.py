"""The memory of a server does not grow with a log and its readers."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import httpx2
from tests.support.jobs.logs import MIB, RUN, store_run
from tests.support.node import NodeProcess
from tests.support.processes.growth import resources
from tests.support.waiting import WAIT_S_MAX

if TYPE_CHECKING:
    from pathlib import Path

PATH = f"/api/v1/runs/{RUN}/log"
LOG_BYTES = 128 * MIB
CHUNK = (b"x" * 127 + b"\n") * 4096
GROWTH_MAX = 96 * MIB


async def test_memory_is_bounded_while_a_large_log_is_followed(tmp_path: Path) -> None:
    with NodeProcess(tmp_path, DECUBE_JOBS_LOG_MAX_BYTES=str(LOG_BYTES)) as node:
        node.ensure_started()
        await store_run(node)
        token = (tmp_path / "data" / "local-token").read_text().strip()
        async with httpx2.AsyncClient(
            base_url=f"http://{node.rest_address}",
            headers={"authorization": f"Bearer {token}"},
            timeout=WAIT_S_MAX,
        ) as client:
            async with client.stream("GET", f"{PATH}?follow=true"):  # it reads nothing
                readers = [asyncio.create_task(_length(client)) for _ in range(2)]
                before = resources(node.pid).memory_bytes
                peak = 0
                for offset in range(0, LOG_BYTES, len(CHUNK)):
                    is_end = offset + len(CHUNK) == LOG_BYTES
                    query = {"attempt": "1", "offset": str(offset), "end": str(is_end)}
                    response = await client.put(PATH, params=query, content=CHUNK)
                    assert response.status_code == 200, response.text
                    peak = max(peak, resources(node.pid).memory_bytes)
                assert await asyncio.gather(*readers) == [LOG_BYTES] * 2
            assert max(peak, resources(node.pid).memory_bytes) - before < GROWTH_MAX


async def _length(client: httpx2.AsyncClient) -> int:
    async with client.stream("GET", f"{PATH}?follow=true") as response:
        return sum([len(chunk) async for chunk in response.aiter_raw()])
