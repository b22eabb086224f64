"""Metrics of the gRPC API. Every label has a limited set of values."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry, Counter, Histogram

from decube.kit.clock import Clock, SystemClock
from decube.kit.grpc.status import StatusCode
from decube.serving.grpc.wire import CallError

if TYPE_CHECKING:
    from collections.abc import Iterator


_BUCKETS_S = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0)
_SYSTEM_CLOCK = SystemClock()


class GrpcMetrics:
    """The request counter and duration histogram of all methods."""

    def __init__(self, registry: CollectorRegistry, *, clock: Clock = _SYSTEM_CLOCK) -> None:
        self.clock = clock
        self.calls = Counter(
            "decube_grpc_requests", "Completed calls", ("method", "code"), registry=registry
        )
        self.durations = Histogram(
            "decube_grpc_request_duration_seconds",
            "Time from a call's request to its response",
            ("method",),
            registry=registry,
            buckets=_BUCKETS_S,
        )

    def of(self, method: str) -> MethodMetrics:
        """Return the Prometheus metrics of one gRPC method."""
        return MethodMetrics(self, method)


class MethodMetrics:
    """Counts the calls of one method. Errors that are part of a response count as `OK`."""

    def __init__(self, metrics: GrpcMetrics, method: str) -> None:
        self._method = method
        self._calls = metrics.calls
        self._succeeded = metrics.calls.labels(method, "OK")
        self._timer = metrics.durations.labels(method)
        self._monotonic_s = metrics.clock.monotonic_s

    @contextmanager
    def call(self) -> Iterator[None]:
        """Count one call with its final status."""
        started_s = self._monotonic_s()
        try:
            yield
        except BaseException as error:
            code = error.code if isinstance(error, CallError) else StatusCode.CANCELLED
            self._calls.labels(self._method, code.name).inc()
            raise
        else:
            self._succeeded.inc()
        finally:
            self._timer.observe(self._monotonic_s() - started_s)
