"""Keeps reserved addresses out of the rules of Services.

A proxy that has synced simply leaves these frontends out. But a table in the kernel, or a saved
one, can be from before an address was reserved, and can block the very way to the server from which
the proxy would learn better. Until the first sync, such a table gets a chain that accepts packets
for reserved addresses before any Service sees them.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.agent.service_proxy.frontends import canonical_ips_of_family, proxied_cluster_ip
from decube.agent.service_proxy.nft import commit_transaction
from decube.agent.service_proxy.table import proxy_nft_table_name
from decube.kit.errors import Unavailable
from decube.kit.net.addresses import Address
from decube.kit.net.ip_families import ip_family_of
from decube.kit.process.subprocesses import run_program
from decube.kube.networks import is_exposed_service, is_served_by_nodes, load_balancer_vips_of
from decube.kube.nftables_syntax import NFTABLES_SYNTAX
from decube.kube.protocols import PROTOCOLS

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.agent.service_proxy.frontends import ProxyNodeConfig
    from decube.kit.net.ip_families import IpFamily
    from decube.kube.api import Service
    from decube.model.reserved_addresses import ReservedAddressSet

_PROTOCOL_NAMES: Final = {"0": "any"} | {str(number): name for name, number in PROTOCOLS.items()}
_CHAIN: Final = "reserved"


def find_reserved_frontends(
    service: Service, addresses: Iterable[str], node: ProxyNodeConfig, reserved: ReservedAddressSet
) -> dict[str, str]:
    """Return the purpose of each of a Service's frontend addresses that is reserved."""
    spec = service["spec"]
    cluster_ip = proxied_cluster_ip(spec, node.family)
    if cluster_ip not in reserved.whole_ips and not is_exposed_service(spec):
        return {}
    machines = set(node.addresses)
    if is_served_by_nodes(spec):  # Its status has a new node sooner than the set does.
        machines.update(canonical_ips_of_family(load_balancer_vips_of(service), node.family))
    purposes = {}
    for address in addresses:
        ip, protocol, port = split_frontend_address(address)
        if ip == cluster_ip:
            purpose = reserved.whole_ips.get(ip, "")
        else:
            purpose = reserved.find(ip, protocol, port, is_machine=ip in machines)
        if purpose:
            purposes[address] = purpose
    return purposes


def split_frontend_address(address: str) -> tuple[str, str, int]:
    """Return the IP, the name of the protocol, and the port of a frontend."""
    ip, protocol, port = address.split(" . ")
    return ip, _PROTOCOL_NAMES[protocol], int(port)


def format_frontend_address(address: str) -> str:
    """Return a frontend's address for a message, such as `10.0.0.1:22/TCP`."""
    ip, protocol, port = split_frontend_address(address)
    return f"{Address(ip, port)}/{protocol}"


async def exempt_from_loaded_rules(
    reserved: ReservedAddressSet, families: Iterable[IpFamily]
) -> None:
    """Exempt reserved addresses from the tables that the kernel has. Raises `Unavailable`."""
    for family in families:
        table, rules = proxy_nft_table_name(family).split(), ""
        with suppress(Unavailable):  # There is no such table, or no nft.
            rules = await run_program("nft", "--terse", "list", "chain", *table, "own")
        if rules:
            script = _render_exemptions(reserved, family, has_jumps=f"jump {_CHAIN}" in rules)
            await commit_transaction(["".join(script)])


def exempt_from_saved_rules(
    script: str, reserved: ReservedAddressSet, families: Iterable[IpFamily]
) -> str:
    """Return a saved script of the proxy's tables that exempts the reserved addresses."""
    return script + "".join(
        command
        for family in families
        if f"table {proxy_nft_table_name(family)} {{" in script
        for command in _render_exemptions(reserved, family, has_jumps=False)
    )


def _render_exemptions(
    reserved: ReservedAddressSet, family: IpFamily, *, has_jumps: bool
) -> Iterator[str]:
    table, ip = proxy_nft_table_name(family), NFTABLES_SYNTAX[family].ip
    yield f"add chain {table} {_CHAIN}\nflush chain {table} {_CHAIN}\n"
    machines = ", ".join(canonical_ips_of_family(reserved.fields.machines, family))
    for entry in reserved.entries:
        # A network can contain cluster IPs, and an address that of a machine. Both stay served.
        is_partly_served = "/" in entry.address or entry.address in reserved.machines
        if entry.ports is None and is_partly_served:
            continue
        if not (ip_family_of(entry.address) == family if entry.address else machines):
            continue
        match = f"{ip} daddr {{ {entry.address or machines} }}"
        if entry.ports:
            protocols = [PROTOCOLS[entry.protocol]] if entry.protocol else PROTOCOLS.values()
            ports = "-".join(map(str, dict.fromkeys(entry.ports)))
            match += f" meta l4proto {{ {', '.join(map(str, protocols))} }} th dport {ports}"
        yield f"add rule {table} {_CHAIN} {match} accept\n"
    for chain in () if has_jumps else ("arriving", "own"):
        yield f"insert rule {table} {chain} jump {_CHAIN}\n"
