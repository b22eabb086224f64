"""Builds `/metrics` and `/metrics/probes`, with the kubelet's metric names and labels."""

from __future__ import annotations

import os
import time
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.host_stats import read_boot_time_s
from decube.agent.kubelet_api.volume_stats import FilesystemStats
from decube.agent.runtime.cri_config import POD_UID_LABEL
from decube.kit.process.open_files import open_file_limit
from decube.kit.prometheus_text import MetricsPage
from decube.kube.metadata import name_of, namespace_of, uid_of
from decube.kube.version import BUILD_INFO_LABELS

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from decube.agent.kubelet_api.volume_stats import PvcVolumeStats, VolumeStatsCache
    from decube.agent.pods.context import PodWorkerDependencies
    from decube.agent.runtime.prober import Prober
    from decube.kube.api import Pod

_START_TICKS_FIELD, _VIRTUAL_BYTES_FIELD, _RESIDENT_PAGES_FIELD = 19, 20, 21
"""In `/proc/PID/stat`, after the name."""
_VOLUME_STATES: Final = ("actual_state_of_world", "desired_state_of_world")


async def kubelet_metrics_page(
    node: PodWorkerDependencies, pods: Sequence[Pod], volumes: VolumeStatsCache
) -> MetricsPage:
    """Return the metrics of `/metrics`. Raises `DecubeError` if the runtime does not respond."""
    page = MetricsPage()
    page.add("kubelet_node_name", "The name of the node", [({"node": node.name}, 1)])
    page.add("kubernetes_build_info", "The version of Kubernetes", [(BUILD_INFO_LABELS, 1)])
    await _add_pod_and_container_counts(page, node)
    _add_pvc_usage_metrics(page, (await volumes.measure_pvc_usage(pods)).values())
    node.metrics.add_to_metrics_page(page)
    _add_process_metrics(page)
    return page


def probe_metrics_page(prober: Prober, pods: Sequence[Pod]) -> MetricsPage:
    """Return the results of the probes of running containers."""
    page = MetricsPage()
    pod_labels = {
        uid_of(pod): {"namespace": namespace_of(pod), "pod": name_of(pod), "pod_uid": uid_of(pod)}
        for pod in pods
    }
    samples = (
        ({"container": name, **pod_labels[uid], "probe_type": probe, "result": result}, count)
        for uid, name, results in prober.list_probe_result_counts()
        if uid in pod_labels
        for (probe, result), count in results.items()
    )
    page.add("prober_probe_total", "Probes of a container by their result", samples)
    return page


async def _add_pod_and_container_counts(page: MetricsPage, node: PodWorkerDependencies) -> None:
    sandboxes = [
        sandbox
        for sandbox in await node.runtime.list_sandboxes({})
        if POD_UID_LABEL in sandbox.labels
    ]
    running = {sandbox.uid for sandbox in sandboxes if sandbox.is_ready}
    page.add("kubelet_running_pods", "Pods with a running sandbox", [("", len(running))])
    states = Counter({"running": 0})
    containers = await node.runtime.list_containers()
    states.update(instance.state for instance in containers if POD_UID_LABEL in instance.labels)
    samples = (({"container_state": state}, count) for state, count in states.items())
    page.add("kubelet_running_containers", "Containers by their state", samples)


def _add_pvc_usage_metrics(page: MetricsPage, mounts: Collection[PvcVolumeStats]) -> None:
    # Several pods can mount one claim.
    claims = {(claim.namespace, claim.claim): claim.stats for claim in mounts if claim.stats}
    for field in FilesystemStats._fields:
        samples = (
            ({"namespace": namespace, "persistentvolumeclaim": name}, getattr(stats, field))
            for (namespace, name), stats in claims.items()
        )
        page.add(f"kubelet_volume_stats_{field}", f"A volume's {field.replace('_', ' ')}", samples)
    totals = (
        ({"plugin_name": plugin, "state": state}, count)
        for plugin, count in Counter(claim.plugin for claim in mounts).items()
        for state in _VOLUME_STATES
    )
    page.add("volume_manager_total_volumes", "Mounted persistent volumes", totals)


def _add_process_metrics(page: MetricsPage) -> None:
    fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    started_s = read_boot_time_s() + int(fields[_START_TICKS_FIELD]) / os.sysconf("SC_CLK_TCK")
    resident_bytes = int(fields[_RESIDENT_PAGES_FIELD]) * os.sysconf("SC_PAGE_SIZE")
    for name, help_text, value in (
        ("cpu_seconds_total", "CPU time of the agent", time.process_time()),
        ("resident_memory_bytes", "Its resident memory", resident_bytes),
        ("virtual_memory_bytes", "Its virtual memory", int(fields[_VIRTUAL_BYTES_FIELD])),
        ("start_time_seconds", "Its start as a Unix time", started_s),
        ("open_fds", "Its open files", len(list(Path("/proc/self/fd").iterdir()))),
        ("max_fds", "Its limit of open files", open_file_limit()),
    ):
        page.add(f"process_{name}", help_text, [("", value)])
