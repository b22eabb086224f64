"""The nftables table of the services, and changes to it as text for `nft -f -`.

A change costs the same with any number of services, because all that belongs to one service are
elements of maps. `services` has a verdict for each address: a chain that chooses a slot, by chance
or by the client's address. `endpoints` has the endpoint in each slot. There is one chain for each
number of slots in use.

The mark 0x4000 has Kubernetes' meaning, but is removed before the packet leaves: it separates these
connections from those of other programs.
"""

from __future__ import annotations

from ipaddress import IPv4Network, collapse_addresses
from itertools import zip_longest
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.orchestrator.service_proxy.frontends import Frontend

    Slot = tuple[str, int, str]
    """An address, the number of one of its slots, and the endpoint in it."""

TABLE: Final = "ip decube_services"
REMOVAL: Final = f"table {TABLE}\ndelete table {TABLE}\n"
"""It also works without the table."""
_KEY: Final = "ip daddr . ip protocol . th dport"
"""For `meta l4proto` in the key of an interval set, nft 1.0.6 emits what Linux 7 rejects."""
_OTHERS: Final = 65536
"""The first slot for connections from elsewhere, where these have their own endpoints."""
_EMPTY_TABLE: Final = f"""{REMOVAL}table {TABLE} {{
  map services {{ type ipv4_addr . inet_proto . inet_service : verdict; }}
  map services_for_others {{ type ipv4_addr . inet_proto . inet_service : verdict; }}
  map endpoints {{ typeof {_KEY} . numgen random mod 2 : ip daddr . th dport; }}
  set restricted {{ type ipv4_addr . inet_proto . inet_service; }}
  set sources {{ type ipv4_addr . inet_proto . inet_service . ipv4_addr; flags interval; }}
  set pod_ranges {{ type ipv4_addr; flags interval; }}
  set local_endpoints {{ type ipv4_addr . ipv4_addr; }}
  chain refuse {{ reject; }}
  chain arriving {{
    type nat hook prerouting priority dstnat;
    {_KEY} @restricted {_KEY} . ip saddr != @sources drop
    ip saddr != @pod_ranges fib saddr type != local {_KEY} vmap @services_for_others
    {_KEY} vmap @services
  }}
  chain own {{
    type nat hook output priority -100;
    {_KEY} vmap @services
  }}
  chain leaving {{
    type nat hook postrouting priority srcnat;
    meta mark & 0x4000 == 0 return
    meta mark set meta mark ^ 0x4000
    ip saddr . ip daddr @local_endpoints masquerade fully-random
    ip saddr @pod_ranges return
    ip daddr . ip daddr @local_endpoints return
    masquerade fully-random
  }}
}}
"""
_USUAL_SLOTS: Final = 64


def _chain(name: str) -> str:
    """Return the chain that chooses one of a number of slots."""
    *others, kind, slots = name.split("_")
    choice = "jhash ip saddr" if kind == "same" else "numgen random"
    offset = f" offset {_OTHERS}" if others else ""
    return (
        f"add chain {TABLE} {name}\n"
        f"add rule {TABLE} {name} meta mark set meta mark | 0x4000\n"
        f"add rule {TABLE} {name} dnat ip to {_KEY} . {choice} mod {slots}{offset} map @endpoints\n"
    )


_USUAL: Final = tuple(
    f"{others}{kind}"
    for others in ("", "others_")
    for kind in (*(f"any_{slots}" for slots in range(1, _USUAL_SLOTS + 1)), "same_64", "same_1024")
)
FIRST_CHAINS: Final = frozenset({"refuse", "drop", *_USUAL})
"""Verdicts that need no new chain."""
FIRST_TABLE: Final = _EMPTY_TABLE + "".join(map(_chain, _USUAL))
"""A table without Services. nft 1.0.6 can only add chains to it in the same transaction."""


