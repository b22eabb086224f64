"""The nftables table of Services, as scripts for `nft -f -`. Each IP family has its own.

All state of a Service is in map elements, so the cost of an update does not depend on the number of
Services. The verdict map `services` sends each frontend to a chain that picks a slot at random. The
map `endpoints` then gives the DNAT target of that slot. There is one chain for each number of slots
in use.

A frontend for all ports is in `addresses` and `address_endpoints`, which work alike without ports.

With session affinity, `endpoint_ids` first translates the slot into an id that an endpoint keeps
while others come and go, and `endpoints` has that id in place of the slot. The kernel remembers the
id of each client in a map whose elements expire, such as `clients_10800`.

The packet mark 0x4000 means "masquerade", as in kube-proxy, and is cleared before a packet leaves.
It separates these connections from the NAT of other programs.

The node's own pods (`pod_ranges`) keep their source IP. A third-party CNI plugin may ignore
`podCIDRs`, so then all of `pod_network` does, like kube-proxy's `clusterCIDR`, but only to cluster
IPs: the response to another node's pod that uses a node port must return through this node.

The script must load with nft 1.0.2 and later. That version rejects `numgen` inside a key, so the
slot is passed in `meta priority` of a connection's first packet, which is then reset. It also
ignores the timeout in a rule that updates a map, so each timeout has its own map of clients. nft
1.0.6 crashes if such a rule has a key above 16 bytes, so the key is a hash of client and frontend.
"""

from __future__ import annotations

from enum import StrEnum
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from decube.agent.service_proxy.frontends import DROPPING_FRONTEND
from decube.kube.nftables_syntax import NFTABLES_SYNTAX, nft_delete_table_script

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.agent.service_proxy.frontends import ServiceFrontend
    from decube.kit.net.ip_families import IpFamily

TABLE_NAME: Final = "decube_services"
EXTERNAL_OFFSET: Final = 65536
"""The index of the first slot for `ServiceFrontend.external_endpoints`."""
REMEMBERED_CLIENTS_MAX: Final = 65_535
"""The size that the kernel gives a map of clients."""
ALL_PORTS_PREFIX: Final = "all_"
"""Followed by a number of slots: the chain of a frontend for all ports."""
_EXTERNAL_PREFIX: Final = "others_"
_PREBUILT_SLOTS_MAX: Final = 64
_RANDOM_CHAINS: Final = tuple(
    f"{prefix}any_{slots}"
    for prefix in ("", _EXTERNAL_PREFIX)
    for slots in range(1, _PREBUILT_SLOTS_MAX + 1)
)
_AFFINITY_CHAIN: Final = "same_1_10800"
"""Shows whether session affinity is supported. The other such chains are created on demand."""
INITIAL_CHAINS: Final = frozenset({"refuse", "drop", *_RANDOM_CHAINS, _AFFINITY_CHAIN})
"""The verdict targets that exist in an empty table."""


class KernelDependentProxyFeature(StrEnum):
    """A Service feature, such as session affinity, that the kernel or `nft` may not support."""

    AFFINITY = "session affinity"
    LOCAL_TRAFFIC = "externalTrafficPolicy Local"
    SOURCE_RANGES = "loadBalancerSourceRanges"
    REJECTION = "rejecting connections without endpoints"


def proxy_nft_table_name(family: IpFamily) -> str:
    """Return the family and name of the proxy's nftables table, such as `ip6 decube_services`."""
    return f"{NFTABLES_SYNTAX[family].ip} {TABLE_NAME}"


def nft_script_for_empty_table(
    family: IpFamily, missing: Collection[KernelDependentProxyFeature] = ()
) -> str:
    """Return the `nft` script that recreates the proxy's nftables table without any Services.

    Omits the rules for the `missing` features, which this node does not support.
    """
    features = _nft_scripts_for_kernel_dependent_features(family)
    return "".join(
        (
            nft_delete_table_script(family, TABLE_NAME),
            _nft_base_table_script(family),
            *(nft_load_balancing_chain_script(family, name) for name in _RANDOM_CHAINS),
            *(script for feature, script in features.items() if feature not in missing),
        )
    )


