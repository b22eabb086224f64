"""The nftables table of network policies, and its changes.

The maps `leaving` and `arriving` have a chain for the address of each pod with a policy. A chain is
named for its content, so pods with the same policies share one, and a chain never changes. The
addresses of other pods are in sets: a changed pod is one element.

Connections that exist continue. Those of the machine itself do not pass here.

Every rule of a policy only accepts. So one that nft rejects is left out: its connections are
dropped, and all other rules work.
"""

from __future__ import annotations

from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.errors import Invalid, Unavailable
from decube.model.label_selector import read_selector
from decube.parts.orchestrator.agent.network.setup import BRIDGE
from decube.parts.orchestrator.policies.rules import AllowRule, allow_rules
from decube.parts.orchestrator.service_proxy.nft import commit, find_rejected, has_rules

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

    from decube.model.selector import Selector
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.policies.protocol import PodGroup, PodGroupUpdate

TABLE: Final = "ip decube_policies"
_TABLE_6: Final = "ip6 decube_policies"
_REMOVAL: Final = f"table {TABLE}\ndelete table {TABLE}\n"
_REMOVAL_6: Final = f"table {_TABLE_6}\ndelete table {_TABLE_6}\n"
"""Both also work without the table."""
_IPV6: Final = Path("/proc/sys/net/ipv6")
_COMMON: Final = """\
    ct state established,related accept
    ip saddr . ip daddr @themselves accept"""
_EMPTY_TABLE: Final = f"""{_REMOVAL}table {TABLE} {{
  map leaving {{ type ipv4_addr : verdict; }}
  map arriving {{ type ipv4_addr : verdict; }}
  set themselves {{ type ipv4_addr . ipv4_addr; }}
  chain from_pods {{
    type filter hook forward priority filter;
{_COMMON}
    ip saddr vmap @leaving
  }}
  chain to_pods {{
    type filter hook forward priority filter + 1;
{_COMMON}
    ip daddr vmap @arriving
  }}
}}
"""
_NO_IPV6: Final = f"""{_REMOVAL_6}table {_TABLE_6} {{
  chain between_pods {{
    type filter hook forward priority filter;
    iifname {BRIDGE} oifname {BRIDGE} drop
  }}
}}
"""
"""Pods have IPv6 addresses only for their own link, which policies do not know."""


class Chain(NamedTuple):
    """The only connections that a pod may have in one direction."""

    name: str
    expressions: tuple[str, ...]
    groups: frozenset[PodGroup]


def chain_of(allowed: Iterable[AllowRule]) -> Chain:
    """Return the chain that accepts these connections and drops all others."""
    found = list(allowed)
    expressions = tuple(sorted({one.expression for one in found}))
    name = "only_" + sha256("\n".join(expressions).encode()).hexdigest()[:20]
    return Chain(name, expressions, frozenset(group for one in found for group in one.groups))


PodChains = dict[str, dict[str, Chain]]
"""For each map, the chains of pods by their addresses."""


