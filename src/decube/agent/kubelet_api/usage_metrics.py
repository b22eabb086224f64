"""`/metrics/cadvisor` and `/metrics/resource`: the usage of a node, with the standard names.

As with cAdvisor, the labels tell which cgroup a series describes:

    a container                 container, image, name, namespace, pod
    a pod's network (sandbox)              image, name, namespace, pod
    a pod                                               namespace, pod
    the machine                 only id="/"
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.kubelet_api.usage import InterfaceStats
from decube.cri.cgroup_stats import DiskIo
from decube.kit.prometheus_text import MetricsPage, format_labels

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.agent.kubelet_api.usage import MeasuredNodeStats
    from decube.agent.kubelet_api.volume_stats import FilesystemStats
    from decube.cri.cgroup_stats import CgroupStats
    from decube.cri.types import Sandbox

_NANO: Final = 10**9
_NS_PER_MS: Final = 10**6
_CGROUP_METRICS: Final = (
    ("cpu_user_seconds_total", "cpu_user_ns", "CPU time in user mode"),
    ("cpu_system_seconds_total", "cpu_system_ns", "CPU time in kernel mode"),
    ("cpu_cfs_periods_total", "cpu_periods", "Elapsed periods of the CPU limit"),
    ("cpu_cfs_throttled_periods_total", "cpu_throttled_periods", "Periods with throttling"),
    ("cpu_cfs_throttled_seconds_total", "cpu_throttled_ns", "Time of throttling"),
    ("memory_usage_bytes", "memory_bytes", "Memory in use, with all caches"),
    ("memory_max_usage_bytes", "memory_bytes_peak", "The highest memory usage"),
    ("memory_working_set_bytes", "working_set_bytes", "Memory without inactive files"),
    ("memory_rss", "rss_bytes", "Anonymous memory in bytes"),
    ("memory_cache", "cache_bytes", "Page cache in bytes"),
    ("memory_mapped_file", "mapped_file_bytes", "Mapped files in bytes"),
    ("memory_swap", "swap_bytes", "Swap in use in bytes"),
    ("memory_failcnt", "memory_limit_hits", "How often the memory usage has hit the limit"),
    ("oom_events_total", "oom_kills", "Processes that the OOM killer has ended"),
    ("threads", "threads", "Running threads"),
    ("spec_cpu_period", "cpu_period_us", "The period of the CPU limit in microseconds"),
    ("spec_cpu_quota", "cpu_quota_us", "The CPU limit in microseconds of a period"),
    ("spec_cpu_shares", "cpu_shares", "The CPU weight in shares"),
    ("spec_memory_limit_bytes", "memory_limit_bytes", "The memory limit, or 0"),
)
"""The name after `container_`, the field of `CgroupStats`, and the help text."""
_DISK_METRICS: Final = ("reads", "writes", "reads_bytes", "writes_bytes")
"""In the order of the fields of `DiskIo`."""

_Cgroups = list[tuple[str, "CgroupStats"]]
"""The formatted labels and the stats of each cgroup."""


class _CadvisorLabels(NamedTuple):
    """The labels of a cgroup's cAdvisor metrics. Like cAdvisor, it includes empty labels."""

    id: str
    sandbox: Sandbox | None = None
    container: str = ""
    image: str = ""
    name: str = ""

    def format(self) -> str:
        sandbox = self.sandbox
        own = {"container": self.container, "id": self.id, "image": self.image, "name": self.name}
        namespace, pod = (sandbox.namespace, sandbox.name) if sandbox else ("", "")
        return format_labels({**own, "namespace": namespace, "pod": pod})


