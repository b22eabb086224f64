"""Accepts pod traffic in the table `filter` of iptables, which ufw and Docker use.

An accept in a table of the agent would not overrule a drop in another table. So each built-in chain
that drops by default gets a jump to a chain of the agent, just before that default. The explicit
rules of the administrator, like `ufw deny` or those in `DOCKER-USER`, come first and still apply.
"""

from __future__ import annotations

import re
import shutil
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.network.cni_config import BRIDGE
from decube.agent.network.firewall.traffic import DefaultDropChain
from decube.kit.net.ip_families import IP_FAMILIES, IPV4, first_of_family, ip_family_of
from decube.kit.process.subprocesses import run_program
from decube.kube.nftables_syntax import NFTABLES_SYNTAX
from decube.kube.pod_tunnel import VXLAN_PORT

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.agent.network.firewall.kernel import HostFirewallSnapshot
    from decube.agent.network.firewall.traffic import AllowedPodTraffic, Hook
    from decube.kit.net.ip_families import IpFamily

_BUILT_IN_CHAINS: Final[dict[str, Hook]] = {
    "INPUT": "input",
    "FORWARD": "forward",
    "OUTPUT": "output",
}
_OWN_PREFIX: Final = "DECUBE-"
_UNCONDITIONAL: Final = re.compile(r'(?:-m comment --comment (?:"[^"]*"|\S+) )?-j (\S+)')
_UFW_DEFAULTS: Final = re.compile(r"-j ufw6?-after-")
"""From these chains on, ufw logs packets as blocked."""


class FilterTable(NamedTuple):
    """The table `filter` in one backend and IP family, as `iptables-save` shows it."""

    program: str
    """Such as `ip6tables-nft`."""
    family: IpFamily
    policies: dict[str, str]
    """By chain. That of a user-defined chain is "-"."""
    rules: dict[str, list[str]]
    """By chain, without `-A CHAIN`."""


def find_iptables_programs(snapshot: HostFirewallSnapshot) -> Iterator[tuple[str, IpFamily]]:
    """Yield the installed iptables program and IP family for each `filter` table in the kernel."""
    in_nftables = {chain.family for chain in snapshot.chains if chain.table == "filter"}
    for family in IP_FAMILIES:
        name = "iptables" if family == IPV4 else "ip6tables"
        backends = {
            "nft": NFTABLES_SYNTAX[family].ip in in_nftables,
            "legacy": family in snapshot.legacy_families,
        }
        candidates = [f"{name}-{backend}" for backend, is_used in backends.items() if is_used]
        installed = [program for program in candidates if shutil.which(f"{program}-save")]
        if candidates and not installed and shutil.which(f"{name}-save"):
            installed = [name]
        yield from ((program, family) for program in installed)


async def read_filter_table(program: str, family: IpFamily) -> FilterTable:
    """Read the iptables table `filter` with `iptables-save`. Raises `Unavailable`."""
    return parse_filter_table(program, family, await run_program(f"{program}-save", "-t", "filter"))


def parse_filter_table(program: str, family: IpFamily, saved: str) -> FilterTable:
    """Parse the output of `iptables-save -t filter`."""
    policies = dict(re.findall(r"^:(\S+) (\S+)", saved, re.MULTILINE))
    rules: dict[str, list[str]] = {chain: [] for chain in policies}
    for chain, rule in re.findall(r"^-A (\S+) ?(.*)$", saved, re.MULTILINE):
        rules.setdefault(chain, []).append(rule)
    return FilterTable(program, family, policies, rules)


async def sync_pod_traffic_accept_chains(
    table: FilterTable, traffic: AllowedPodTraffic | None
) -> bool:
    """Sync the iptables chains that allow pod traffic, and return whether anything changed.

    Removes the chains if `traffic` is None. Raises `Unavailable`.
    """
    if commands := plan_iptables_restore_lines(table, traffic):
        script = "\n".join(("*filter", *commands, "COMMIT\n"))
        await run_program(f"{table.program}-restore", "--noflush", "--wait", text=script)
    return bool(commands)


