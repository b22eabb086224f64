"""Keeps the host's firewalls open for pod traffic, and reports those that it cannot open.

A firewall drops the agent's rules when it reloads, so the kernel is polled for changes. Tools such
as `iptables` run only after a change, and only those that are installed with the firewall.
"""

from __future__ import annotations

import asyncio
import math
from typing import TYPE_CHECKING, Final

from decube.agent.network.firewall import firewalld, iptables, nftables
from decube.agent.network.firewall.kernel import HostFirewallReader
from decube.agent.node_state.problems import NETWORK_DEGRADED, NodeProblemType
from decube.kit.errors import Unavailable, system_reason
from decube.kit.process.subprocesses import run_program
from decube.kit.tasks import wait_at_most
from decube.kube.nftables_syntax import NFTABLES_SYNTAX

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.agent.network.firewall.kernel import HostFirewallSnapshot
    from decube.agent.network.firewall.traffic import AllowedPodTraffic, DefaultDropChain
    from decube.agent.node_state.problems import NodeProblemTracker
    from decube.kit.clock import Clock

_POLL_PERIOD_S: Final = 2.0
_RETRY_S_MAX: Final = 60.0
_SYNC_S_MAX: Final = 120.0
_READ_FAILURES_MAX: Final = 3
"""A single read also fails when a table is replaced meanwhile."""
_UNREADABLE: Final = NodeProblemType(NETWORK_DEGRADED, "FirewallUnreadable")
_RULES_FAILED: Final = NodeProblemType(NETWORK_DEGRADED, "FirewallRulesFailed")
_BLOCKED: Final = NodeProblemType(NETWORK_DEGRADED, "FirewallBlocksPods")
_SERVER_PORTS_REMEDY: Final = (
    "on a server, also open TCP 6443 and 8080 to all machines, and TCP 2379, 2380 and TCP and UDP "
    "7980 to the other servers"
)
"""The default ports, which the agent never opens."""


class FirewallController:
    """Keeps rules in the host's firewalls that allow pod and tunnel traffic."""

    def __init__(
        self, traffic: AllowedPodTraffic, problems: NodeProblemTracker, clock: Clock
    ) -> None:
        self._traffic = traffic
        self._problems = problems
        self._clock = clock
        self._has_new_traffic = asyncio.Event()
        self._reader = HostFirewallReader()
        self._read_failures = 0

    def set_allowed_traffic(self, traffic: AllowedPodTraffic) -> None:
        """Set the pod and tunnel traffic that the firewalls must allow, and request a sync."""
        self._traffic = traffic
        self._has_new_traffic.set()

    async def run(self) -> None:
        """Keep the rules that allow pod traffic until cancelled, and leave them in place."""
        snapshot, checked = None, None
        retry_s, retry_at_s = _POLL_PERIOD_S, math.inf
        while True:
            self._has_new_traffic.clear()
            snapshot = await self.read_firewall_state() or snapshot
            is_due = (snapshot, self._traffic) != checked or self._clock.monotonic_s() > retry_at_s
            if snapshot is not None and is_due:
                checked = (snapshot, self._traffic)
                try:
                    if await self._sync(*checked):
                        checked = None  # A reload could bring back exactly the state before.
                except Unavailable as error:
                    message = f"cannot open the firewall for pods: {error.message}"
                    self._problems.report(_RULES_FAILED, message)
                    retry_at_s = self._clock.monotonic_s() + retry_s
                    retry_s = min(2 * retry_s, _RETRY_S_MAX)
                else:
                    self._problems.clear(_RULES_FAILED)
                    retry_s, retry_at_s = _POLL_PERIOD_S, math.inf
            await wait_at_most(self._has_new_traffic.wait(), _POLL_PERIOD_S)

    async def read_firewall_state(self) -> HostFirewallSnapshot | None:
        """Return the host's firewall state, or None on failure. Report repeated failures."""
        try:
            snapshot = await self._reader.read()
        except OSError as error:
            self._read_failures += 1
            if self._read_failures >= _READ_FAILURES_MAX:
                message = f"cannot read the firewall to open it for pods: {system_reason(error)}"
                self._problems.report(_UNREADABLE, message)
            return None
        self._read_failures = 0
        self._problems.clear(_UNREADABLE)
        return snapshot

    async def _sync(self, snapshot: HostFirewallSnapshot, traffic: AllowedPodTraffic) -> bool:
        """Allow pod traffic in the firewalls; return whether one changed. Raises `Unavailable`."""
        try:
            async with asyncio.timeout(_SYNC_S_MAX):
                has_changed = await sync_pod_traffic_firewall_rules(snapshot, traffic)
                closed = await find_chains_blocking_pods(snapshot, traffic)
        except TimeoutError as error:
            raise Unavailable("its program does not respond") from error
        if unmanaged := [chain for chain in closed if not chain.is_managed]:
            self._problems.report(_BLOCKED, format_firewall_fix_hint(unmanaged))
        else:
            self._problems.clear(_BLOCKED)
        return has_changed