class PolicyTable:
    """Knows what was committed, so that only differences are sent."""

    def __init__(self) -> None:
        self.is_known = False
        """Whether the table has what was committed. If not, the next `apply` replaces it."""
        self._groups: dict[str, set[str]] = {}
        """The elements of each group, as the server has them."""
        self._flipped: dict[str, set[str]] = {}
        """The elements that have come or gone since the last commit."""
        self._applied: PodChains | None = None
        self._sets: dict[str, PodGroup] = {}
        self._chains: dict[str, Chain] = {}
        self._elements: dict[str, dict[str, str]] = {}
        self.rejected: dict[str, str] = {}
        """The expressions that are left out, with the reasons."""
        self.ipv6_error = ""
        """Why pods can bypass their policies with link-local IPv6 addresses."""

    def note(self, changes: PodGroupUpdate) -> None:
        """Take over changed groups."""
        gone = self._groups.keys() - changes.added.keys() if changes.is_first else changes.gone
        for group in list(gone):
            self._flip(group, self._groups.pop(group, set()))
        for group, elements in changes.added.items():
            known = self._groups.setdefault(group, set())
            removed = known.intersection(changes.removed.get(group, ()))
            if changes.is_first:
                removed = known.difference(elements)
            added = set(elements) - known
            known -= removed
            known |= added
            self._flip(group, removed | added)

    def _flip(self, group: str, elements: set[str]) -> None:
        self._flipped[group] = self._flipped.get(group, set()) ^ elements

    async def apply(self, wanted: PodChains) -> None:
        """Commit all changes in one transaction. Raises `Unavailable`."""
        if self.is_known and wanted is self._applied and not self._flipped:
            return
        try:
            await self._commit(wanted)
        except Unavailable:
            await self._diagnose(wanted)
            await self._commit(wanted)
        self._applied = wanted

    async def verify(self) -> None:
        """Reset `is_known` if the rules are gone, or more would load. Raises `Unavailable`."""
        if not await has_rules(TABLE, "to_pods"):
            self.is_known = False
        elif self.rejected and self._applied is not None:
            await self._diagnose(self._applied)
        if self.ipv6_error and self._chains:
            await self._block_ipv6()

    async def _commit(self, wanted: PodChains) -> None:
        start = ""
        if not self.is_known:
            await self._block_ipv6()
            start = _EMPTY_TABLE
            self._sets, self._chains, self._elements = {}, {}, {}
        if text := start + "".join(self._changes(wanted)):
            self.is_known = False
            await commit([text])
            self.is_known = True

    async def _block_ipv6(self) -> None:
        """Load its table alone, because a kernel can lack the whole family."""
        try:
            await commit([_NO_IPV6])
        except Unavailable as error:
            self.ipv6_error = error.message if _IPV6.exists() else ""
        else:
            self.ipv6_error = ""

    async def _diagnose(self, wanted: PodChains) -> None:
        """Find the rejected expressions. Raises `Unavailable` if even the empty table is."""
        await commit([_EMPTY_TABLE], is_dry_run=True)
        chains = [chain for of_pods in wanted.values() for chain in of_pods.values()]
        groups = {group for chain in chains for group in chain.groups}

        def transaction_of(expressions: Sequence[str]) -> str:
            rules = "".join(_rules("trial", expressions))
            sets = (_new_set(group) for group in groups if group.id in rules)
            return "".join((_EMPTY_TABLE, *sets, rules))

        expressions = sorted({text for chain in chains for text in chain.expressions})
        rejected = await find_rejected(expressions, transaction_of)
        if rejected.keys() != self.rejected.keys():
            self.is_known = False
        self.rejected = rejected

    def _accepted(self, chain: Chain) -> list[str]:
        return [text for text in chain.expressions if text not in self.rejected]

    def _changes(self, wanted: PodChains) -> Iterator[str]:
        chains = {chain.name: chain for one in wanted.values() for chain in one.values()}
        sets = {group.id: group for chain in chains.values() for group in chain.groups}
        if self.rejected:  # The set of a rejected expression can be the cause.
            used = " ".join(text for chain in chains.values() for text in self._accepted(chain))
            sets = {name: group for name, group in sets.items() if name in used}
        flipped, self._flipped = self._flipped, {}
        for name, group in sets.items():
            present = self._groups.get(name, set())
            if name not in self._sets:
                yield _new_set(group)
                yield from _elements("add", name, present)
            elif changed := flipped.get(name):
                yield from _elements("delete", name, changed - present)
                yield from _elements("add", name, changed & present)
        for name, chain in chains.items():
            if name not in self._chains:
                yield from _rules(name, self._accepted(chain))
        yield from self._place(wanted)
        for name in self._chains.keys() - chains.keys():
            yield f"flush chain {TABLE} {name}\ndelete chain {TABLE} {name}\n"
        for name in self._sets.keys() - sets.keys():
            yield f"delete set {TABLE} {name}\n"
        self._chains, self._sets = chains, sets

    def _place(self, wanted: PodChains) -> Iterator[str]:
        """Lead the connections of pods to their chains."""
        new = {
            name: {address: f"{address} : goto {chain.name}" for address, chain in one.items()}
            for name, one in wanted.items()
        }
        addresses = {address for one in wanted.values() for address in one}
        new["themselves"] = {one: f"{one} . {one}" for one in addresses}
        for name, elements in new.items():
            old = self._elements.get(name, {})
            yield from _elements("delete", name, _without_verdicts(old, elements))
            yield from _elements("add", name, set(elements.values()) - set(old.values()))
        self._elements = new


