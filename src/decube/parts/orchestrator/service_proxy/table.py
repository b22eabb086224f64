"""The nftables table of the services, and changes to it as text for `nft -f -`.

A change costs the same with any number of services, because all that belongs to one service are
elements of maps. `services` has a verdict for each address: a chain that chooses a slot, by chance
or by the client's address. `endpoints` has the endpoint in each slot. There is one chain for each
number of slots in use.

The mark 0x4000 has Kubernetes' meaning, but is removed before the packet leaves: it separates these
connections from those of other programs.

The text must load with every nft since 1.0.2. That version rejects `numgen` and `jhash` inside a
key, so the slot passes through the priority of a connection's first packet, which is then reset.
"""

from __future__ import annotations

from enum import StrEnum
from ipaddress import IPv4Network, collapse_addresses
from itertools import zip_longest
from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.service_proxy.frontends import Frontend

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    Slot = tuple[str, int, str]
    """An address, the number of one of its slots, and the endpoint in it."""

TABLE: Final = "ip decube_services"
DELETE_TABLE: Final = f"table {TABLE}\ndelete table {TABLE}\n"
"""It also works without the table."""
_KEY: Final = "ip daddr . ip protocol . th dport"
"""For `meta l4proto` in the key of an interval set, nft 1.0.6 emits what Linux 7 rejects."""
_OTHERS: Final = 65536
"""The first slot for connections from elsewhere, where these have their own endpoints."""
_ADDRESS_TYPE: Final = "ipv4_addr . inet_proto . inet_service"
_CORE: Final = f"""{DELETE_TABLE}table {TABLE} {{
  map services {{ type {_ADDRESS_TYPE} : verdict; }}
  map services_for_others {{ type {_ADDRESS_TYPE} : verdict; }}
  map endpoints {{ type {_ADDRESS_TYPE} . classid : ipv4_addr . inet_service; }}
  set pod_ranges {{ type ipv4_addr; flags interval; }}
  set local_endpoints {{ type ipv4_addr . ipv4_addr; }}
  chain refuse {{ drop; }}
  chain arriving {{
    type nat hook prerouting priority dstnat;
    {_KEY} vmap @services
  }}
  chain own {{
    type nat hook output priority -100;
    {_KEY} vmap @services
  }}
  chain leaving {{
    type nat hook postrouting priority srcnat;
    meta mark & 0x4000 == 0 return
    meta mark set meta mark ^ 0x4000 meta priority set none
    ip saddr . ip daddr @local_endpoints masquerade fully-random
    ip saddr @pod_ranges return
    ip daddr . ip daddr @local_endpoints return
    masquerade fully-random
  }}
}}
"""
_USUAL_SLOTS: Final = 64


class Feature(StrEnum):
    """What only some Services need, and a kernel or nft can lack. The table works without each."""

    AFFINITY = "session affinity"
    LOCAL_TRAFFIC = "externalTrafficPolicy Local"
    SOURCE_RANGES = "loadBalancerSourceRanges"
    REJECTION = "rejecting connections without endpoints"


def _chain(name: str) -> str:
    """Return the chain that chooses one of a number of slots."""
    *others, kind, slots = name.split("_")
    choice = "jhash ip saddr" if kind == "same" else "numgen random"
    offset = f" offset {_OTHERS}" if others else ""
    return (
        f"add chain {TABLE} {name}\n"
        f"add rule {TABLE} {name} meta mark set meta mark | 0x4000"
        f" meta priority set {choice} mod {slots}{offset}"
        f" dnat ip to {_KEY} . meta priority map @endpoints\n"
    )


_RANDOM: Final = tuple(
    f"{others}any_{slots}" for others in ("", "others_") for slots in range(1, _USUAL_SLOTS + 1)
)
_STICKY: Final = ("same_64", "same_1024", "others_same_64", "others_same_1024")
# Each inserted rule comes before the earlier ones.
_FEATURES: Final = {
    Feature.AFFINITY: "".join(map(_chain, _STICKY)),
    Feature.LOCAL_TRAFFIC: (
        f"insert rule {TABLE} arriving ip saddr != @pod_ranges fib saddr type != local"
        f" {_KEY} vmap @services_for_others\n"
    ),
    Feature.SOURCE_RANGES: (
        f"add set {TABLE} restricted {{ type {_ADDRESS_TYPE}; }}\n"
        f"add set {TABLE} sources {{ type {_ADDRESS_TYPE} . ipv4_addr; flags interval; }}\n"
        f"insert rule {TABLE} arriving {_KEY} @restricted {_KEY} . ip saddr != @sources drop\n"
    ),
    Feature.REJECTION: f"insert rule {TABLE} refuse reject\n",
}


def empty_table(missing: Collection[Feature] = ()) -> str:
    """Return the commands that replace the table by one without Services."""
    features = (text for feature, text in _FEATURES.items() if feature not in missing)
    return "".join((_CORE, *map(_chain, _RANDOM), *features))


INITIAL_CHAINS: Final = frozenset({"refuse", "drop", *_RANDOM, *_STICKY})
"""Verdicts that need no new chain."""
INITIAL_TABLE: Final = empty_table()


def features_of(frontend: Frontend) -> set[Feature]:
    """Return the features that an address needs."""
    needs = {
        Feature.AFFINITY: frontend.is_sticky,
        Feature.LOCAL_TRAFFIC: frontend.endpoints_for_others is not None,
        Feature.SOURCE_RANGES: frontend.sources,
        Feature.REJECTION: not frontend.endpoints and not frontend.is_elsewhere,
    }
    return {feature for feature, is_needed in needs.items() if is_needed}


def without_features(frontend: Frontend, missing: Collection[Feature]) -> Frontend:
    """Return where an address leads without some features. It never admits more clients."""
    if frontend.sources and Feature.SOURCE_RANGES in missing:
        return Frontend((), is_elsewhere=True)
    if Feature.AFFINITY in missing:
        frontend = frontend._replace(is_sticky=False)
    if Feature.LOCAL_TRAFFIC in missing:
        frontend = frontend._replace(endpoints_for_others=None)
    return frontend


class TableDelta:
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