@lru_cache(1024)
def load_balancing_chain_name(slots: int, affinity_timeout_s: int, *, is_external: bool) -> str:
    """Return the name of the chain that selects one of a number of endpoints.

    In names such as `any_3` or `others_same_2_10800`, `any` means random selection, `same` means
    session affinity with a timeout, and `others` means external clients.
    """
    name = f"same_{slots}_{affinity_timeout_s}" if affinity_timeout_s else f"any_{slots}"
    return _EXTERNAL_PREFIX + name if is_external else name


def session_affinity_map_name(chain: str) -> str:
    """Return the name of an nftables chain's session affinity map, or "" if it has none."""
    prefix, is_sticky, slots_and_timeout = chain.partition("same_")
    return f"{prefix}clients_{slots_and_timeout.partition('_')[2]}" if is_sticky else ""


def nft_load_balancing_chain_script(family: IpFamily, chain: str) -> str:
    """Return the `nft` commands that create a chain that selects a Service's endpoint."""
    syntax, table = NFTABLES_SYNTAX[family], proxy_nft_table_name(family)
    _, slots, *timeout_s = chain.removeprefix(_EXTERNAL_PREFIX).split("_")
    offset = f" offset {EXTERNAL_OFFSET}" if chain.startswith(_EXTERNAL_PREFIX) else ""
    mark = "meta mark set meta mark | 0x4000"
    pick_slot = f"meta priority set numgen random mod {slots}{offset}"
    dnat = f"dnat {syntax.ip} to {syntax.destination_expression} . meta priority map @endpoints"
    if chain.startswith(ALL_PORTS_PREFIX):
        dnat = f"dnat {syntax.ip} to {syntax.ip} daddr . meta priority map @address_endpoints"
    commands, rules = [f"add chain {table} {chain}\n"], [f"{mark} {pick_slot} {dnat}"]
    if clients := session_affinity_map_name(chain):
        commands.append(
            f"add map {table} {clients} {{ type classid : classid;"
            f" flags dynamic, timeout; timeout {timeout_s[0]}s; }}\n"
        )
        client = f"jhash {syntax.ip} saddr . {syntax.destination_expression} mod {2**32 - 1} seed 1"
        recall_id = f"meta priority set {client} meta priority set meta priority map @{clients}"
        element = f"@{clients} {{ {client} : meta priority }}"
        pick_id = (
            f"meta priority set {syntax.destination_expression} . meta priority map @endpoint_ids"
        )
        # A rule ends at a lookup that fails: for an unknown client, a removed endpoint, a full map.
        rules = [
            f"{mark} {recall_id} update {element} {dnat}",
            f"delete {element}",
            f"{pick_slot} {pick_id} update {element}",
            dnat,
        ]
    return "".join((*commands, *(f"add rule {table} {chain} {rule}\n" for rule in rules)))


def kernel_features_required_by_frontend(
    frontend: ServiceFrontend,
) -> set[KernelDependentProxyFeature]:
    """Return the optional features, such as session affinity, that a Service address needs."""
    needs = {
        KernelDependentProxyFeature.AFFINITY: frontend.affinity_timeout_s,
        KernelDependentProxyFeature.LOCAL_TRAFFIC: frontend.external_endpoints is not None,
        KernelDependentProxyFeature.SOURCE_RANGES: frontend.source_ranges,
        KernelDependentProxyFeature.REJECTION: not frontend.endpoints
        and not frontend.has_cluster_endpoints,
    }
    return {feature for feature, is_needed in needs.items() if is_needed}


