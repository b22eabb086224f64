"""Keeps the host ports of a node's pods open, whatever other programs do to nftables."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.agent.network.cni_config import BRIDGE
from decube.agent.network.desired import DesiredNetwork, Sysctl
from decube.agent.network.host_port_table import (
    TABLE_NAME,
    host_port_nft_script,
    list_host_port_mappings,
)
from decube.agent.network.reconciler import DesiredNetworkProvider, read_host_network_state
from decube.agent.node_state.problems import NETWORK_DEGRADED, NodeProblemType
from decube.agent.runtime.cri_config import POD_UID_LABEL
from decube.agent.service_proxy.conntrack import clean_stale_conntrack_entries
from decube.agent.service_proxy.nft import commit_transaction
from decube.agent.service_proxy.nftables_monitor import watch_nftables_tables
from decube.agent.service_proxy.saved_rules import NftablesRulesFile
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.net.ip_families import IPV4, ip_family_of
from decube.kit.tasks import run_all, wait_at_most
from decube.kube.metadata import uid_of

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence
    from pathlib import Path

    from decube.agent.network.host_port_table import HostPortMapping
    from decube.agent.network.reconciler import HostNetworkReconciler
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.cri.client import ContainerRuntime
    from decube.kit.clock import Clock
    from decube.kube.api import Pod
    from decube.model.cluster_networks import ClusterNetworks

_PAUSE_S: Final = 0.5
"""Between two loads, so that a firewall's reload causes few."""
_RELISTS: Final = BackoffPolicy(initial_s=0.25, max_s=3.0)
_RETRIES: Final = BackoffPolicy(initial_s=1.0, max_s=120.0)
_ROUTE_LOCALNET: Final = f"net/ipv4/conf/{BRIDGE}/route_localnet"
"""Lets the node reach host ports at 127.0.0.1. Without the table, it opens loopback to pods."""
_FAILED: Final = NodeProblemType(NETWORK_DEGRADED, "HostPortsFailed")
_LOOPBACK_FAILED: Final = NodeProblemType(NETWORK_DEGRADED, "LoopbackHostPortsFailed")


