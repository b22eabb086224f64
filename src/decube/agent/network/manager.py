"""Runs a node's networking: host setup, routes, Service proxy, DNS and the relay to the API server.

Each component is restarted on its own, and its failures become node conditions.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.agent.network import pod_network
from decube.agent.network.cni_config import CniPaths
from decube.agent.network.connections import RouteAndFirewallManager
from decube.agent.network.host_ports import HostPortController
from decube.agent.network.masquerade import MasqueradeController
from decube.agent.network.overlaps import NetworkOverlapDetector
from decube.agent.network.reconciler import DesiredNetworkProvider, HostNetworkReconciler
from decube.agent.network.uplink import HostIpConflictChecker
from decube.agent.node_state.problems import (
    DNS_DEGRADED,
    NETWORK_DEGRADED,
    NETWORK_UNAVAILABLE,
    POLICY_DEGRADED,
    PROXY_DEGRADED,
    NodeProblemType,
)
from decube.kit.errors import Unavailable
from decube.kit.supervision import NamedTask, run_supervised

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.agent.network.desired import DesiredNetwork, ObservedNetwork
    from decube.agent.network.pod_cidrs import PodCidrTracker
    from decube.agent.network.policy_controller import NetworkPolicyController
    from decube.agent.node_addresses import NodeAddressTracker
    from decube.agent.node_services.manager import DnsAndApiProxyManager
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.agent.node_state.services import ServiceAndEndpointInformers
    from decube.agent.options import AgentOptions
    from decube.agent.service_proxy.machine import MachineAddresses
    from decube.agent.service_proxy.service_events import RecordWarning
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.informer import SharedInformer
    from decube.cri.client import ContainerRuntime
    from decube.kit.clock import Clock
    from decube.kube.api import Node
    from decube.model.cluster_networks import ClusterNetworks

    Runnable = Callable[[], Awaitable[None]]

_MODPROBE_PERIOD_S: Final = 60.0
_RECOVERY_S: Final = 5.0
"""A restarted component counts as healthy after running for this long."""
_LOCAL_ADDRESSES_FAILED: Final = NodeProblemType(NETWORK_DEGRADED, "LocalAddressesFailed")
_POD_NETWORK_FAILED: Final = NodeProblemType(NETWORK_UNAVAILABLE, "PodNetworkFailed")
_BRIDGE_FILTER_FAILED: Final = NodeProblemType(NETWORK_DEGRADED, "BridgeFilterFailed")


class NetworkManager:
    """Sets up the pod network of a node, and supervises its network components."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        api: KubernetesClient,
        options: AgentOptions,
        networks: ClusterNetworks,
        problems: NodeProblemTracker,
        clock: Clock,
        *,
        runtime: ContainerRuntime,
        addresses: NodeAddressTracker,
        pod_cidrs: PodCidrTracker,
    ) -> None:
        self._options = options
        self._networks = networks
        self._problems = problems
        self._clock = clock
        self._addresses = addresses
        self._pod_cidrs = pod_cidrs
        self._reconciler = HostNetworkReconciler(problems, clock)
        self.host_ports = HostPortController(
            runtime, self._reconciler, networks, problems, clock, data_directory=options.data
        )
        overlaps = NetworkOverlapDetector(networks, problems)
        self._reconciler.add_post_reconcile_callback(
            lambda observed: overlaps.report_overlaps(
                observed, pod_cidrs.cidrs, addresses.own_addresses
            )
        )
        self.routes = RouteAndFirewallManager(
            api,
            options,
            networks,
            problems,
            clock,
            reconciler=self._reconciler,
            addresses=addresses,
            pod_cidrs=pod_cidrs,
        )

    def has_ready_peers(self) -> bool:
        """Return whether another node is known to be ready."""
        return self.routes.has_ready_peers()

    async def run(  # noqa: PLR0913 - what its components need
        self,
        services: DnsAndApiProxyManager,
        nodes: SharedInformer[Node],
        informers: ServiceAndEndpointInformers,
        policies: NetworkPolicyController | None,
        *,
        machine: MachineAddresses,
        record_service_warning: RecordWarning,
    ) -> None:
        """Set up the network, and run its components until cancelled.

        `nodes` must include this Node. `policies` is None if a third-party CNI plugin provides the
        pod network; that plugin is then also responsible for routes and NetworkPolicies.
        """
        from decube.agent.service_proxy.proxy import ServiceProxy  # noqa: PLC0415

        name, problems, clock = self._options.name, self._problems, self._clock
        await self._set_up_host_network(has_pod_network=policies is not None)
        components: dict[NodeProblemType, Runnable] = {
            NodeProblemType(NETWORK_DEGRADED, "NetworkSetupCrashed"): self._reconciler.run,
            NodeProblemType(NETWORK_DEGRADED, "APIRelayCrashed"): services.serve_api_proxy,
            NodeProblemType(DNS_DEGRADED, "DNSCrashed"): partial(services.serve_dns, informers),
            NodeProblemType(DNS_DEGRADED, "StandbyCrashed"): services.maintain_standby_process,
            NodeProblemType(PROXY_DEGRADED, "ServiceProxyCrashed"): (
                lambda: ServiceProxy(
                    nodes,
                    informers,
                    name,
                    problems,
                    clock,
                    data_directory=self._options.data,
                    networks=self._networks,
                    machine=machine,
                    record_warning=record_service_warning,
                ).run()
            ),
        }
        if policies is not None:
            masquerade = MasqueradeController(self._pod_cidrs, self._networks, problems, clock)
            components[NodeProblemType(NETWORK_DEGRADED, "MasqueradeCrashed")] = masquerade.run
            components[NodeProblemType(NETWORK_DEGRADED, "HostPortsCrashed")] = self.host_ports.run
            components[NodeProblemType(NETWORK_DEGRADED, "PodCIDRsCrashed")] = (
                self._resync_on_pod_cidr_change
            )
            components[NodeProblemType(NETWORK_DEGRADED, "ModulesCrashed")] = (
                self._keep_br_netfilter_loaded
            )
            components |= self.routes.background_tasks()
            components[NodeProblemType(POLICY_DEGRADED, "PoliciesCrashed")] = policies.run
        async with asyncio.TaskGroup() as tasks:
            for crash, run in components.items():
                task_name = "agent-" + crash.reason.removesuffix("Crashed").lower()
                task = NamedTask(
                    task_name, partial(self._run_task_and_clear_condition_when_stable, crash, run)
                )
                report = partial(problems.report, crash)
                tasks.create_task(run_supervised(task, clock, on_failure=report), name=task_name)

    async def _run_task_and_clear_condition_when_stable(
        self, crash: NodeProblemType, run: Runnable
    ) -> None:
        """Run a network task, and once it stays up, clear the Node condition set by its crash."""
        recovery = asyncio.get_running_loop().call_later(_RECOVERY_S, self._problems.clear, crash)
        try:
            await run()
        finally:
            recovery.cancel()

    async def _set_up_host_network(self, *, has_pod_network: bool) -> None:
        """Set up the pod bridge, its sysctls, and the DNS and API cluster IPs on the host.

        Skips the bridge and sysctls unless `has_pod_network`. The reconciler repairs later drift.
        """
        if has_pod_network:
            # Until then, the cluster's networks may be only a guess.
            await self._pod_cidrs.wait_for_change(())
            with suppress(Unavailable):  # The reconciler reports the missing sysctls.
                await pod_network.load_bridge_netfilter()
            impact = (
                "without the kernel module br_netfilter, Services and network policies do not work "
                "between pods of this node"
            )
            self._reconciler.add_desired_state_provider(
                DesiredNetworkProvider(
                    _BRIDGE_FILTER_FAILED, impact, lambda _: pod_network.plan_br_netfilter_sysctls()
                )
            )
            impact = "the network of pods cannot be set up"
            self._reconciler.add_desired_state_provider(
                DesiredNetworkProvider(_POD_NETWORK_FAILED, impact, self._plan_bridge)
            )
        impact = "pods cannot reach DNS and the API"
        self._reconciler.add_desired_state_provider(
            DesiredNetworkProvider(
                _LOCAL_ADDRESSES_FAILED, impact, self._plan_api_and_dns_ips_on_loopback
            )
        )
        with suppress(Unavailable):  # It fails again as a component, which is reported.
            await self._reconciler.reconcile()

    def _plan_api_and_dns_ips_on_loopback(self, observed: ObservedNetwork) -> DesiredNetwork:
        ips = (self._networks.api_address, self._networks.dns_address)
        HostIpConflictChecker(self._addresses.own_addresses, observed).verify_no_cidr_conflict(ips)
        return pod_network.plan_api_and_dns_ips_on_loopback(self._networks)

    def _plan_bridge(self, observed: ObservedNetwork) -> DesiredNetwork:
        HostIpConflictChecker(self._addresses.own_addresses, observed).verify_no_cidr_conflict(
            self._pod_cidrs.cidrs
        )
        cni = CniPaths(self._options.cni, self._options.data)
        mtu = self.routes.paths.pod_mtu(observed)
        config = pod_network.PodNetworkConfig(self._pod_cidrs.cidrs, self._networks, cni, mtu)
        return pod_network.plan_pod_bridge(config, observed)

    async def _resync_on_pod_cidr_change(self) -> None:
        while True:
            self._reconciler.request_sync()
            await self._pod_cidrs.wait_for_change(self._pod_cidrs.cidrs)

    async def _keep_br_netfilter_loaded(self) -> None:
        while True:
            await self._clock.sleep(_MODPROBE_PERIOD_S)
            with suppress(Unavailable):
                await pod_network.load_bridge_netfilter()
