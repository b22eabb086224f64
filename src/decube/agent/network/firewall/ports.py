"""Finds the ports of a host that its firewall closes to all other machines.

It follows a new connection through the input chains. A rule whose conditions it cannot judge, such
as a source address, may accept that connection. So a port counts as closed only if no rule can.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from decube.agent.network.firewall import iptables
from decube.agent.network.firewall.firewalld import FIREWALLD_TABLE
from decube.agent.network.firewall.nftables import nft_command_to_suggest_to_admin
from decube.kit.process.subprocesses import run_program
from decube.kube.nftables_syntax import NFTABLES_SYNTAX

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from decube.agent.network.firewall.kernel import FilterChain, HostFirewallSnapshot
    from decube.kit.net.ip_families import IpFamily

_LOCAL_LINKS: Final = r'"?(?:lo\b|decube|docker|br-|veth|virbr)'


class Port(NamedTuple):
    """A port on which the host listens."""

    number: int
    protocol: Literal["tcp", "udp"] = "tcp"

    def __str__(self) -> str:
        return f"{self.number}/{self.protocol}"


class BlockedPorts(NamedTuple):
    """The ports that one host firewall blocks, and the shell command that opens them."""

    firewall: str
    ports: list[Port]
    command: str


class _FirewallRuleRegexes(NamedTuple):
    """Regular expressions that parse a firewall rule printed by `iptables-save` or `nft list`."""

    ignored: str
    """Parts without an effect on the verdict."""
    other_traffic: str
    """Conditions that no new connection from another machine meets."""
    protocol: str
    ports: str
    verdict: str
    """Its group is a standard verdict, or the name of a chain."""


_IPTABLES: Final = _FirewallRuleRegexes(
    r'-m comment --comment (?:"[^"]*"|\S+)|-m (?:tcp|udp|multiport)|--reject-with \S+',
    rf"(?<!! )(?:-i {_LOCAL_LINKS}|--(?:ct)?state (?!\S*NEW)|--dst-type \w+CAST)|-j DECUBE-",
    r"(?<!! )-p (?!all)(\S+)",
    r"(?<!! )--dports? ([\d:,]+)",
    r"(?<!\S)-[jg] (\S+)",
)
_NFTABLES: Final = _FirewallRuleRegexes(
    r'(?:comment|prefix) "[^"]*"|\b(?:counter|log)\b|(?<=reject) with .*',
    rf"\biif(?:name)? {_LOCAL_LINKS}|\bct state (?!!=|.*\bnew\b)|\bct status dnat"
    r"|\b(?:icmp|icmpv6|igmp) type|\b(?:l4proto|protocol|nexthdr) (?!!=|.*\b(?:tcp|udp|vmap)\b)",
    r"\b(tcp|udp)(?= [sd]port)",
    r"\b(?:th )?dport (\{[\d\s,-]+\}|[\d-]+)",
    r"\b(?:(?:jump|goto) |(?=(?:accept|drop|reject|return|vmap)\b))(\S+)",
)
_Verdict = Literal["may accept", "drop", "return"]


async def find_blocked_ports(
    snapshot: HostFirewallSnapshot, ports: Sequence[Port], family: IpFamily
) -> list[BlockedPorts]:
    """Return the given ports that each host firewall blocks. Raises `Unavailable`."""
    found, nft_family = [], NFTABLES_SYNTAX[family].ip
    programs = [
        program for program, of in iptables.find_iptables_programs(snapshot) if of == family
    ]
    for program in programs:
        table = await iptables.read_filter_table(program, family)
        is_policy_drop = table.policies.get("INPUT") == "DROP"
        chains = _FirewallSimulator(table.rules, _IPTABLES)
        if closed := chains.blocked_ports("INPUT", ports, is_policy_drop=is_policy_drop):
            found.append(_suggest_iptables_allow_command(table, closed))
    for chain in snapshot.chains:
        is_read = programs and (chain.family, chain.table, chain.name) == (
            nft_family,
            "filter",
            "INPUT",
        )
        if is_read or chain.hook != "input" or chain.family not in ("inet", nft_family):
            continue
        listing = await run_program(
            "nft", "--stateless", "list", "table", chain.family, chain.table
        )
        bodies = re.findall(
            r'^\tchain "?([^\s"]+)"? {\n(.*?)^\t}', listing, re.MULTILINE | re.DOTALL
        )
        rules = {
            name: re.findall(r"^\t+(?!\t|type )(.+)", body, re.MULTILINE) for name, body in bodies
        }
        chains = _FirewallSimulator(rules, _NFTABLES)
        if closed := chains.blocked_ports(chain.name, ports, is_policy_drop=chain.is_policy_drop):
            found.append(_suggest_nftables_allow_command(chain, closed))
    return found


class _FirewallSimulator:
    """Simulates whether the chains of one firewall table accept a new inbound connection."""

    def __init__(self, rules: Mapping[str, Sequence[str]], syntax: _FirewallRuleRegexes) -> None:
        self._rules = rules
        self._syntax = syntax

    def blocked_ports(
        self, chain: str, ports: Sequence[Port], *, is_policy_drop: bool
    ) -> list[Port]:
        """Return the ports to which a base chain accepts no connection."""
        closing = ("drop", "return") if is_policy_drop else ("drop",)
        return [port for port in ports if self._evaluate_chain_for_port(chain, port) in closing]

    def _evaluate_chain_for_port(self, chain: str, port: Port) -> _Verdict:
        may_have_returned = False
        for rule in self._rules.get(chain, ()):
            target, is_certain = self._match_rule_against_port(rule, port)
            verdict = (
                self._evaluate_chain_for_port(target, port)
                if target in self._rules
                else target.lower()
            )
            if verdict in ("accept", "vmap", "may accept"):
                return "may accept"
            if verdict in ("drop", "reject") and is_certain and not may_have_returned:
                return "drop"
            may_have_returned |= target.lower() == "return"
        return "return"

    def _match_rule_against_port(self, rule: str, port: Port) -> tuple[str, bool]:
        """Evaluate a firewall rule for a connection to `port`, and return (target, is_certain).

        The target, such as `ACCEPT`, is "" if the rule does not apply. The match is uncertain if
        the rule has conditions that cannot be simulated.
        """
        syntax = self._syntax
        rule = re.sub(syntax.ignored, "", rule)
        if re.search(syntax.other_traffic, rule):
            return "", False
        conditions: dict[str, Callable[[str], bool]] = {
            syntax.protocol: lambda protocol: protocol == port.protocol,
            syntax.ports: lambda listed: _port_list_contains(listed, port.number),
        }
        for pattern, is_met in conditions.items():
            if not all(map(is_met, re.findall(pattern, rule))):
                return "", False
            rule = re.sub(pattern, "", rule)
        verdict = re.search(syntax.verdict, rule)
        return (verdict[1], not rule[: verdict.start()].strip()) if verdict else ("", False)


def _port_list_contains(listed: str, number: int) -> bool:
    ranges = re.findall(r"(\d+)(?:[:-](\d+))?", listed)
    return any(int(first) <= number <= int(last or first) for first, last in ranges)


def _suggest_iptables_allow_command(table: iptables.FilterTable, ports: list[Port]) -> BlockedPorts:
    if iptables.is_managed_by_ufw(table):
        return BlockedPorts("ufw", ports, " && ".join(f"ufw allow {port}" for port in ports))
    commands = (
        f"{table.program} -I INPUT -p {protocol} --dport {number} -j ACCEPT"
        for number, protocol in ports
    )
    return BlockedPorts("iptables", ports, " && ".join(commands))


def _suggest_nftables_allow_command(chain: FilterChain, ports: list[Port]) -> BlockedPorts:
    if chain.table == FIREWALLD_TABLE:
        options = " ".join(f"--add-port={port}" for port in ports)
        command = f"firewall-cmd --permanent {options} && firewall-cmd --reload"
        return BlockedPorts("firewalld", ports, command)
    chain_id = f"{chain.family} {chain.table} {chain.name}"
    script = "; ".join(
        f"insert rule {chain_id} {protocol} dport {number} accept" for number, protocol in ports
    )
    return BlockedPorts(
        f"the nftables chain {chain_id}", ports, f"{nft_command_to_suggest_to_admin()} '{script}'"
    )
