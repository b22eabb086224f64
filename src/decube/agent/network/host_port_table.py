"""The nftables table that forwards the host ports of a node's pods. Each IP family has its own.

The CNI plugin `portmap` writes the same rules, but only once, when a sandbox starts. This table
comes after them, so it takes over when another program, such as a firewall, has deleted them.
"""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.network.cni_config import BRIDGE
from decube.agent.service_proxy.nft import commit_transaction, delete_ipv4_and_ipv6_tables
from decube.kit.errors import Unavailable
from decube.kit.net.ip_families import IP_FAMILIES, IPV4, IPV6, ip_family_of
from decube.kit.process.subprocesses import run_program
from decube.kube.nftables_syntax import NFTABLES_SYNTAX, nft_delete_table_script
from decube.kube.pods import host_ports_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from decube.kit.net.ip_families import IpFamily
    from decube.kube.api import PodSpec
    from decube.model.cluster_networks import ClusterNetworks

TABLE_NAME: Final = "decube_host_ports"
_PORTMAP_TABLE: Final = "cni_hostport"
_LOOPBACK: Final = {IPV4: "127.0.0.0/8", IPV6: "::1"}


class HostPortMapping(NamedTuple):
    """A `hostPort` and the pod IP and port to which it is forwarded, in one IP family."""

    host_ip: str
    """Empty for all addresses of the node."""
    protocol: str
    host_port: int
    pod_ip: str
    container_port: int

    @property
    def family(self) -> IpFamily:
        """The IP family of both addresses."""
        return ip_family_of(self.pod_ip)


def list_host_port_mappings(spec: PodSpec, pod_ips: Sequence[str]) -> Iterator[HostPortMapping]:
    """Yield a mapping for each `hostPort` and IP of a pod.

    As in the CNI plugin `portmap`, a port with a `hostIP` maps only to the pod IP of that family.
    """
    for port in host_ports_of(spec):
        host_ip, families = "", set(IP_FAMILIES)
        if text := port.get("hostIP"):
            try:
                # The API accepts any text. Packing drops a zone, as in `fe80::1%eth0`.
                address = ip_address(ip_address(text).packed)
            except ValueError:
                continue
            host_ip = "" if address.is_unspecified else str(address)
            families = {ip_family_of(str(address))}
        protocol = port.get("protocol", "TCP").lower()
        for pod_ip in pod_ips:
            if ip_family_of(pod_ip) in families:
                yield HostPortMapping(
                    host_ip, protocol, port["hostPort"], pod_ip, port["containerPort"]
                )


def host_port_nft_script(
    mappings: Collection[HostPortMapping], networks: ClusterNetworks
) -> list[str]:
    """Return the `nft` commands that replace the `hostPort` tables, and delete unused ones."""
    script = []
    for family in networks.families:
        script.append(nft_delete_table_script(family, TABLE_NAME))
        if of_family := [mapping for mapping in mappings if mapping.family == family]:
            script.append(_nft_table_script(family, of_family, networks))
    return script


async def remove_host_port_rules() -> None:
    """Delete the `hostPort` nftables tables, and unused `portmap` ones. Raises `Unavailable`."""
    await delete_ipv4_and_ipv6_tables(TABLE_NAME)
    for family, syntax in NFTABLES_SYNTAX.items():
        with suppress(Unavailable):  # There is no such table.
            rules = await run_program("nft", "list", "table", syntax.ip, _PORTMAP_TABLE)
            if " dnat " not in rules:
                await commit_transaction([nft_delete_table_script(family, _PORTMAP_TABLE)])


def _nft_table_script(
    family: IpFamily, mappings: Collection[HostPortMapping], networks: ClusterNetworks
) -> str:
    ip, loopback = NFTABLES_SYNTAX[family].ip, _LOOPBACK[family]
    # The cluster IPs of the API and of DNS are local addresses too. Translating them to themselves
    # first keeps a host port 443 or 53 from taking them, also in the rules of `portmap`.
    cluster_ips = [
        f"{ip} daddr {address} dnat to {address}"
        for address in (networks.api_address, networks.dns_address)
        if ip_family_of(address) == family
    ]
    # IPv6 cannot route packets from loopback to a pod.
    rules = [f"ip6 daddr {loopback} return"] if family == IPV6 else []
    # In reverse, a mapping with a `hostIP` comes before one for all addresses.
    rules += map(_dnat_rule, sorted(mappings, reverse=True))
    # A pod would send its reply to itself, or to its own loopback interface.
    hairpins = [
        f"{ip} daddr {pod_ip} {ip} saddr {source} masquerade"
        for pod_ip in sorted({mapping.pod_ip for mapping in mappings})
        for source in (pod_ip, loopback)
    ]
    separator = "\n    "
    return f"""table {ip} {TABLE_NAME} {{
  chain cluster_ips_arriving {{
    type nat hook prerouting priority dstnat - 1;
    {separator.join(cluster_ips)}
  }}
  chain cluster_ips_own {{
    type nat hook output priority -101;
    {separator.join(cluster_ips)}
  }}
  chain ports {{
    {separator.join(rules)}
  }}
  chain arriving {{
    type nat hook prerouting priority dstnat + 1;
    {ip} daddr != {loopback} fib daddr type local jump ports
  }}
  chain own {{
    type nat hook output priority -99;
    fib daddr type local jump ports
  }}
  chain leaving {{
    type nat hook postrouting priority srcnat + 1;
    ct status & dnat == 0 return
    {separator.join(hairpins)}
  }}
  chain protect_loopback {{
    type filter hook prerouting priority raw;
    iifname "{BRIDGE}" {ip} daddr {loopback} drop
    iifname "{BRIDGE}" {ip} saddr {loopback} drop
  }}
}}
"""


def _dnat_rule(mapping: HostPortMapping) -> str:
    ip = NFTABLES_SYNTAX[mapping.family].ip
    address = f"{ip} daddr {mapping.host_ip} " if mapping.host_ip else ""
    pod = mapping.pod_ip if mapping.family == IPV4 else f"[{mapping.pod_ip}]"
    port = f"{mapping.protocol} dport {mapping.host_port}"
    return f"{address}{port} dnat to {pod}:{mapping.container_port}"
