"""Selects the virtual addresses for which this node is a candidate, and runs their holders.

The address of the APIs is renewed only through the server on the same machine. So it leaves a
machine whose server is dead, hangs, or has lost the store's majority. Those of load balancers are
renewed through any server.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.agent.node_state.problems import NETWORK_DEGRADED, NodeProblemType
from decube.agent.node_state.services import EndpointSliceIndex
from decube.agent.virtual_addresses.holder import NO_ENDPOINT, AddressHolder
from decube.client.destination import ServerAddress
from decube.kit.tasks import run_all
from decube.kube.metadata import labels_of
from decube.kube.networks import EXCLUDE_NODE_LABEL, load_balancer_vips_of, uses_address_pool

if TYPE_CHECKING:
    from decube.agent.network.reserved_addresses import ReservedAddressTracker
    from decube.agent.node_state.services import ServiceAndEndpointInformers
    from decube.agent.virtual_addresses.holder import HolderContext
    from decube.client.destination import FailoverList
    from decube.client.kubernetes.informer import SharedInformer
    from decube.kube.api import Node, Service
    from decube.kube.metadata import ObjectKey

_API_UNHELD: Final = NodeProblemType(NETWORK_DEGRADED, "VirtualAddressUnheld")
_POOL_UNHELD: Final = NodeProblemType(NETWORK_DEGRADED, "LoadBalancerAddressUnheld")


class VirtualAddressManager:
    """Follows the settings, the Services and their endpoints."""

    def __init__(
        self,
        context: HolderContext,
        reserved: ReservedAddressTracker,
        servers: FailoverList,
        informers: ServiceAndEndpointInformers,
        nodes: SharedInformer[Node],
    ) -> None:
        self._context, self._reserved, self._servers = context, reserved, servers
        self._informers, self._nodes = informers, nodes
        self._pooled: dict[ObjectKey, Service] = {}
        self._slices = EndpointSliceIndex()
        self._local_port = 0

    async def run(self) -> None:
        """Hold this node's share of the addresses until cancelled."""
        context = self._context
        api = AddressHolder(context, _API_UNHELD, self._api_candidates, self._local_server)
        pool = AddressHolder(context, _POOL_UNHELD, self._pool_candidates, self._all_servers)
        await run_all(api.run(), pool.run(), self._follow_services(), self._follow_slices())

    async def _follow_services(self) -> None:
        async for changes in self._informers.services.changes():
            for key, service in changes:
                if service is not None and uses_address_pool(service):
                    self._pooled[key] = service
                else:
                    self._pooled.pop(key, None)

    async def _follow_slices(self) -> None:
        async for changes in self._informers.slices.changes():
            for key, endpoint_slice in changes:
                self._slices.update_or_delete_slice(key, endpoint_slice)

    def _all_servers(self) -> list[ServerAddress]:
        """Return the servers in a stable order, without the address that may be moving."""
        servers = sorted(self._servers.all())
        return [
            server for server in servers if server.host != self._reserved.virtual_addresses.api
        ] or servers

    def _api_candidates(self) -> dict[str, str]:
        if not (address := self._reserved.virtual_addresses.api):
            return {}
        # The list of servers lacks those that are advertised by a name, so look for the socket.
        ports = {server.port for server in self._servers.all()}
        for listener in self._reserved.machine.listeners:
            if listener.has_all_addresses and listener.protocol == "TCP" and listener.port in ports:
                self._local_port = listener.port  # It stays while the server restarts.
        return {address: ""} if self._local_port else {}

    def _local_server(self) -> list[ServerAddress]:
        return [ServerAddress(self._context.own_ip(), self._local_port)]

    def _pool_candidates(self) -> dict[str, str]:
        return {
            ip: self._obstacle(key, service)
            for key, service in self._pooled.items()
            for ip in load_balancer_vips_of(service)
        }

    def _obstacle(self, key: ObjectKey, service: Service) -> str:
        """Return why this node must not hold a Service's addresses, or ""."""
        name = self._context.node
        if service["spec"].get("externalTrafficPolicy") == "Local" and not any(
            endpoint.get("nodeName") == name
            and endpoint.get("conditions", {}).get("ready") is not False
            for endpoint_slice in self._slices.slices_of_service(key)
            for endpoint in endpoint_slice.get("endpoints") or ()
        ):
            return NO_ENDPOINT
        node = self._nodes.objects.get(("", name))
        if node is not None and EXCLUDE_NODE_LABEL in labels_of(node):
            return f"this node has the label {EXCLUDE_NODE_LABEL}"
        return ""
