"""Enforces NetworkPolicies with an nftables table for each IP family.

The verdict maps `leaving` (egress) and `arriving` (ingress) send each isolated pod's IP to a chain.
A chain is named by a hash of its rules, so pods with the same policies share it, and it never
changes. The IPs of peer pods are in sets, so a changed peer updates one element.

Established connections continue. Connections of the host itself are not filtered, and those to it
only for the pods in the map `to_node`.

Policy rules only accept. So a rule that `nft` rejects can be skipped safely: its connections are
dropped, and all other rules keep working.
"""

from __future__ import annotations

import itertools
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.network.cni_config import BRIDGE
from decube.agent.network.policy_chains import TO_NODE
from decube.agent.service_proxy.nft import bisect_rules_rejected_by_nft, commit_transaction
from decube.kit.errors import Unavailable
from decube.kit.net.ip_families import IPV4, IPV6
from decube.kube.nftables_syntax import NFTABLES_SYNTAX, nft_delete_table_script

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from decube.agent.network.policy_chains import NetworkPolicyChain, PodChains
    from decube.kit.net.ip_families import IpFamily
    from decube.kube.policies.protocol import PeerPodIpUpdate, PeerPodSelector

TABLE_NAME: Final = "decube_policies"
_IPV6_SYSCTLS: Final = Path("/proc/sys/net/ipv6")
_BETWEEN_PODS: Final = f"iifname {BRIDGE} oifname {BRIDGE}"
_BLOCK_IPV6: Final = f"""{nft_delete_table_script(IPV6, TABLE_NAME)}table ip6 {TABLE_NAME} {{
  chain between_pods {{
    type filter hook forward priority filter;
    {_BETWEEN_PODS} drop
  }}
}}
"""
_LINK_LOCAL_RULES: Final = f"""\
    {_BETWEEN_PODS} icmpv6 type 135-136 accept
    {_BETWEEN_PODS} ip6 saddr fe80::/10 drop
    {_BETWEEN_PODS} ip6 daddr fe80::/10 drop
    {_BETWEEN_PODS} ip6 daddr ff02::/16 drop
"""
"""Pods may discover their neighbours, but not bypass policies with link-local addresses."""


class BlockPodIpv6NftablesTable:
    """Blocks IPv6 between the pods of an IPv4 cluster, whose link-local IPs bypass policies."""

    def __init__(self) -> None:
        self.is_synced = False
        self.error = ""

    async def sync(self) -> None:
        """Load the nftables table unless it is loaded. On failure, set `error` without raising."""
        if self.is_synced:
            return
        try:
            await commit_transaction([_BLOCK_IPV6])
        except Unavailable as error:
            self.error = error.message if _IPV6_SYSCTLS.exists() else ""
        else:
            self.error = ""
        self.is_synced = True

    def render_table_script(self) -> list[str]:
        """Return the `nft` commands that replace the table; none if the kernel rejects them."""
        return [_BLOCK_IPV6] if _IPV6_SYSCTLS.exists() and not self.error else []


