"""A scrape has the library's text, and lets other tasks run."""

from __future__ import annotations

import asyncio

import pytest
from prometheus_client import CollectorRegistry, Counter, Histogram, generate_latest

from decube.kit.metrics import render_metrics


def registry_with(series: int) -> CollectorRegistry:
    registry = CollectorRegistry()
    calls = Counter("calls", "Calls\nof all kinds", ("kind",), registry=registry)
    durations = Histogram("call_seconds", "Time", ("kind",), registry=registry)
    for number in range(series):
        calls.labels(f'a"\n{number}').inc()
        durations.labels(number).observe(number)
    return registry


@pytest.mark.parametrize("series", [0, 1, 250, 251])
async def test_the_text_equals_that_of_the_library(series: int) -> None:
    registry = registry_with(series)
    assert await render_metrics(registry) == generate_latest(registry)


async def test_other_tasks_run_during_the_scrape_of_one_large_metric() -> None:
    scrape = asyncio.create_task(render_metrics(registry_with(200)))
    turns = 0
    while not scrape.done():
        await asyncio.sleep(0)
        turns += 1
    assert turns > 10