class HostPortController:
    """Keeps the nftables rules for `hostPort` in sync with pods, and repairs outside changes."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        runtime: ContainerRuntime,
        reconciler: HostNetworkReconciler,
        networks: ClusterNetworks,
        problems: NodeProblemTracker,
        clock: Clock,
        *,
        data_directory: Path,
    ) -> None:
        self._saved = NftablesRulesFile(data_directory, TABLE_NAME, problems, clock)
        self._runtime = runtime
        self._reconciler = reconciler
        self._networks = networks
        self._problems = problems
        self._clock = clock
        self._mappings_by_pod: dict[str, frozenset[HostPortMapping]] = {}
        """Also has the pods without host ports, which tells them from unknown pods."""
        self._recent_udp: set[HostPortMapping] = set()
        """The mappings whose conntrack entries may be stale, including removed ones."""
        self._sysctls: tuple[Sysctl, ...] = ()
        self._needs_sync = asyncio.Event()
        impact = "host ports do not work at 127.0.0.1"
        reconciler.add_desired_state_provider(
            DesiredNetworkProvider(
                _LOOPBACK_FAILED, impact, lambda _: DesiredNetwork(sysctls=self._sysctls)
            )
        )

    def track_pod(self, pod: Pod, ips: Sequence[str]) -> None:
        """Forward a pod's host ports to its `ips`, or stop forwarding them if `ips` is empty."""
        uid, mappings = uid_of(pod), frozenset(list_host_port_mappings(pod["spec"], ips))
        if mappings != self._mappings_by_pod.get(uid, frozenset()):
            self._needs_sync.set()
        self._mappings_by_pod[uid] = mappings

    def untrack_pod(self, uid: str) -> None:
        """Close the host ports of a removed pod."""
        if self._mappings_by_pod.pop(uid, None):
            self._needs_sync.set()

    def list_mappings(self) -> set[HostPortMapping]:
        """Return the host ports of all pods."""
        return {mapping for of_pod in self._mappings_by_pod.values() for mapping in of_pod}

    async def run(self) -> None:
        """Keep the `hostPort` rules loaded until cancelled, and leave them in place."""
        await self._saved.enforce_saved_rules_during_startup(
            self._wait_until_running_pods_tracked()
        )
        await run_all(self._watch_nftables_and_sync_rules(), self._saved.run_save_loop())

    async def _watch_nftables_and_sync_rules(self) -> None:
        backoff = Backoff(_RETRIES, clock=self._clock)
        while True:
            try:
                with watch_nftables_tables({TABLE_NAME}, self._needs_sync.set):
                    await self._sync_rules_on_change(backoff)
            except Unavailable as error:
                self._report_host_port_failure(error)
                await backoff.pause()

    async def _sync_rules_on_change(self, backoff: Backoff) -> None:
        while True:
            retry_after_s = None
            try:
                await self._sync_rules()
            except Unavailable as error:
                self._report_host_port_failure(error)
                retry_after_s = backoff.next_delay_s()
            else:
                self._problems.clear(_FAILED)
                backoff.reset()
            await self._clock.sleep(_PAUSE_S)
            await wait_at_most(self._needs_sync.wait(), retry_after_s)

    def _report_host_port_failure(self, error: Unavailable) -> None:
        if any(self._mappings_by_pod.values()):
            self._problems.report(_FAILED, f"host ports may not work: {error.message}")
        else:
            self._problems.clear(_FAILED)

    async def _wait_until_running_pods_tracked(self) -> None:
        """Wait until all running pods are tracked, so that a sync keeps their host ports."""
        backoff = Backoff(_RELISTS, clock=self._clock)
        while True:
            with suppress(DecubeError):  # The node's status reports a broken runtime.
                if all(
                    sandbox.uid in self._mappings_by_pod
                    for sandbox in await self._runtime.list_sandboxes({})
                    if sandbox.is_ready and POD_UID_LABEL in sandbox.labels
                ):
                    return
            await backoff.pause()

    async def _sync_rules(self) -> None:
        self._needs_sync.clear()
        mappings = self.list_mappings()
        udp = {mapping for mapping in mappings if mapping.protocol == "udp"}
        self._recent_udp |= udp
        script = host_port_nft_script(mappings, self._networks)
        try:
            await commit_transaction(script)
        except Unavailable:
            self._sysctls = ()  # `portmap` may still serve 127.0.0.1.
            raise
        self._saved.schedule_save(lambda: script)
        has_ipv4 = any(mapping.family == IPV4 for mapping in mappings)
        old, new = ("0", "1") if has_ipv4 else ("1", "0")
        if self._sysctls != (sysctls := (Sysctl(_ROUTE_LOCALNET, new, only_from=old),)):
            self._sysctls = sysctls
            self._reconciler.request_sync()
        if self._recent_udp:
            await self._delete_stale_udp_conntrack_entries(udp)
            self._recent_udp = udp

    async def _delete_stale_udp_conntrack_entries(
        self, current: Collection[HostPortMapping]
    ) -> None:
        """Delete the UDP conntrack entries of host ports that do not point to the current pod."""
        observed = await read_host_network_state()
        local_ips = {address.cidr.partition("/")[0] for address in observed.addresses}
        local_ips -= {self._networks.api_address, self._networks.dns_address}
        for family in {mapping.family for mapping in self._recent_udp}:
            endpoints: dict[str, set[str]] = {}
            for mapping in self._recent_udp:
                for ip in [mapping.host_ip] if mapping.host_ip else local_ips:
                    if ip_family_of(ip) == mapping.family == family:
                        valid = endpoints.setdefault(f"{ip} . 17 . {mapping.host_port}", set())
                        if mapping in current:
                            valid.add(f"{mapping.pod_ip} . {mapping.container_port}")
            await clean_stale_conntrack_entries(family, endpoints)
