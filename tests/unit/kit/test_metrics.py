"""The collectors of plain numbers expose what those of `prometheus_client` expose."""

from __future__ import annotations

import pytest
from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, generate_latest

from decube.kit.metrics import CounterVector, HistogramVector, render_metrics

BOUNDS = (0.00005, 0.1, 1.0, 60.0)
CALLS = (("PUT", 200, 0.1), ('a\\"b,le="\nü', 404, 0.0), ("PUT", 200, 61.0))


# The label `le` comes first, in the middle, and last.
@pytest.mark.parametrize("labels", [("verb", "level"), ("verb", "code"), ("action", "code")])
async def test_the_text_equals_that_of_the_library(labels: tuple[str, str]) -> None:
    expected, actual = CollectorRegistry(), CollectorRegistry()
    for registry in (expected, actual):
        Gauge("watches", "Watches", registry=registry).set(3)
    counter = Counter("calls", "Calls", labels, registry=expected)
    histogram = Histogram("call_seconds", "Time", labels, registry=expected, buckets=BOUNDS)
    counts = CounterVector("calls", "Calls", labels)
    durations = HistogramVector("call_seconds", "Time", labels, BOUNDS)
    actual.register(counts)
    actual.register(durations)
    assert await render_metrics(actual) == generate_latest(actual) == generate_latest(expected)
    for verb, code, duration_s in CALLS:
        counter.labels(verb, code).inc()
        histogram.labels(verb, code).observe(duration_s)
        counts.series[verb, code] += 1
        durations.series[verb, code].observe(duration_s)
    assert await render_metrics(actual) == generate_latest(actual) == generate_latest(expected)