def cadvisor_metrics_page(usage: MeasuredNodeStats, disk: FilesystemStats) -> MetricsPage:
    """Return the metrics of cAdvisor that dashboards and alerts use. `disk` is the agent's."""
    page, time_ms = MetricsPage(), usage.time_ns // _NS_PER_MS
    root = _CadvisorLabels("/").format()
    cgroups: _Cgroups = [(root, usage.stats)]
    networks, starts, processes = [(root, usage.interfaces)], [], []
    for pod in usage.pods:
        cgroups.append((_CadvisorLabels(pod.cgroup, pod.sandbox).format(), pod.stats))
        starts.append((cgroups[-1][0], pod.sandbox.created_ns // _NANO))
        sandbox = _CadvisorLabels(
            pod.sandbox_cgroup, pod.sandbox, image="pause", name=pod.sandbox.id
        )
        networks.append((sandbox.format(), pod.interfaces))
        for container in pod.containers:
            instance = container.instance
            labels = _CadvisorLabels(
                container.cgroup, pod.sandbox, instance.name, container.image, instance.id
            ).format()
            cgroups.append((labels, container.stats))
            starts.append((labels, instance.started_ns // _NANO))
            if container.process_count is not None:
                processes.append((labels, container.process_count))
    _add_cgroup_metrics(page, cgroups, time_ms)
    _add_disk_metrics(page, cgroups, time_ms)
    _add_network_metrics(page, networks, time_ms)
    page.add("container_start_time_seconds", "The start as a Unix time", starts)
    page.add("container_processes", "Running processes", processes, time_ms)
    seen = ((labels, usage.time_ns // _NANO) for labels, _ in cgroups)
    page.add("container_last_seen", "The time of the measurement", seen, time_ms)
    used_bytes = disk.capacity_bytes - disk.available_bytes
    page.add("container_fs_usage_bytes", "Used or reserved disk", [(root, used_bytes)], time_ms)
    page.add("container_fs_limit_bytes", "Size of the disk", [(root, disk.capacity_bytes)], time_ms)
    page.add("machine_cpu_cores", "Logical CPUs", [("", os.cpu_count() or 1)])
    page.add("machine_memory_bytes", "Total memory", [("", usage.stats.memory_limit_bytes or 0)])
    page.add("container_scrape_error", "0, because a failed scrape is an HTTP error", [("", 0)])
    return page


def _add_cgroup_metrics(page: MetricsPage, cgroups: _Cgroups, time_ms: int) -> None:
    cpu = ((f'{labels},cpu="total"', stats.cpu_ns / _NANO) for labels, stats in cgroups)
    page.add("container_cpu_usage_seconds_total", "CPU time", cpu, time_ms)
    for name, field, help_text in _CGROUP_METRICS:
        samples = (
            (labels, value / _NANO if field.endswith("_ns") else value)
            for labels, stats in cgroups
            if (value := getattr(stats, field)) is not None
        )
        page.add(f"container_{name}", help_text, samples, time_ms)
    faults = (
        (f'{labels},failure_type="{kind}",scope="container"', count)
        for labels, stats in cgroups
        for kind, count in (("pgfault", stats.page_faults), ("pgmajfault", stats.major_page_faults))
        if count is not None
    )
    page.add("container_memory_failures_total", "Page faults", faults, time_ms)


def _add_disk_metrics(page: MetricsPage, cgroups: _Cgroups, time_ms: int) -> None:
    disks = [
        (f"{labels},{format_labels({'device': device})}", counters)
        for labels, stats in cgroups
        for device, counters in stats.disks.items()
    ]
    for name, field in zip(_DISK_METRICS, DiskIo._fields, strict=True):
        samples = ((labels, getattr(counters, field)) for labels, counters in disks)
        page.add(f"container_fs_{name}_total", f"Disk {field.replace('_', ' ')}", samples, time_ms)


def _add_network_metrics(
    page: MetricsPage, networks: Sequence[tuple[str, list[InterfaceStats]]], time_ms: int
) -> None:
    interfaces = [
        (f"{labels},{format_labels({'interface': interface.name})}", interface)
        for labels, of_namespace in networks
        for interface in of_namespace
    ]
    for field in InterfaceStats._fields[1:]:
        samples = ((labels, getattr(interface, field)) for labels, interface in interfaces)
        help_text = f"Network {field.replace('_', ' ')}"
        page.add(f"container_network_{field}_total", help_text, samples, time_ms)


def resource_metrics_page(usage: MeasuredNodeStats) -> MetricsPage:
    """Return `/metrics/resource`, with the timestamps that metrics-server needs."""
    page, time_ms = MetricsPage(), usage.time_ns // _NS_PER_MS
    pods = [(format_labels(_pod_metric_labels(pod.sandbox)), pod.stats) for pod in usage.pods]
    containers = list(_container_stats_with_labels(usage))
    of_containers = [(labels, stats) for labels, stats, _ in containers]
    levels = {"node": [("", usage.stats)], "pod": pods, "container": of_containers}
    for level, cgroups in levels.items():
        cpu = ((labels, stats.cpu_ns / _NANO) for labels, stats in cgroups)
        page.add(f"{level}_cpu_usage_seconds_total", "CPU time", cpu, time_ms)
        memory = ((labels, stats.working_set_bytes) for labels, stats in cgroups)
        page.add(f"{level}_memory_working_set_bytes", "The working set", memory, time_ms)
        swap = ((labels, stats.swap_bytes or 0) for labels, stats in cgroups)
        page.add(f"{level}_swap_usage_bytes", "Swap in use", swap, time_ms)
    starts = ((labels, started_ns / _NANO) for labels, _, started_ns in containers)
    page.add("container_start_time_seconds", "The start as a Unix time", starts)
    page.add("resource_scrape_error", "0, because a failed scrape is an HTTP error", [("", 0)])
    return page


def _container_stats_with_labels(
    usage: MeasuredNodeStats,
) -> Iterator[tuple[str, CgroupStats, int]]:
    for pod in usage.pods:
        for container in pod.containers:
            labels = {"container": container.instance.name, **_pod_metric_labels(pod.sandbox)}
            yield format_labels(labels), container.stats, container.instance.started_ns


def _pod_metric_labels(sandbox: Sandbox) -> dict[str, str]:
    return {"namespace": sandbox.namespace, "pod": sandbox.name}