def plan_iptables_restore_lines(table: FilterTable, traffic: AllowedPodTraffic | None) -> list[str]:
    """Return the input of `iptables-restore --noflush`, nothing if the table is as desired."""
    commands: list[str] = []
    for chain, hook in _BUILT_IN_CHAINS.items():
        own, current = _OWN_PREFIX + chain, table.rules.get(chain, [])
        # Once there, the chain stays: ufw accepts everything for a moment while it reloads.
        if own not in table.policies and not _chain_drops_by_default(table, chain):
            continue
        jump, desired = (
            f"-j {own}",
            _pod_traffic_accept_rules(hook, table.family, traffic) if traffic else [],
        )
        if traffic and traffic.peer_ips is None:
            desired = table.rules.get(own) or desired
        unhook = [f"-D {chain} {jump}"] * current.count(jump)
        if not desired:
            commands += [*unhook, f"-F {own}", f"-X {own}"] if own in table.policies else []
            continue
        if table.rules.get(own) != desired:  # Declaring a chain creates or flushes it.
            commands += [f":{own} - [0:0]", *(f"-A {own} {rule}" for rule in desired)]
        others = [rule for rule in current if rule != jump]
        defaults = (
            index
            for index, rule in enumerate(others)
            if _UFW_DEFAULTS.match(rule) or _rule_drops_all_packets(table, rule)
        )
        position = next(defaults, len(others))
        if current != [*others[:position], jump, *others[position:]]:
            commands += [*unhook, f"-I {chain} {position + 1} {jump}"]
    return commands


def list_default_drop_chains(
    table: FilterTable, traffic: AllowedPodTraffic
) -> Iterator[DefaultDropChain]:
    """Yield the built-in iptables chains that drop every packet that no rule accepts."""
    if not (pods := first_of_family(traffic.cluster_cidrs, table.family)):
        return
    port = traffic.tunnel_port
    firewall = "ufw" if is_managed_by_ufw(table) else "iptables"
    for chain, hook in _BUILT_IN_CHAINS.items():
        if not _chain_drops_by_default(table, chain):
            continue
        if firewall == "ufw":
            commands = {
                "input": [f"ufw allow in on {BRIDGE}", f"ufw allow {port}/udp"],
                "forward": [f"ufw route allow from {pods}", f"ufw route allow to {pods}"],
                "output": [f"ufw allow out to {pods}", f"ufw allow out {port}/udp"],
            }[hook]
        else:
            matches = {
                "input": [f"-i {BRIDGE}", f"-p udp --dport {port}"],
                "forward": [f"-s {pods}", f"-d {pods}"],
                "output": [f"-d {pods}", f"-p udp --dport {port}"],
            }[hook]
            commands = [f"{table.program} -I {chain} {match} -j ACCEPT" for match in matches]
        yield DefaultDropChain(firewall, hook, " && ".join(commands))


def is_managed_by_ufw(table: FilterTable) -> bool:
    """Return whether ufw manages a table."""
    return any(_UFW_DEFAULTS.match(rule) for rule in table.rules.get("INPUT", ()))


def _pod_traffic_accept_rules(
    hook: Hook, family: IpFamily, traffic: AllowedPodTraffic
) -> list[str]:
    """Return the rules of one of the agent's chains, exactly as `iptables-save` writes them."""
    pods, bits = first_of_family(traffic.cluster_cidrs, family), 32 if family == IPV4 else 128
    peers = [f"{ip}/{bits}" for ip in traffic.peer_ips or () if ip_family_of(ip) == family]
    udp, state = "-p udp -m udp --dport", "-m conntrack --ctstate RELATED,ESTABLISHED"
    if hook == "input":
        for_pods = [f"-i {BRIDGE}", f"-s {pods} -d {pods} {udp} {VXLAN_PORT}"]  # the probes
        for_peers = [f"-s {peer} {udp} {traffic.tunnel_port}" for peer in peers]
    elif hook == "output":
        for_pods = [f"-o {BRIDGE}", f"-d {pods}"]
        for_peers = [f"-d {peer} {udp} {traffic.tunnel_port}" for peer in peers]
    else:
        # DNAT stands for node ports, host ports and load balancers.
        for_pods = [
            f"-i {BRIDGE}",
            f"-s {pods} -d {pods}",
            f"-d {pods} {state},DNAT",
            f"-s {pods} {state}",
        ]
        for_peers = [f"-s {peer} -o {BRIDGE}" for peer in peers if pods]
    return [f"{match} -j ACCEPT" for match in (*(for_pods if pods else ()), *for_peers)]


def _chain_drops_by_default(table: FilterTable, chain: str) -> bool:
    return table.policies.get(chain) == "DROP" or any(
        _rule_drops_all_packets(table, rule) for rule in table.rules.get(chain, ())
    )


def _rule_drops_all_packets(table: FilterTable, rule: str) -> bool:
    """Return whether a rule drops every packet, directly or in the chain that it jumps to."""
    if not (match := _UNCONDITIONAL.match(rule)):
        return False
    for inner in table.rules.get(match[1], ()):
        if inner.endswith("-j RETURN"):
            return False
        if _rule_drops_all_packets(table, inner):
            return True
    return match[1] in ("DROP", "REJECT")
