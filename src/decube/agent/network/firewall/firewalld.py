"""Accepts pod traffic in firewalld, whose nftables table only firewalld itself may change.

The links of the pod network join the zone `trusted`, and a rich rule per node opens the tunnel.
Pod addresses on other links stay untrusted, so the probes choose the tunnel. Only the runtime
configuration changes: a reload forgets it, and the agent adds it again.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.network.cni_config import BRIDGE
from decube.agent.network.firewall.traffic import DefaultDropChain
from decube.agent.network.paths.plan import TUNNEL_LINKS
from decube.kit.net.ip_families import ip_family_of
from decube.kit.process.subprocesses import run_program

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.agent.network.firewall.kernel import HostFirewallSnapshot
    from decube.agent.network.firewall.traffic import AllowedPodTraffic

FIREWALLD_TABLE: Final = "firewalld"
_TRUSTED: Final = "trusted"
_LINKS: Final = (BRIDGE, *sorted(TUNNEL_LINKS))
_OWN_RULE: Final = 'rule priority="4789" '
"""A positive priority lets the administrator's rules come first. This one marks the agent's."""


class Zone(NamedTuple):
    """A firewalld zone: whether it is active, its interfaces, and the agent's rich rules in it."""

    is_active: bool
    interfaces: list[str]
    own_rules: list[str]


def is_firewalld_running(snapshot: HostFirewallSnapshot) -> bool:
    """Return whether firewalld runs with its nftables backend, as opposed to iptables."""
    return any(chain.table == FIREWALLD_TABLE for chain in snapshot.chains)


async def sync_pod_traffic_zone_rules(traffic: AllowedPodTraffic | None) -> bool:
    """Sync the firewalld settings that allow pod traffic, and return whether anything changed.

    Removes the settings if `traffic` is None. Raises `Unavailable`.
    """
    zones = parse_zones(await run_program("firewall-cmd", "--list-all-zones"))
    default = (await run_program("firewall-cmd", "--get-default-zone")).strip()
    commands = list(plan_firewall_cmd_calls(zones, default, traffic))
    for arguments in commands:
        await run_program("firewall-cmd", *arguments)
    return bool(commands)


def parse_zones(listing: str) -> dict[str, Zone]:
    """Parse the output of `firewall-cmd --list-all-zones`."""
    zones = {}
    for name, body in re.findall(r"^(\S+).*\n((?:[ \t].*\n?)*)", listing, re.MULTILINE):
        fields = dict(re.findall(r"^ +(interfaces|sources):(.*)$", body, re.MULTILINE))
        lines = map(str.strip, body.splitlines())
        zones[name] = Zone(
            any(map(str.strip, fields.values())),
            fields.get("interfaces", "").split(),
            [line for line in lines if line.startswith(_OWN_RULE)],
        )
    return zones


def plan_firewall_cmd_calls(
    zones: dict[str, Zone], default_zone: str, traffic: AllowedPodTraffic | None
) -> Iterator[list[str]]:
    """Yield the arguments of each `firewall-cmd` call that brings a zone to its desired state."""
    # A link that the administrator has put into another zone stays there.
    assigned = {link for zone in zones.values() for link in zone.interfaces}
    for name, zone in zones.items():
        is_needed = name != _TRUSTED and (zone.is_active or name == default_zone)
        rules = _tunnel_port_accept_rules(traffic) if traffic and is_needed else []
        if traffic and traffic.peer_ips is None:
            rules = zone.own_rules
        changes = {
            "add-rich-rule": sorted(set(rules) - set(zone.own_rules)),
            "remove-rich-rule": sorted(set(zone.own_rules) - set(rules)),
        }
        if name == _TRUSTED and traffic:
            changes["add-interface"] = [link for link in _LINKS if link not in assigned]
        elif name == _TRUSTED:
            changes["remove-interface"] = [link for link in _LINKS if link in zone.interfaces]
        for option, values in changes.items():
            if values:
                yield [f"--zone={name}", *(f"--{option}={value}" for value in values)]


def list_default_drop_chains(traffic: AllowedPodTraffic) -> list[DefaultDropChain]:
    """Return firewalld's input and forward chains, with the command that lets pod traffic pass."""
    links = " ".join(f"--add-interface={link}" for link in _LINKS)
    steps = (
        f"--permanent --zone={_TRUSTED} {links}",
        f"--permanent --add-port={traffic.tunnel_port}/udp",
        "--reload",
    )
    command = " && ".join(f"firewall-cmd {step}" for step in steps)
    return [
        DefaultDropChain("firewalld", "input", command),
        DefaultDropChain("firewalld", "forward", command),
    ]


def _tunnel_port_accept_rules(traffic: AllowedPodTraffic) -> list[str]:
    """Return the firewalld rich rules that allow tunnel traffic, exactly as it lists them."""
    return [
        f'{_OWN_RULE}family="{ip_family_of(ip).lower()}" source address="{ip}" '
        f'port port="{traffic.tunnel_port}" protocol="udp" accept'
        for ip in traffic.peer_ips or ()
    ]
