"""Watches this Node's `spec.podCIDRs`, which can change when the Node is registered again."""

from __future__ import annotations

import asyncio
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Final

import structlog

from decube.agent.network.cni_config import find_third_party_config, read_configured_pod_cidrs
from decube.agent.node_state.problems import NETWORK_DEGRADED, NETWORK_UNAVAILABLE, NodeProblemType
from decube.kit.errors import Unavailable
from decube.kube.nodes import pod_cidrs_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.agent.network.cni_config import CniPaths
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.client.kubernetes.informer import SharedInformer
    from decube.kube.api import Node

_ASSIGNMENT_TIMEOUT_S: Final = 30.0
_REASSIGNMENT_TIMEOUT_S: Final = 3.0
"""For a node that had pod CIDRs: other nodes have no route to its pods meanwhile."""
_RELEASE_POLL_S: Final = 1.0
_PODS_MOVING: Final = NodeProblemType(NETWORK_DEGRADED, "PodCIDRChanged")
_NO_POD_CIDR: Final = NodeProblemType(NETWORK_UNAVAILABLE, "NoPodCIDR")
_log = structlog.get_logger("decube.agent")


class PodCidrTracker:
    """Tracks this Node's `spec.podCIDRs`.

    Keeps the last known CIDRs while the Node is missing or has none.
    """

    def __init__(self, cni: CniPaths, problems: NodeProblemTracker) -> None:
        self.cidrs = read_configured_pod_cidrs(cni) if problems.owns_network else ()
        """Those of the CNI configuration until a server responds. Empty on a new node."""
        self._cni = cni
        self._problems = problems
        self._changed = asyncio.Event()
        self._outdated_ips: set[str] = set()

    async def run(self, nodes: SharedInformer[Node]) -> None:
        """Watch this node's pod CIDRs until cancelled. `nodes` must contain only this Node."""
        if not self._problems.owns_network:
            return
        timeout: asyncio.TimerHandle | None = None
        async for _ in nodes.changes():
            node = next(iter(nodes.objects.values()), None)
            if node is None:
                continue
            if cidrs := pod_cidrs_of(node):
                if timeout is not None:
                    timeout.cancel()
                    timeout = None
                self._problems.clear(_NO_POD_CIDR)
                self._set_pod_cidrs(cidrs)
            elif timeout is None:
                timeout = asyncio.get_running_loop().call_later(
                    _REASSIGNMENT_TIMEOUT_S if self.cidrs else _ASSIGNMENT_TIMEOUT_S,
                    self._problems.report,
                    _NO_POD_CIDR,
                    "the server has assigned no podCIDR to this node: if that lasts, "
                    "orchestrator.pod_network may have no free range left",
                )

    async def wait_for_change(self, previous: tuple[str, ...]) -> tuple[str, ...]:
        """Wait until the pod CIDRs differ from `previous`, and return them."""
        while self.cidrs == previous:
            await self._changed.wait()
        return self.cidrs

    def require_chosen_network(self) -> None:
        """Raise `Unavailable` if a new sandbox would get a network that nobody has chosen."""
        if not self._problems.owns_network:
            return
        if file := find_third_party_config(self._cni.config_directory):
            raise Unavailable(f"the runtime would use {file} instead of DeCube's pod network")

    def detect_outdated_pod_ips(self, pod_ips: Sequence[str]) -> bool:
        """Return whether a sandbox has an IP from a pod CIDR that the node no longer has.

        If so, reports that on the Node until the IP is released. Ignores IPs from a third-party CNI
        plugin, because recreating the sandbox would not change them.
        """
        outdated = set(filter(self._is_ip_from_former_pod_cidr, pod_ips))
        if outdated and not self._outdated_ips:
            message = "the node has new pod CIDRs, and restarts the pods that have old IPs"
            self._problems.report(_PODS_MOVING, message)
            asyncio.get_running_loop().call_later(
                _RELEASE_POLL_S, self._poll_until_old_pod_ips_freed
            )
        self._outdated_ips |= outdated
        return bool(outdated)

    def _is_ip_from_former_pod_cidr(self, ip: str) -> bool:
        is_inside = any(ip_address(ip) in ip_network(cidr) for cidr in self.cidrs)
        return bool(self.cidrs) and not is_inside and self._cni.is_ip_allocated(ip)

    def _poll_until_old_pod_ips_freed(self) -> None:
        self._outdated_ips = set(filter(self._is_ip_from_former_pod_cidr, self._outdated_ips))
        if self._outdated_ips:
            asyncio.get_running_loop().call_later(
                _RELEASE_POLL_S, self._poll_until_old_pod_ips_freed
            )
        else:
            self._problems.clear(_PODS_MOVING)

    def _set_pod_cidrs(self, cidrs: tuple[str, ...]) -> None:
        if cidrs != self.cidrs:
            if self.cidrs:
                _log.info("the node has new pod CIDRs", old=self.cidrs, new=cidrs)
            self.cidrs = cidrs
            self._changed.set()
            self._changed.clear()
