"""Finds the chains of a hand-written nftables firewall that drop pod traffic.

The agent does not edit such a table: it has no convention for additions, and its administrator
loads it from a file. A chain counts only if none of its rules can be meant for pods.
"""

from __future__ import annotations

import re
import shlex
import shutil
from contextlib import suppress
from ipaddress import ip_network
from typing import TYPE_CHECKING, Final

from decube.agent.network.cni_config import BRIDGE
from decube.agent.network.firewall.traffic import DefaultDropChain
from decube.kit.net.ip_families import ip_family_of
from decube.kit.release import running_release, user_environment
from decube.kube.nftables_syntax import NFTABLES_SYNTAX

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.agent.network.firewall.kernel import FilterChain
    from decube.agent.network.firewall.traffic import AllowedPodTraffic

_VERDICT_FOR_ALL: Final = re.compile(
    r'\s*(?:counter |log |(?:prefix|comment) "[^"]*" |(?:level|flags) \S+ )*(accept|drop|reject)\b'
)
_OTHER_OBJECT: Final = re.compile(r"\b(?:jump|goto) |@\w")
_POD_LINK: Final = re.compile(r'decube|\b[io]if(?:name)? !=|"\w?\*"|\bmark\b')
_CIDR: Final = re.compile(r"[0-9a-f.:]+/\d+")


def describe_chain_if_blocking_pods(
    chain: FilterChain, listing: str, traffic: AllowedPodTraffic
) -> DefaultDropChain | None:
    """Describe `chain` if it drops pod traffic, else return None.

    `listing` is the output of `nft --stateless list table`.
    """
    networks = {
        family: cidr
        for cidr in traffic.cluster_cidrs
        if chain.family in ("inet", family := NFTABLES_SYNTAX[ip_family_of(cidr)].ip)
    }
    pattern = rf'^\tchain "?{re.escape(chain.name)}"? {{\n(.*?)^\t}}'
    body = re.search(pattern, listing, re.MULTILINE | re.DOTALL)
    if not networks or body is None:
        return None
    verdicts = (
        match[1] for line in body[1].splitlines() if (match := _VERDICT_FOR_ALL.match(line))
    )
    if next(verdicts, "drop" if chain.is_policy_drop else "accept") == "accept":
        return None
    rules = listing.partition("\n")[2] if _OTHER_OBJECT.search(body[1]) else body[1]
    if _POD_LINK.search(rules) or _rules_overlap_any_cidr(rules, traffic.cluster_cidrs):
        return None
    matches = {
        "input": ['iifname "decube*"', f"udp dport {traffic.tunnel_port}"],
        "output": ['oifname "decube*"', f"udp dport {traffic.tunnel_port}"],
        "forward": [f'iifname "{BRIDGE}"'],
    }[chain.hook]
    for family, cidr in networks.items():
        directions = {"input": "", "forward": "sd", "output": "d"}[chain.hook]
        matches += (f"{family} {direction}addr {cidr}" for direction in directions)
    chain_id = f"{chain.family} {chain.table} {chain.name}"
    script = "; ".join(f"insert rule {chain_id} {match} accept" for match in matches)
    command = f"{nft_command_to_suggest_to_admin()} '{script}'"
    return DefaultDropChain(f"the nftables chain {chain_id}", chain.hook, command, is_managed=False)


def nft_command_to_suggest_to_admin() -> str:
    """Return how an administrator invokes `nft`: by name if in `PATH`, else by its bundled path."""
    release = running_release()
    if release is None or shutil.which("nft", path=user_environment().get("PATH")):
        return "nft"
    return shlex.quote(str(release / "libexec/nft"))


def _rules_overlap_any_cidr(rules: str, networks: Sequence[str]) -> bool:
    for text in _CIDR.findall(rules):
        with suppress(ValueError):
            if any(ip_network(text, strict=False).overlaps(ip_network(own)) for own in networks):
                return True
    return False