class Changes:
    """Commands of a transaction. Elements are removed before others are added."""

    def __init__(self, chains: set[str]) -> None:
        self._chains = chains
        """All chains that exist. New ones are added to it."""
        self._new_chains: list[str] = []
        self.removed: dict[str, list[str]] = {}
        """The keys that go, by set."""
        self.added: dict[str, list[str]] = {}
        """The new elements, by set."""
        self.removed_slots: list[Slot] = []
        self.added_slots: list[Slot] = []
        """Elements of `endpoints`, most of all. They become text only for `nft`."""

    def move(self, address: str, old: Frontend | None, new: Frontend | None) -> None:
        """Let an address lead elsewhere."""
        self._replace("services", address, _verdict(old), _verdict(new))
        self._fill(address, 0, old.endpoints if old else (), new.endpoints if new else ())
        old_others = old.endpoints_for_others if old else None
        new_others = new.endpoints_for_others if new else None
        if old_others is not None or new_others is not None:
            before, after = _verdict_for_others(old), _verdict_for_others(new)
            self._replace("services_for_others", address, before, after)
            self._fill(address, _OTHERS, old_others or (), new_others or ())
        if (old and old.sources) or (new and new.sources):
            self._restrict(address, old.sources if old else (), new.sources if new else ())

    def change_set(self, name: str, old: Iterable[str], new: Iterable[str]) -> None:
        """Replace the elements of a set."""
        before, after = set(old), set(new)
        if before - after:
            self.removed.setdefault(name, []).extend(sorted(before - after))
        if after - before:
            self.added.setdefault(name, []).extend(sorted(after - before))

    @property
    def needs_chains(self) -> bool:
        """Whether there are new chains."""
        return bool(self._new_chains)

    def text(self) -> str:
        """Return the commands; empty: nothing changes."""
        lines = self._new_chains
        removed = [f"{address} . {slot}" for address, slot, _ in self.removed_slots]
        added = [f"{address} . {slot} : {after}" for address, slot, after in self.added_slots]
        for action, sets in (
            ("delete", {**self.removed, "endpoints": removed}),
            ("add", {**self.added, "endpoints": added}),
        ):
            lines += (
                f"{action} element {TABLE} {name} {{ {', '.join(elements)} }}\n"
                for name, elements in sets.items()
                if elements
            )
        return "".join(lines)

    def _restrict(self, address: str, old: tuple[str, ...], new: tuple[str, ...]) -> None:
        """Let only some networks connect from outside."""
        self.change_set("restricted", [address] * bool(old), [address] * bool(new))
        self.change_set("sources", _sources(address, old), _sources(address, new))

    def _replace(self, name: str, address: str, old: str, new: str) -> None:
        if old == new:
            return
        if old:
            self.removed.setdefault(name, []).append(address)
        if new:
            chain = new.removeprefix("goto ")
            if chain not in self._chains:
                self._chains.add(chain)
                self._new_chains.append(_chain(chain))
            self.added.setdefault(name, []).append(f"{address} : {new}")

    def _fill(self, address: str, first: int, old: tuple[str, ...], new: tuple[str, ...]) -> None:
        """Put endpoints into slots."""
        if old == new:
            return
        if not old:
            self.added_slots += [(address, slot, one) for slot, one in enumerate(new, first)]
            return
        for slot, (before, after) in enumerate(zip_longest(old, new), first):
            if before != after:
                if before:
                    self.removed_slots.append((address, slot, before))
                if after:
                    self.added_slots.append((address, slot, after))


def _verdict(frontend: Frontend | None) -> str:
    if frontend is None:
        return ""
    if frontend.endpoints:
        return f"goto {'same' if frontend.is_sticky else 'any'}_{len(frontend.endpoints)}"
    return "drop" if frontend.is_elsewhere else "goto refuse"


def _verdict_for_others(frontend: Frontend | None) -> str:
    if frontend is None or frontend.endpoints_for_others is None:
        return ""
    verdict = _verdict(frontend._replace(endpoints=frontend.endpoints_for_others))
    return verdict.replace("goto ", "goto others_") if frontend.endpoints_for_others else verdict


def _sources(address: str, ranges: Iterable[str]) -> list[str]:
    """Return elements that do not overlap."""
    networks = collapse_addresses(IPv4Network(one, strict=False) for one in ranges)
    return [f"{address} . {network}" for network in networks]
