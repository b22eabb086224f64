"""The IPv4 and IPv6 variants of nftables syntax, for the rules of Services and NetworkPolicies."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.net.ip_families import IPV4, IPV6

if TYPE_CHECKING:
    from decube.kit.net.ip_families import IpFamily


class NftablesIpFamilySyntax(NamedTuple):
    """How `nft` scripts refer to the tables, addresses and packet headers of one IP family."""

    ip: str
    """The family of a table, and the prefix of header fields such as `ip6 daddr`."""
    address_type: str
    protocol: str
    """The expression for a packet's transport protocol."""
    header_protocol: str
    """The same for keys of interval sets, where Linux 7 rejects `meta l4proto` from nft 1.0.6.

    It does not skip the extension headers of IPv6.
    """

    @property
    def destination_expression(self) -> str:
        """The expression for a packet's destination IP, protocol and port."""
        return f"{self.ip} daddr . {self.protocol} . th dport"

    @property
    def ip_protocol_port_set_type(self) -> str:
        """The type of a set of destination IPs with protocols and ports."""
        return f"{self.address_type} . inet_proto . inet_service"


NFTABLES_SYNTAX: Final[dict[IpFamily, NftablesIpFamilySyntax]] = {
    IPV4: NftablesIpFamilySyntax("ip", "ipv4_addr", "ip protocol", "ip protocol"),
    IPV6: NftablesIpFamilySyntax("ip6", "ipv6_addr", "meta l4proto", "ip6 nexthdr"),
}


def nft_delete_table_script(family: IpFamily, name: str) -> str:
    """Return `nft` commands that delete a table, and also succeed if it does not exist."""
    table = f"{NFTABLES_SYNTAX[family].ip} {name}"
    return f"table {table}\ndelete table {table}\n"
