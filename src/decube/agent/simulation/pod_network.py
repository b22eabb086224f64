"""Allocates pod IPs on simulated nodes. A node's index determines its pod CIDR."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.agent.simulation.nodes import PODS_MAX, pod_cidr_first_three_octets

if TYPE_CHECKING:
    from decube.kube.metadata import ObjectKey


class PodIPAllocator:
    """Assigns each pod an IP from its node's /24 pod CIDR."""

    def __init__(self) -> None:
        self._last_octets: dict[int, dict[ObjectKey, int]] = {}
        self._last_allocated: dict[int, int] = {}

    def allocate(self, node: int, pod: ObjectKey) -> str:
        """Return a pod's IP, allocating one if the pod has none.

        Allocates round robin, to delay reuse. If the pod CIDR is full, pods share one IP.
        """
        octets = self._last_octets.setdefault(node, {})
        if pod not in octets:
            taken, last = set(octets.values()), self._last_allocated.get(node, 0)
            order = [*range(last + 1, PODS_MAX + 1), *range(1, last + 1)]
            octets[pod] = next((octet for octet in order if octet not in taken), PODS_MAX)
            self._last_allocated[node] = octets[pod]
        return f"{pod_cidr_first_three_octets(node)}.{octets[pod]}"

    def reserve_existing_ip(self, node: int, pod: ObjectKey, ip: str) -> None:
        """Reserve the IP that an existing pod has in its status."""
        prefix, _, octet = ip.rpartition(".")
        if prefix == pod_cidr_first_three_octets(node):
            self._last_octets.setdefault(node, {}).setdefault(pod, int(octet))

    def release(self, node: int, pod: ObjectKey) -> None:
        """Free the IP of a deleted pod."""
        self._last_octets.get(node, {}).pop(pod, None)