async def read_host_firewall_state() -> HostFirewallSnapshot:
    """Return the firewall state of this thread's network namespace. Raises `Unavailable`."""
    try:
        return await HostFirewallReader().read()
    except OSError as error:
        raise Unavailable(f"cannot read the firewall: {system_reason(error)}") from error


async def sync_pod_traffic_firewall_rules(
    snapshot: HostFirewallSnapshot, traffic: AllowedPodTraffic | None
) -> bool:
    """Allow pod traffic in iptables and firewalld, and return whether any rule changed.

    Removes the agent's rules instead if `traffic` is None. Raises `Unavailable`.
    """
    has_changed = False
    for program, family in iptables.find_iptables_programs(snapshot):
        table = await iptables.read_filter_table(program, family)
        has_changed |= await iptables.sync_pod_traffic_accept_chains(table, traffic)
    if firewalld.is_firewalld_running(snapshot):
        has_changed |= await firewalld.sync_pod_traffic_zone_rules(traffic)
    return has_changed


async def remove_firewall_rules() -> None:
    """Remove the agent's rules from all firewalls. Raises `Unavailable`."""
    await sync_pod_traffic_firewall_rules(await read_host_firewall_state(), None)


async def find_chains_blocking_pods(
    snapshot: HostFirewallSnapshot, traffic: AllowedPodTraffic
) -> list[DefaultDropChain]:
    """Return the firewall chains that drop pod traffic by default. Raises `Unavailable`."""
    closed = (
        firewalld.list_default_drop_chains(traffic)
        if firewalld.is_firewalld_running(snapshot)
        else []
    )
    of_iptables: set[tuple[str, str, str]] = set()
    for program, family in iptables.find_iptables_programs(snapshot):
        table = await iptables.read_filter_table(program, family)
        closed += iptables.list_default_drop_chains(table, traffic)
        of_iptables |= {(NFTABLES_SYNTAX[family].ip, "filter", name) for name in table.policies}
    listings: dict[tuple[str, str], str] = {}
    for chain in snapshot.chains:
        key = (chain.family, chain.table)
        if chain.table == firewalld.FIREWALLD_TABLE or (*key, chain.name) in of_iptables:
            continue
        if key not in listings:
            listings[key] = await run_program("nft", "--stateless", "list", "table", *key)
        closed += filter(
            None, [nftables.describe_chain_if_blocking_pods(chain, listings[key], traffic)]
        )
    return closed


def format_firewall_fix_hint(chains: Iterable[DefaultDropChain]) -> str:
    """Return a message that names the firewalls that drop pod traffic, and the commands to run."""
    chains = list(chains)
    remedies = dict.fromkeys(
        f"{chain.firewall} drops pod traffic: run `{chain.command}`"
        + ("" if chain.is_managed else ", and add these rules to its file")
        for chain in chains
    )
    if any(chain.hook == "input" for chain in chains):
        remedies[_SERVER_PORTS_REMEDY] = None
    return "; ".join(remedies)
