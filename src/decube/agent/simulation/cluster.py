"""Registers simulated nodes, renews their Leases, and starts the tasks that simulate their pods."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.agent.node_state.lease import (
    LEASE_DURATION_S,
    RENEW_INTERVAL_S,
    ensure_lease,
    new_lease,
    node_lease_url_path,
    renew_lease,
)
from decube.agent.simulation.kubelet import SimulatedKubelet
from decube.agent.simulation.metrics import report_usage_periodically
from decube.agent.simulation.nodes import (
    SimulatedNodeTemplate,
    allocate_node_ip_and_pod_cidr_indexes,
    healthy_node_status,
    new_node,
    node_name,
)
from decube.agent.simulation.provisioner import run_provisioner
from decube.client.kubernetes.client import KubernetesClient
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import AlreadyExists, DecubeError, Denied, NotFound, Unavailable
from decube.kit.net.ip_families import IPV4
from decube.kit.process.signals import run_until_signal
from decube.kit.tasks import first_error
from decube.kube.kinds import NODES
from decube.kube.networks import NETWORKS_PATH
from decube.kube.nodes import node_owner_reference
from decube.model.cluster_networks import ClusterNetworks

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.kube.api import Lease, Node

_CONCURRENCY: Final = 32
_log = structlog.get_logger("decube.simulation")


def run_simulated_nodes(
    config: ClientConfig, shape: SimulatedNodeTemplate, count: int, progress: Callable[[int], None]
) -> int:
    """Run simulated nodes until a signal. Raises `DecubeError` if the server rejects them."""

    async def register_and_run_nodes() -> None:
        api = KubernetesClient(config)
        nodes = SimulatedNodePool(api, SystemClock(), shape, count)
        try:
            await nodes.register(progress)
            await nodes.run()
        except ExceptionGroup as errors:
            raise first_error(errors) from errors
        finally:
            api.close()

    run_until_signal(register_and_run_nodes())
    return 0


class SimulatedNodePool:
    """A set of simulated nodes of equal capacity, which share one API client."""

    def __init__(
        self, api: KubernetesClient, clock: Clock, shape: SimulatedNodeTemplate, count: int
    ) -> None:
        self._api = api
        self._clock = clock
        self._shape = shape
        self._names = [node_name(shape, number) for number in range(count)]
        self._indexes: dict[str, int] = {}
        self._leases: dict[str, Lease] = {}
        self._stale_leases: set[str] = set()
        self._renewed_s: dict[str, float] = {}

    async def register(self, progress: Callable[[int], None] = lambda _: None) -> None:
        """Create the Nodes and their Leases, or adopt existing ones. Raises `DecubeError`.

        `progress` is called with the number of registered nodes.
        """
        self._shape = msgspec.structs.replace(
            self._shape, ip_families=await self._fetch_cluster_ip_families()
        )
        existing, _ = await self._api.list(NODES, {})
        self._indexes = allocate_node_ip_and_pod_cidr_indexes(self._names, existing)
        names = iter(self._names)

        async def run_node_registration_worker() -> None:
            for name in names:
                await self._register_node(name)
                progress(len(self._leases))

        await asyncio.gather(*(run_node_registration_worker() for _ in range(_CONCURRENCY)))

    async def run(self) -> None:
        """Keep the nodes ready and run their pods, until cancelled. Raises `Unauthenticated`."""
        kubelet = SimulatedKubelet(self._api, self._clock, self._indexes, self._shape.ip_families)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._renew_leases(), name="simulated-leases")
            tasks.create_task(kubelet.run(), name="simulated-pods")
            reports = report_usage_periodically(
                self._api, self._clock, list(self._indexes), kubelet.bound_pods
            )
            tasks.create_task(reports, name="simulated-usage")
            tasks.create_task(run_provisioner(self._api), name="simulated-storage")

    async def _fetch_cluster_ip_families(self) -> tuple[str, ...]:
        """Return the IP families of the cluster, always including IPv4."""
        try:
            networks = ClusterNetworks.from_fields(await self._api.call("GET", NETWORKS_PATH))
        except NotFound, Denied:  # Only DeCube has this path.
            return (IPV4,)
        return tuple(dict.fromkeys((*networks.families, IPV4)))

    async def _register_node(self, name: str) -> None:
        now, index = self._clock.now(), self._indexes[name]
        try:
            node = await self._api.create(NODES, "", new_node(self._shape, name, index, now))
        except AlreadyExists:
            node = await self._post_ready_node_status(name)
        owner = node_owner_reference(node)
        self._leases[name] = await ensure_lease(self._api, new_lease(name, now, owner))
        self._renewed_s[name] = self._clock.monotonic_s()

    async def _post_ready_node_status(self, name: str) -> Node:
        """Write a healthy status to an existing Node, and return the Node."""
        node = await self._api.get(NODES, "", name)
        node["status"] |= healthy_node_status(
            self._shape, name, self._indexes[name], self._clock.now()
        )
        return await self._api.update(NODES, "", name, node, subresource="status")

    async def _renew_leases(self) -> None:
        """Renew all Leases once per interval, in evenly spaced batches."""
        names = list(self._indexes)
        while True:
            for start in range(0, len(names), _CONCURRENCY):
                batch = names[start : start + _CONCURRENCY]
                pause = asyncio.create_task(
                    self._clock.sleep(RENEW_INTERVAL_S * len(batch) / len(names))
                )
                await asyncio.gather(*map(self._renew_node_lease, batch))
                await pause

    async def _renew_node_lease(self, name: str) -> None:
        """Renew a node's Lease. A deleted Lease is not recreated, which simulates a failed node."""
        try:
            if name in self._stale_leases:
                self._leases[name] = await self._api.call("GET", node_lease_url_path(name))
            self._leases[name] = await renew_lease(self._api, self._leases[name], self._clock.now())
            self._stale_leases.discard(name)
            now_s = self._clock.monotonic_s()
            if now_s - self._renewed_s[name] > LEASE_DURATION_S:
                # The node lifecycle controller has marked the node as not ready.
                await self._post_ready_node_status(name)
            self._renewed_s[name] = now_s
        except NotFound:
            return
        except Unavailable:
            self._stale_leases.add(name)  # The pod informer logs the outage once.
        except DecubeError as error:
            _log.warning("failed to renew a lease", node=name, error=str(error))
            self._stale_leases.add(name)
