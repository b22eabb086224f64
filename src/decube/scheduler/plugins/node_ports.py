"""The `NodePorts` plugin: two pods on a node cannot use the same `hostPort`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kube.networks import host_ips_overlap
from decube.scheduler.plugins.interface import FilterRejection, Rejections

if TYPE_CHECKING:
    from decube.scheduler.cache.cache import SchedulerCache
    from decube.scheduler.pod_info import PodInfo


class NodePortsPlugin:
    """Filters nodes by the host ports that their pods use."""

    def __init__(self, cache: SchedulerCache) -> None:
        self._cache = cache

    def filter(self, pod: PodInfo) -> Rejections:
        """Reject the nodes on which one of the pod's host ports is in use."""
        conflicts = self._cache.nodes.new_node_mask(value=False)
        for port in pod.host_ports:
            in_use = self._cache.host_ports.get((port.protocol, port.host_port), {})
            for row, host_ips in in_use.items():
                conflicts[row] |= any(host_ips_overlap(port.host_ip, used) for used in host_ips)
        return (
            FilterRejection(
                "node(s) didn't have free ports for the requested pod ports", conflicts
            ),
        )