class NetworkPolicyNftablesTable:
    """The nftables table that enforces NetworkPolicies in one IP family, updated incrementally."""

    def __init__(self, family: IpFamily = IPV4) -> None:
        self.family = family
        self._syntax = NFTABLES_SYNTAX[family]
        self._table = f"{self._syntax.ip} {TABLE_NAME}"
        self.is_synced = False
        """Whether the kernel's table matches the cache. If not, the next `sync` replaces it."""
        self.rejected: dict[str, str] = {}
        """The expressions that are skipped because `nft` rejects them, with the errors."""
        self._group_elements: dict[str, set[str]] = {}
        """The elements of each pod group, as last reported by the server."""
        self._toggled: dict[str, set[str]] = {}
        """The elements added to or removed from each group since the last commit."""
        self._applied: PodChains | None = None
        self._sets: dict[str, PeerPodSelector] = {}
        self._chains: dict[str, NetworkPolicyChain] = {}
        self._pod_elements: dict[str, dict[str, str]] = {}

    def update_peer_pod_ips(self, update: PeerPodIpUpdate) -> None:
        """Record changes to the IPs of pods that NetworkPolicies select, for the next `sync`."""
        groups = self._group_elements
        removed, added = update.removed_and_added_ips(self.family)
        for group in list(groups if update.is_first else update.gone):
            self._record_pending_peer_ip_set_changes(group, groups.pop(group, set()))
        for group in removed.keys() | added.keys():
            current = groups.setdefault(group, set())
            leaving = current.intersection(removed.get(group, ()))
            joining = set(added.get(group, ())) - current
            current -= leaving
            current |= joining
            self._record_pending_peer_ip_set_changes(group, leaving | joining)

    async def sync(self, desired: PodChains) -> None:
        """Apply all pending rule changes in one nftables transaction. Raises `Unavailable`."""
        if self.is_synced and desired is self._applied and not self._toggled:
            return
        try:
            await self._commit_nftables_changes(desired)
        except Unavailable:
            await self._detect_rules_rejected_by_nft(desired)
            await self._commit_nftables_changes(desired)
        self._applied = desired

    async def recheck_rejected_rules(self) -> None:
        """Request a full sync if `nft` now accepts rules that it rejected. Raises `Unavailable`."""
        if self.rejected and self._applied is not None:
            await self._detect_rules_rejected_by_nft(self._applied)

    def render_table_script(self, desired: PodChains) -> Iterator[str]:
        """Return the `nft` commands that replace the table; safe to iterate in another thread."""
        copy = NetworkPolicyNftablesTable(self.family)
        copy.rejected = self.rejected
        copy._group_elements = {name: set(ips) for name, ips in self._group_elements.items()}
        empty_table = _nft_empty_table_script(self.family)
        return itertools.chain([empty_table], copy._nft_update_commands(desired))

    def _record_pending_peer_ip_set_changes(self, group: str, elements: set[str]) -> None:
        self._toggled[group] = self._toggled.get(group, set()) ^ elements

    async def _commit_nftables_changes(self, desired: PodChains) -> None:
        reset = ""
        if not self.is_synced:
            reset = _nft_empty_table_script(self.family)
            self._sets, self._chains, self._pod_elements = {}, {}, {}
        if script := reset + "".join(self._nft_update_commands(desired)):
            self.is_synced = False
            await commit_transaction([script])
            self.is_synced = True

    async def _detect_rules_rejected_by_nft(self, desired: PodChains) -> None:
        """Find the rule expressions that `nft` rejects. Raises `Unavailable` if `nft` fails."""
        empty_table = _nft_empty_table_script(self.family)
        await commit_transaction([empty_table], is_dry_run=True)
        chains = [chain for by_ip in desired.values() for chain in by_ip.values()]
        groups = {group for chain in chains for group in chain.groups}

        def build_nft_dry_run_script(expressions: Sequence[str]) -> str:
            rules = "".join(self._nft_add_chain_commands("trial", expressions))
            sets = (
                self._nft_add_set_command(group)
                for group in groups
                if group.nftables_set_name in rules
            )
            return "".join((empty_table, *sets, rules))

        expressions = sorted({expression for chain in chains for expression in chain.expressions})
        rejected = await bisect_rules_rejected_by_nft(expressions, build_nft_dry_run_script)
        if rejected.keys() != self.rejected.keys():
            self.is_synced = False
        self.rejected = rejected

    def _rules_accepted_by_nft(self, chain: NetworkPolicyChain) -> list[str]:
        return [expression for expression in chain.expressions if expression not in self.rejected]

    def _nft_update_commands(self, desired: PodChains) -> Iterator[str]:
        """Yield the `nft` commands that reach the desired state, and record it as applied."""
        chains = {chain.name: chain for by_ip in desired.values() for chain in by_ip.values()}
        sets = {
            group.nftables_set_name: group for chain in chains.values() for group in chain.groups
        }
        if self.rejected:  # An expression may have been rejected because of its set.
            used = " ".join(
                match for chain in chains.values() for match in self._rules_accepted_by_nft(chain)
            )
            sets = {name: group for name, group in sets.items() if name in used}
        toggled, self._toggled = self._toggled, {}
        for name, group in sets.items():
            current = self._group_elements.get(name, set())
            if name not in self._sets:
                yield self._nft_add_set_command(group)
                yield from self._nft_set_or_map_element_commands("add", name, current)
            elif changed := toggled.get(name):
                yield from self._nft_set_or_map_element_commands("delete", name, changed - current)
                yield from self._nft_set_or_map_element_commands("add", name, changed & current)
        for name, chain in chains.items():
            if name not in self._chains:
                yield from self._nft_add_chain_commands(name, self._rules_accepted_by_nft(chain))
        yield from self._verdict_map_commands(desired)
        for name in self._chains.keys() - chains.keys():
            yield f"flush chain {self._table} {name}\ndelete chain {self._table} {name}\n"
        for name in self._sets.keys() - sets.keys():
            yield f"delete set {self._table} {name}\n"
        self._chains, self._sets = chains, sets

    def _verdict_map_commands(self, desired: PodChains) -> Iterator[str]:
        """Yield the `nft` commands that update the verdict maps from pod IP to policy chain.

        They also update the set that allows a pod's traffic to itself.
        """
        pod_elements = {
            name: {ip: f"{ip} : goto {chain.name}" for ip, chain in by_ip.items()}
            for name, by_ip in desired.items()
        }
        ips = {ip for by_ip in desired.values() for ip in by_ip}
        pod_elements["themselves"] = {ip: f"{ip} . {ip}" for ip in ips}
        for name, new in pod_elements.items():
            old = self._pod_elements.get(name, {})
            stale_keys = [old[ip].partition(" : ")[0] for ip in old if new.get(ip) != old[ip]]
            yield from self._nft_set_or_map_element_commands("delete", name, stale_keys)
            yield from self._nft_set_or_map_element_commands(
                "add", name, set(new.values()) - set(old.values())
            )
        self._pod_elements = pod_elements

    def _nft_add_set_command(self, group: PeerPodSelector) -> str:
        key_type = (
            self._syntax.ip_protocol_port_set_type if group.port else self._syntax.address_type
        )
        return f"add set {self._table} {group.nftables_set_name} {{ type {key_type}; }}\n"

    def _nft_add_chain_commands(self, chain: str, expressions: Iterable[str]) -> Iterator[str]:
        """Yield the commands for a chain that accepts only the matching connections."""
        yield f"add chain {self._table} {chain}\n"
        for expression in expressions:
            yield f"add rule {self._table} {chain} {expression} accept\n"
        yield f"add rule {self._table} {chain} drop\n"

    def _nft_set_or_map_element_commands(
        self, action: str, name: str, elements: Iterable[str]
    ) -> Iterator[str]:
        if listed := ", ".join(sorted(elements)):
            yield f"{action} element {self._table} {name} {{ {listed} }}\n"


