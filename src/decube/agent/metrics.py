"""The Prometheus counters and histograms that the agent serves at the kubelet's `/metrics`."""

from __future__ import annotations

from collections import Counter, defaultdict
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, Literal

from decube.kit.prometheus_text import Histogram
from decube.kube.pods import phase_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.kit.clock import Clock
    from decube.kit.prometheus_text import MetricsPage
    from decube.kube.api import ContainerStateTerminated, Pod, PodStatus

_BOUNDS_S: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 120, 300, 600)
_HELP_TEXTS: Final[Mapping[str, str]] = {
    "evictions": "Pods that were evicted under node pressure",
    "pleg_relist_duration_seconds": "Time to list all sandboxes and containers",
    "pod_start_duration_seconds": "Time from first seeing a pod until it runs",
    "pod_worker_duration_seconds": "Time of one sync of a pod",
    "runtime_operations_duration_seconds": "Time of a call to the container runtime",
    "runtime_operations_errors_total": "Failed calls to the container runtime",
    "runtime_operations_total": "Calls to the container runtime",
    "started_pods_errors_total": "Sandboxes that failed to start",
    "started_pods_total": "Attempts to start a sandbox",
    "started_user_namespaced_pods_errors_total": "Sandboxes with a user namespace that failed",
    "started_user_namespaced_pods_total": "Attempts to start a sandbox with a user namespace",
    "terminated_containers_total": "Containers that have exited",
}
"""By the name after `kubelet_`."""
_StatusList = Literal["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"]
_CONTAINER_TYPES: Final[Mapping[_StatusList, str]] = {
    "containerStatuses": "container",
    "initContainerStatuses": "init_container",
    "ephemeralContainerStatuses": "ephemeral_container",
}
_Labels = tuple[tuple[str, str], ...]


class KubeletMetrics:
    """The agent's `kubelet_*` Prometheus counters and histograms, as listed in `_HELP_TEXTS`."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._counters: defaultdict[str, Counter[_Labels]] = defaultdict(Counter)
        self._histograms: defaultdict[str, dict[_Labels, Histogram]] = defaultdict(dict)

    def increment_counter(self, name: str, **labels: str) -> None:
        """Increment a counter."""
        self._counters[name][tuple(labels.items())] += 1

    @contextmanager
    def measure_duration(self, name: str, **labels: str) -> Iterator[None]:
        """Record the duration of a `with` block in a histogram."""
        started_s = self._clock.monotonic_s()
        try:
            yield
        finally:
            self._observe_duration(name, tuple(labels.items()), started_s)

    @contextmanager
    def track_runtime_operation(self, operation: str) -> Iterator[None]:
        """Count and time a call to the runtime, such as `create_container`."""
        with (
            self._count_attempts_and_errors("runtime_operations", operation_type=operation),
            self.measure_duration("runtime_operations_duration_seconds", operation_type=operation),
        ):
            yield

    @contextmanager
    def track_sandbox_start(self, pod: Pod) -> Iterator[None]:
        """Count an attempt to start a pod's sandbox, and its failure."""
        with self._count_attempts_and_errors("started_pods"):
            if pod["spec"].get("hostUsers", True):
                yield
            else:
                with self._count_attempts_and_errors("started_user_namespaced_pods"):
                    yield

    def record_pod_start_and_container_exits(
        self, pod: Pod, status: PodStatus, first_seen_s: float
    ) -> None:
        """Update the pod start duration and container termination metrics from a new pod status."""
        if phase_of(pod) == "Pending" and status.get("phase") == "Running":
            self._observe_duration("pod_start_duration_seconds", (), first_seen_s)
        for field, container_type in _CONTAINER_TYPES.items():
            known = _terminated_states_by_container_id(pod.get("status", {}), field)
            for container_id, state in _terminated_states_by_container_id(status, field).items():
                if container_id not in known:
                    self.increment_counter(
                        "terminated_containers_total",
                        container_type=container_type,
                        exit_code=str(state.get("exitCode", 0)),
                        reason=state.get("reason", ""),
                    )

    def add_to_metrics_page(self, page: MetricsPage) -> None:
        """Add all recorded counters and histograms to a Prometheus metrics page."""
        for name, counts in self._counters.items():
            samples = ((dict(labels), count) for labels, count in counts.items())
            page.add(f"kubelet_{name}", _HELP_TEXTS[name], samples)
        for name, histograms in self._histograms.items():
            series = ((dict(labels), histogram) for labels, histogram in histograms.items())
            page.add_histograms(f"kubelet_{name}", _HELP_TEXTS[name], series)

    @contextmanager
    def _count_attempts_and_errors(self, name: str, **labels: str) -> Iterator[None]:
        self.increment_counter(f"{name}_total", **labels)
        # `rate` misses the first error of a series that did not exist before it.
        self._counters[f"{name}_errors_total"][tuple(labels.items())] += 0
        try:
            yield
        except Exception:
            self.increment_counter(f"{name}_errors_total", **labels)
            raise

    def _observe_duration(self, name: str, labels: _Labels, started_s: float) -> None:
        histograms = self._histograms[name]
        if labels not in histograms:
            histograms[labels] = Histogram(_BOUNDS_S)
        histograms[labels].observe(self._clock.monotonic_s() - started_s)


def _terminated_states_by_container_id(
    status: PodStatus, field: _StatusList
) -> dict[str, ContainerStateTerminated]:
    return {
        terminated.get("containerID", ""): terminated
        for container in status.get(field) or ()
        for state in (container.get("state", {}), container.get("lastState", {}))
        if (terminated := state.get("terminated"))
    }
