"""Resets the TCP connections to pods that were replaced while their node is unreachable.

Nobody else closes them, so a client's pool would wait a quarter of an hour for each. The rule
asks conntrack where a connection leads, so it covers those to Services and those to pods. It comes
before DNAT, because the kernel does not translate the source of a reset that goes to the bridge.

A pod counts only once its Service has another ready one. Until then an open connection may be all
that works, as when only the node's agent is down.
"""

from __future__ import annotations

import asyncio
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Final

from decube.agent.node_state.problems import NETWORK_DEGRADED, NodeProblemType
from decube.agent.service_proxy.nft import commit_transaction
from decube.kit.errors import Unavailable
from decube.kit.net.ip_families import ip_family_of
from decube.kit.tasks import run_all, wait_at_most, wait_for_any
from decube.kube.nftables_syntax import NFTABLES_SYNTAX, nft_delete_table_script

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from decube.agent.network.connections import RouteAndFirewallManager
    from decube.agent.network.paths.peers import PeerNode
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.client.kubernetes.informer import SharedInformer
    from decube.kit.net.ip_families import IpFamily
    from decube.kube.api import Endpoint, EndpointSlice
    from decube.kube.metadata import ObjectKey

TABLE_NAME: Final = "decube_lost"
_REFRESH_S: Final = 60
"""The kernel drops the addresses after twice this time, should the agent be gone."""
_FAILED: Final = NodeProblemType(NETWORK_DEGRADED, "ConnectionResetsFailed")


def find_replaced_pods(endpoint_slice: EndpointSlice, nodes: Mapping[str, PeerNode]) -> set[str]:
    """Return the IPs of a slice's deleted pods on these nodes, if it also has a ready one."""
    endpoints = endpoint_slice.get("endpoints") or ()
    if endpoint_slice["addressType"] == "FQDN" or not any(map(_takes_requests, endpoints)):
        return set()
    return {
        address
        for endpoint in endpoints
        if endpoint.get("conditions", {}).get("terminating")
        and (node := nodes.get(endpoint.get("nodeName", "")))
        for address in endpoint["addresses"]
        # Anyone can write a slice. It must not block the machine, or anything beyond it.
        if any(ip_address(address) in ip_network(cidr) for cidr in node.pod_cidrs)
    }


def _takes_requests(endpoint: Endpoint) -> bool:
    conditions = endpoint.get("conditions", {})  # `publishNotReadyAddresses` makes all "ready".
    return bool(conditions.get("serving")) and not conditions.get("terminating")


class ConnectionResetter:
    """Keeps the rules up to date. While all nodes report, it reads no slices and has no table."""

    def __init__(
        self,
        network: RouteAndFirewallManager,
        slices: SharedInformer[EndpointSlice],
        problems: NodeProblemTracker,
    ) -> None:
        self._network = network
        self._slices = slices
        self._problems = problems
        self._addresses: dict[ObjectKey, set[str]] = {}
        self._changed = asyncio.Event()

    async def run(self) -> None:
        """Run until cancelled."""
        await run_all(self._follow_unreachable_nodes(), self._load_rules())

    async def _follow_unreachable_nodes(self) -> None:
        while True:
            self._addresses = {}
            self._changed.set()
            nodes = self._unreachable_nodes()
            following = [self._follow_slices(nodes)] if nodes else []
            await wait_for_any(self._wait_for_other_nodes(nodes), *following)

    def _unreachable_nodes(self) -> dict[str, PeerNode]:
        return {name: peer for name, peer in self._network.peers.items() if peer.is_unreachable}

    async def _wait_for_other_nodes(self, nodes: Mapping[str, PeerNode]) -> None:
        while self._unreachable_nodes() == nodes:
            await self._network.wait_for_peers_change(self._network.peers)

    async def _follow_slices(self, nodes: Mapping[str, PeerNode]) -> None:
        async for changes in self._slices.changes():
            for key, endpoint_slice in changes:
                old = self._addresses.pop(key, set())
                new = find_replaced_pods(endpoint_slice, nodes) if endpoint_slice else set()
                if new:
                    self._addresses[key] = new
                if new != old:
                    self._changed.set()

    async def _load_rules(self) -> None:
        loaded: set[IpFamily] = set()
        while True:
            await wait_at_most(self._changed.wait(), _REFRESH_S if loaded else None)
            self._changed.clear()
            addresses = set[str]().union(*self._addresses.values())
            families = set(map(ip_family_of, addresses))
            loaded |= families
            try:
                if loaded:
                    await commit_transaction(_script(family, addresses) for family in loaded)
            except Unavailable as error:
                message = f"connections to the pods of lost nodes hang: {error.message}"
                self._problems.report(_FAILED, message)
            else:
                self._problems.clear(_FAILED)
                loaded = families


def _script(family: IpFamily, addresses: Collection[str]) -> str:
    syntax, deletion = NFTABLES_SYNTAX[family], nft_delete_table_script(family, TABLE_NAME)
    elements = ", ".join(sorted(ip for ip in addresses if ip_family_of(ip) == family))
    if not elements:
        return deletion
    rule = f"ct direction original ct reply {syntax.ip} saddr @pods reject with tcp reset;"
    return f"""\
{deletion}table {syntax.ip} {TABLE_NAME} {{
  set pods {{ type {syntax.address_type}; timeout {2 * _REFRESH_S}s; elements = {{ {elements} }}; }}
  chain forwarded {{ type filter hook prerouting priority mangle; {rule} }}
  chain local {{ type filter hook output priority mangle; {rule} }}
}}
"""