async def remove_tables() -> None:
    """Remove the rules of policies from this machine. Raises `Unavailable`."""
    await commit([_REMOVAL])
    with suppress(Unavailable):  # A kernel without this family has no such table.
        await commit([_REMOVAL_6])


def _new_set(group: PodGroup) -> str:
    kind = "ipv4_addr . inet_proto . inet_service" if group.port else "ipv4_addr"
    return f"add set {TABLE} {group.id} {{ type {kind}; }}\n"


def _rules(chain: str, expressions: Iterable[str]) -> Iterator[str]:
    """Yield the commands for a chain that accepts only these connections."""
    yield f"add chain {TABLE} {chain}\n"
    for expression in expressions:
        yield f"add rule {TABLE} {chain} {expression} accept\n"
    yield f"add rule {TABLE} {chain} drop\n"


def _without_verdicts(old: Mapping[str, str], new: Mapping[str, str]) -> list[str]:
    """Return the keys of elements that are gone or have changed."""
    return [text.partition(" : ")[0] for key, text in old.items() if new.get(key) != text]


def _elements(action: str, name: str, elements: Iterable[str]) -> Iterator[str]:
    if listed := ", ".join(sorted(elements)):
        yield f"{action} element {TABLE} {name} {{ {listed} }}\n"


# MERGED Which connections the pods of a node may have, as a function of their policies.

_MAPS: Final = {"Egress": "leaving", "Ingress": "arriving"}


class LocalPod(NamedTuple):
    """What matters of a pod of this node."""

    namespace: str
    labels: Mapping[str, str]
    address: str


class ParsedPolicy(NamedTuple):
    """A NetworkPolicy. A direction that is missing in `allowed` is not restricted."""

    namespace: str
    selector: Selector
    allowed: dict[str, tuple[AllowRule, ...]]
    error: str = ""
    """Why its rules cannot be read. It then allows nothing."""


def parse_policy(item: Object) -> ParsedPolicy | None:
    """Return what a policy says, None if its selector is not valid."""
    spec = item.get("spec", {})
    try:
        selector = read_selector(spec.get("podSelector") or {})
    except Invalid:
        return None
    types = spec.get("policyTypes") or ["Ingress", *(["Egress"] if spec.get("egress") else [])]
    namespace, directions = item["metadata"]["namespace"], _MAPS.keys() & types
    try:
        allowed = {direction: tuple(allow_rules(item, direction)) for direction in directions}
    except (LookupError, TypeError, AttributeError, ValueError) as error:
        return ParsedPolicy(
            namespace, selector, dict.fromkeys(directions, ()), f"malformed: {error!r}"
        )
    return ParsedPolicy(namespace, selector, allowed)


def plan_chains(pods: Iterable[LocalPod], policies: Collection[ParsedPolicy]) -> PodChains:
    """Return the chains of all pods that a policy selects. What one of them allows is allowed."""
    wanted: PodChains = {name: {} for name in _MAPS.values()}
    for pod in pods:
        own = [
            policy.allowed
            for policy in policies
            if policy.namespace == pod.namespace and policy.selector.matches(pod.labels)
        ]
        for direction, name in _MAPS.items():
            if found := [one[direction] for one in own if direction in one]:
                allowed = (one for several in found for one in several)
                wanted[name][pod.address] = chain_of(allowed)
    return wanted
