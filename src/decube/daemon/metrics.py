"""Prometheus metrics of the process, its host and the embedded store, read at each scrape."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry, Gauge, ProcessCollector
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, InfoMetricFamily
from prometheus_client.registry import Collector

from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import DecubeError
from decube.kit.log_file import log_files
from decube.kit.process.memory_limit import memory_limit_bytes

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from prometheus_client.metrics_core import Metric

    from decube.serving.node_info import NodeInfoSource

    Statistics = Callable[[], Mapping[str, int]]


_PREFIX = "decube_store_"

_HELP_TEXTS = {
    "commands": "Commands committed, of all clients",
    "commits": "Group commits: each is one write and one fdatasync",
    "compact_revision": "History up to this revision is compacted; -1 before any compaction",
    "db_size_bytes": "Bytes of the live keys and the history that is kept",
    "db_size_in_use_bytes": "Bytes of the live keys",
    "keys": "Live keys",
    "latched": "1 if the store accepts no writes until the server is restarted",
    "standby": "1 while the store accepts writes only from its primary",
    "leases": "Live leases",
    "log_bytes": "Bytes written to the log",
    "log_sequence": "The log's last durable sequence number",
    "queue_length": "Commands that wait for the writer",
    "revision": "The latest durable revision",
    "storage_failures": "Checkpoints and maintenance of the log that failed",
    "term": "The term of replication",
    "watchers": "Open watchers, of all clients",
    "watchers_catching_up": "Watchers that still read history",
}

# They count since the store was opened. The others can also decrease.
_COUNTERS = frozenset({"commands", "commits", "log_bytes", "storage_failures"})
# With two scrapers, the time between scrapes can be too short for a useful average.
CPU_WINDOW_S_MIN = 5.0
_STATM = Path("/proc/self/statm")
_SYSTEM_CLOCK = SystemClock()


def node_metrics(
    statistics: Statistics | None,
    node: NodeInfoSource,
    data_directory: Path,
    *,
    quota_bytes: int = 0,
) -> CollectorRegistry:
    """Return the registry of a server, with the metrics of its store if it is embedded."""
    metrics = process_metrics(statistics)
    if statistics is not None and quota_bytes:
        help_text = "Size above which the store rejects writes"
        Gauge("decube_store_quota_bytes", help_text, registry=metrics).set(quota_bytes)
    metrics.register(_NodeCollector(node))
    metrics.register(HostMetrics(data_directory))
    return metrics


def process_metrics(statistics: Statistics | None) -> CollectorRegistry:
    """Return a registry with the metrics of the process, and of an embedded store."""
    metrics = CollectorRegistry()
    ProcessCollector(registry=metrics)
    if statistics is not None:
        metrics.register(_StoreCollector(statistics))
    return metrics


class _NodeCollector(Collector):
    """Collects the server's identity and leadership, and the number of lost log lines."""

    def __init__(self, node: NodeInfoSource) -> None:
        self._node = node

    def describe(self) -> Iterator[Metric]:
        """Declare no metrics to Prometheus in advance, because they depend on the settings."""
        return iter(())

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics of the server's identity, leadership, health and lost log lines."""
        info = self._node.node_info()
        labels = {"node_id": info.node_id, "version": info.version, "role": info.role}
        yield InfoMetricFamily("decube_node", "Name, version and role of the server", value=labels)
        is_leader = float(info.is_leader)
        yield GaugeMetricFamily(
            "decube_is_leader", "1 while this server is the leader", value=is_leader
        )
        is_healthy = not (self._node.stopped() or self._node.alarm())
        help_text = "1 if the server can write to its store and decrypt it"
        yield GaugeMetricFamily("decube_healthy", help_text, value=float(is_healthy))
        for file in log_files():
            help_text = "Log lines that could not be written to the log file"
            yield CounterMetricFamily("decube_log_lines_lost", help_text, value=file.lines_lost)


class _StoreCollector(Collector):
    """The statistics of the engine, as `decube_store_<name>`; counters end with `_total`."""

    def __init__(self, statistics: Statistics) -> None:
        self._statistics = statistics

    def describe(self) -> Iterator[Metric]:
        """Declare no metrics to Prometheus in advance, because the storage engine picks them."""
        return iter(())

    def collect(self) -> Iterator[Metric]:
        """Yield the storage engine's statistics as metrics; none after the store was closed."""
        try:
            statistics = self._statistics()
        except DecubeError:
            return
        for name, value in sorted(statistics.items()):
            # Ids are too large for the floating-point numbers of metrics.
            if not name.endswith("_id"):
                help_text = _HELP_TEXTS.get(name, f"The store's {name.replace('_', ' ')}")
                family = CounterMetricFamily if name in _COUNTERS else GaugeMetricFamily
                yield family(_PREFIX + name, help_text, value=value)


class HostMetrics(Collector):
    """CPU and memory of the process, and the disk of its data directory."""

    def __init__(self, data_directory: Path, *, clock: Clock = _SYSTEM_CLOCK) -> None:
        self._data_directory = data_directory
        self._clock = clock
        self._window_start = (clock.monotonic_s(), time.process_time())
        self._cpu_percent = 0.0

    def describe(self) -> Iterator[Metric]:
        """Declare no metrics to Prometheus in advance, because they depend on the machine."""
        return iter(())

    def collect(self) -> Iterator[Metric]:
        """Yield CPU, memory and disk metrics. Omit those that a container hides."""
        yield _gauge("cpu_usage", "CPU of this process, in percent of its CPUs", self._cpu_usage())
        if (used := _resident_memory_bytes()) is not None:
            yield _gauge("memory_usage", "Resident memory of this process in bytes", used)
        if (limit := memory_limit_bytes()) is not None:
            yield _gauge("memory_limit", "Memory that this process may use, in bytes", limit)
        try:
            disk = os.statvfs(self._data_directory)
        except OSError:
            return
        total, free = disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize
        yield _gauge("disk_total", "Size in bytes of the disk of the data directory", total)
        yield _gauge("disk_usage", "Bytes of that disk that are not available", total - free)

    def _cpu_usage(self) -> float:
        now_s, cpu_s = self._clock.monotonic_s(), time.process_time()
        start_s, start_cpu_s = self._window_start
        if now_s - start_s >= CPU_WINDOW_S_MIN:
            cpu_count = len(os.sched_getaffinity(0))
            self._cpu_percent = 100 * (cpu_s - start_cpu_s) / (now_s - start_s) / cpu_count
            self._window_start = (now_s, cpu_s)
        return self._cpu_percent


def _gauge(name: str, help_text: str, value: float) -> Metric:
    return GaugeMetricFamily(f"decube_{name}", help_text, value=value)


def _resident_memory_bytes() -> int | None:
    try:
        pages = int(_STATM.read_text().split()[1])
    except OSError:
        return None
    return pages * os.sysconf("SC_PAGE_SIZE")
