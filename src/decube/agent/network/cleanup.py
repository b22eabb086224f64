"""Removes what the agent has added to the network of a host. Sysctls stay: others may need them."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.agent.network import masquerade, policy_table
from decube.agent.network.cni_config import CNI_CONFIG_FILE
from decube.agent.network.desired import BRIDGE_ROUTE_PROTOCOL, PEER_ROUTE_PROTOCOL
from decube.agent.network.diff import NetworkChange
from decube.agent.network.firewall.controller import remove_firewall_rules
from decube.agent.network.host_port_table import remove_host_port_rules
from decube.agent.network.pod_network import plan_api_and_dns_ips_on_loopback
from decube.agent.network.reconciler import apply_network_changes, read_host_network_state
from decube.agent.network.silence import resets
from decube.agent.service_proxy.nft import delete_ipv4_and_ipv6_tables, is_nft_installed
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from pathlib import Path

    from decube.agent.network.desired import NetworkObject, ObservedNetwork
    from decube.model.cluster_networks import ClusterNetworks

_OWN_LINK_NAME: Final = re.compile(r"decube[0-9]+")


async def remove_pod_network_from_host(cni_directory: Path, networks: ClusterNetworks) -> None:
    """Delete the agent's CNI configuration, routes, devices and rules. Raises `Unavailable`."""
    (cni_directory / CNI_CONFIG_FILE).unlink(missing_ok=True)
    own = _find_agent_routes_and_interfaces(await read_host_network_state(), networks)
    errors = await apply_network_changes([NetworkChange("delete", target) for target in own])
    if is_nft_installed():
        await delete_ipv4_and_ipv6_tables(policy_table.TABLE_NAME)
        await delete_ipv4_and_ipv6_tables(masquerade.TABLE_NAME)
        await delete_ipv4_and_ipv6_tables(resets.TABLE_NAME)
        await remove_host_port_rules()
    await remove_firewall_rules()
    if errors:
        raise Unavailable("; ".join(errors.values()))


def _find_agent_routes_and_interfaces(
    observed: ObservedNetwork, networks: ClusterNetworks
) -> list[NetworkObject]:
    protocols = (PEER_ROUTE_PROTOCOL, BRIDGE_ROUTE_PROTOCOL)
    cluster_ips = plan_api_and_dns_ips_on_loopback(networks).addresses
    return [
        *(route for route in observed.routes if route.protocol in protocols),
        *(address for address in observed.addresses if address in cluster_ips),
        *(link for link in observed.links.values() if _OWN_LINK_NAME.fullmatch(link.name)),
    ]