def strip_features_unsupported_by_kernel(
    frontend: ServiceFrontend, missing: Collection[KernelDependentProxyFeature]
) -> ServiceFrontend:
    """Return a Service address's settings without the features that this node's nftables lacks.

    If `loadBalancerSourceRanges` cannot be enforced, all traffic to the address is dropped.
    """
    if frontend.source_ranges and KernelDependentProxyFeature.SOURCE_RANGES in missing:
        return DROPPING_FRONTEND
    if KernelDependentProxyFeature.AFFINITY in missing:
        frontend = frontend._replace(affinity_timeout_s=0)
    if KernelDependentProxyFeature.LOCAL_TRAFFIC in missing:
        frontend = frontend._replace(external_endpoints=None)
    return frontend


def _nft_base_table_script(family: IpFamily) -> str:
    syntax = NFTABLES_SYNTAX[family]
    ip, address, frontend = syntax.ip, syntax.address_type, syntax.ip_protocol_port_set_type
    return f"""table {proxy_nft_table_name(family)} {{
  map services {{ type {frontend} : verdict; }}
  map services_for_others {{ type {frontend} : verdict; }}
  map endpoints {{ type {frontend} . classid : {address} . inet_service; }}
  map addresses {{ type {address} : verdict; }}
  map address_endpoints {{ type {address} . classid : {address}; }}
  set pod_ranges {{ type {address}; flags interval; }}
  set pod_network {{ type {address}; flags interval; }}
  set service_network {{ type {address}; flags interval; }}
  set local_endpoints {{ type {address} . {address}; }}
  chain refuse {{ drop; }}
  chain arriving {{
    type nat hook prerouting priority dstnat;
    {syntax.destination_expression} vmap @services
    {ip} daddr vmap @addresses
  }}
  chain own {{
    type nat hook output priority -100;
    {syntax.destination_expression} vmap @services
    {ip} daddr vmap @addresses
  }}
  chain leaving {{
    type nat hook postrouting priority srcnat;
    meta mark & 0x4000 == 0 return
    meta mark set meta mark ^ 0x4000 meta priority set none
    {ip} saddr . {ip} daddr @local_endpoints masquerade fully-random
    {ip} saddr @pod_ranges return
    {ip} saddr @pod_network ct original {ip} daddr @service_network return
    {ip} daddr . {ip} daddr @local_endpoints return
    masquerade fully-random
  }}
}}
"""


def _nft_scripts_for_kernel_dependent_features(
    family: IpFamily,
) -> dict[KernelDependentProxyFeature, str]:
    """Return the `nft` commands that set up each optional feature, such as session affinity.

    Their order matters, because `insert rule` prepends to a chain.
    """
    syntax, table = NFTABLES_SYNTAX[family], proxy_nft_table_name(family)
    ip, frontend = syntax.ip, syntax.ip_protocol_port_set_type
    frontend_and_client = f"{ip} daddr . {syntax.header_protocol} . th dport . {ip} saddr"
    firewall = f"{syntax.destination_expression} @restricted {frontend_and_client} != @sources drop"
    return {
        KernelDependentProxyFeature.AFFINITY: (
            f"add map {table} endpoint_ids {{ type {frontend} . classid : classid; }}\n"
            + nft_load_balancing_chain_script(family, _AFFINITY_CHAIN)
        ),
        KernelDependentProxyFeature.LOCAL_TRAFFIC: (
            f"insert rule {table} arriving {ip} saddr != @pod_ranges {ip} saddr != @pod_network"
            f" fib saddr type != local {syntax.destination_expression} vmap @services_for_others\n"
        ),
        KernelDependentProxyFeature.SOURCE_RANGES: (
            f"add set {table} restricted {{ type {frontend}; }}\n"
            f"add set {table} sources"
            f" {{ type {frontend} . {syntax.address_type}; flags interval; }}\n"
            f"insert rule {table} arriving {firewall}\n"
            f"insert rule {table} own {firewall}\n"
        ),
        KernelDependentProxyFeature.REJECTION: f"insert rule {table} refuse reject\n",
    }
