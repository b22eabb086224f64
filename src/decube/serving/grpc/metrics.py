"""Metrics of the gRPC API. Every label has a limited set of values."""

from __future__ import annotations

from contextlib import contextmanager
from functools import cache
from typing import TYPE_CHECKING

from prometheus_client import Counter, Histogram

from decube.kit.clock import Clock, SystemClock
from decube.kit.grpc.status import StatusCode
from decube.serving.grpc.wire import CallError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from prometheus_client import CollectorRegistry


_BUCKETS_S = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0)
_SYSTEM_CLOCK = SystemClock()


class GrpcMetrics:
    """The request counter and duration histogram of all methods."""

    def __init__(
        self, registry: CollectorRegistry, methods: Iterable[str], *, clock: Clock = _SYSTEM_CLOCK
    ) -> None:
        self._clock = clock
        calls = Counter(
            "decube_grpc_requests", "Completed calls", ("method", "code"), registry=registry
        )
        durations = Histogram(
            "decube_grpc_request_duration_seconds",
            "Time from a call's request to its response",
            ("method",),
            buckets=_BUCKETS_S,
            registry=registry,
        )
        self._calls, self._durations = cache(calls.labels), cache(durations.labels)
        for method in methods:  # exposes the series from the start
            self._calls(method, "OK")
            self._durations(method)

    @contextmanager
    def call(self, method: str) -> Iterator[None]:
        """Count one call with its status. Errors that are part of a response count as `OK`."""
        started_s, status = self._clock.monotonic_s(), "OK"
        try:
            yield
        except BaseException as error:
            code = error.code if isinstance(error, CallError) else StatusCode.CANCELLED
            status = code.name
            raise
        finally:
            self._calls(method, status).inc()
            self._durations(method).observe(self._clock.monotonic_s() - started_s)