def _nft_empty_table_script(family: IpFamily) -> str:
    """Return the `nft` script that recreates the NetworkPolicy table without any per-pod rules."""
    ip, address = NFTABLES_SYNTAX[family].ip, NFTABLES_SYNTAX[family].address_type
    link_local_rules = _LINK_LOCAL_RULES if family == IPV6 else ""
    neighbours = "    icmpv6 type 135-136 accept\n" if family == IPV6 else ""
    common_rules = f"""{link_local_rules}\
    ct state established,related accept
    {ip} saddr . {ip} daddr @themselves accept"""
    return f"""{nft_delete_table_script(family, TABLE_NAME)}table {ip} {TABLE_NAME} {{
  map leaving {{ type {address} : verdict; }}
  map arriving {{ type {address} : verdict; }}
  map {TO_NODE} {{ type {address} : verdict; }}
  set themselves {{ type {address} . {address}; }}
  chain from_pods {{
    type filter hook forward priority filter;
{common_rules}
    {ip} saddr vmap @leaving
  }}
  chain to_pods {{
    type filter hook forward priority filter + 1;
{common_rules}
    {ip} daddr vmap @arriving
  }}
  chain to_host {{
    type filter hook input priority filter;
    ct state established,related accept
{neighbours}    {ip} saddr vmap @{TO_NODE}
  }}
}}
"""
