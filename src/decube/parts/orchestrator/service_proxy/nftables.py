"""Keeps the kernel's rules equal to what is wanted.

A table that exists is replaced in one transaction of `nft`, also after an agent has started. The
elements of a table that this process knows are changed directly, which takes a tenth of the time.

If a transaction fails, the features and addresses that cause it are left out and reported in
`failures`, so that all other Services work.
"""

from __future__ import annotations

import asyncio
from itertools import chain, islice
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unavailable
from decube.parts.orchestrator.service_proxy.netlink import can_encode, encode_batch, send_batch
from decube.parts.orchestrator.service_proxy.nft import (
    commit,
    find_missing_features,
    find_rejected,
    forget_connections,
    has_rules,
    has_table,
)
from decube.parts.orchestrator.service_proxy.table import (
    INITIAL_CHAINS,
    TABLE,
    TableDelta,
    empty_table,
    features_of,
    without_features,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from decube.parts.orchestrator.service_proxy.desired_state import DesiredState
    from decube.parts.orchestrator.service_proxy.frontends import Frontend
    from decube.parts.orchestrator.service_proxy.table import Feature

_UDP: Final = " . 17 . "
_AT_ONCE: Final = 5


class NftablesProxier:
    """Knows what was committed, so that only differences are sent."""

    def __init__(self) -> None:
        self.is_known = False
        """Whether the table has what was committed. If not, the next `apply` replaces it."""
        self._frontends: dict[str, Frontend] = {}
        self._chains: set[str] = set()
        self._sets: dict[str, frozenset[str]] = {}
        self._moved: set[str] = set()
        """UDP addresses whose clients can still use an old endpoint."""
        self._conntrack_error = ""
        self._missing: dict[Feature, str] = {}
        self._rejected: dict[str, str] = {}

    async def apply(self, wanted: DesiredState) -> None:
        """Commit all changes in one transaction. Raises `Unavailable`."""
        try:
            await self._commit(wanted)
        except Unavailable:
            while wanted.is_outdated:
                wanted.update()
            await self._diagnose(wanted, wanted.frontends)
            await self._commit(wanted)
        if self._moved:
            await self._forget_moved()

    async def verify(self, wanted: DesiredState) -> None:
        """Reset `is_known` if the rules are gone, or more would load. Raises `Unavailable`."""
        if not (await has_rules(TABLE, "arriving") and await has_rules(TABLE, "own")):
            self.is_known = False
        elif self.failures(wanted):
            await self._diagnose(wanted, self._rejected)

    def failures(self, wanted: DesiredState) -> dict[str, str]:
        """Return the addresses that do not work as wanted, with the reasons."""
        found = dict.fromkeys(
            self._moved, f"UDP clients keep old endpoints: {self._conntrack_error}"
        )
        for address, frontend in wanted.frontends.items() if self._missing else ():
            for feature in sorted(features_of(frontend) & self._missing.keys()):
                found[address] = f"{feature} is not available: {self._missing[feature]}"
        found |= self._rejected
        return {address: text for address, text in found.items() if address in wanted.frontends}

    async def _diagnose(self, wanted: DesiredState, addresses: Iterable[str]) -> None:
        """Find the missing features, and those of these addresses that are rejected."""
        missing = await find_missing_features()
        frontends = {
            address: without_features(wanted.frontends[address], missing)
            for address in addresses
            if address in wanted.frontends
        }

        def transaction_of(group: Sequence[str]) -> str:
            changes = TableDelta(set(INITIAL_CHAINS))
            for address in group:
                changes.move(address, None, frontends[address])
            return empty_table(missing) + changes.text()

        rejected = await find_rejected(list(frontends), transaction_of)
        if (missing.keys(), rejected.keys()) != (self._missing.keys(), self._rejected.keys()):
            self.is_known = False
        self._missing, self._rejected = missing, rejected

    async def _forget_moved(self) -> None:
        """End the UDP connections to removed endpoints. The next `apply` repeats what fails."""
        moved = {address: _endpoints(self._frontends.get(address)) for address in self._moved}
        try:
            await forget_connections(moved)
        except Unavailable as error:
            self._conntrack_error = error.message
            self._moved &= self._frontends.keys()
        else:
            self._moved.clear()

    async def _commit(self, wanted: DesiredState) -> None:
        """Try it once. Raises `Unavailable`; then the table is not known."""
        is_new, self.is_known = not self.is_known, False
        steps = self._steps(wanted, is_new=is_new)
        if not is_new:
            await _change([*steps])
        elif await has_table():
            # Connections find the old rules until all new ones are there.
            texts = (text for step in steps if (text := step.text()))
            await commit(chain((empty_table(self._missing),), texts))
        else:
            # Only `nft` can add the ranges of pods, which are the first step.
            first = commit((empty_table(self._missing), next(steps).text()))
            await _fill(steps, asyncio.ensure_future(first))
        self.is_known = True

    def close(self) -> None:
        """Leave all rules: connections need no process."""

    def _steps(self, wanted: DesiredState, *, is_new: bool) -> Iterator[TableDelta]:
        """Compute the changes, some Services at a time."""
        if is_new:
            known = {*self._frontends, *wanted.frontends}
            self._moved.update(address for address in known if _UDP in address)
            self._frontends, self._sets, self._chains = {}, {}, set(INITIAL_CHAINS)
        yield self._set("pod_ranges", frozenset(wanted.node.pod_ranges))
        if is_new:
            yield self._move(wanted.frontends, wanted)
        while wanted.is_outdated:
            yield self._move(wanted.update(), wanted)
        yield self._set("local_endpoints", frozenset(f"{one} . {one}" for one in +wanted.local))

    def _set(self, name: str, elements: frozenset[str]) -> TableDelta:
        """Give a set new elements."""
        changes = TableDelta(self._chains)
        changes.change_set(name, self._sets.get(name, ()), elements)
        self._sets[name] = elements
        return changes

    def _move(self, addresses: Iterable[str], wanted: DesiredState) -> TableDelta:
        """Let addresses lead where they are wanted to."""
        changes = TableDelta(self._chains)
        for address in addresses:
            old, new = self._frontends.get(address), wanted.frontends.get(address)
            if address in self._rejected:
                new = None
            elif self._missing and new is not None:
                new = without_features(new, self._missing)
            changes.move(address, old, new)
            # Clients of a new address can have sent packets before it led anywhere.
            if _UDP in address and (old is None or _endpoints(old) - _endpoints(new)):
                self._moved.add(address)
            if new is None:
                self._frontends.pop(address, None)
            else:
                self._frontends[address] = new
        return changes


async def _fill(parts: Iterator[TableDelta], running: asyncio.Future[None]) -> None:
    """Apply changes in a few transactions, after one that is running. Raises `Unavailable`.

    While the kernel applies one, the next one is computed.
    """
    try:
        await asyncio.sleep(0)  # It starts now.
        # For each transaction, the kernel looks at all verdicts.
        while some := [*islice(parts, _AT_ONCE)]:
            await running
            running = asyncio.ensure_future(_change(some))
            await asyncio.sleep(0)
    finally:
        await running


async def _change(parts: list[TableDelta]) -> None:
    """Apply changes in one transaction. Raises `Unavailable`."""
    if all(map(can_encode, parts)):
        # By a thread, because the kernel can wait for other processors.
        await asyncio.to_thread(send_batch, encode_batch(parts))
    else:
        await commit(text for one in parts if (text := one.text()))


def _endpoints(frontend: Frontend | None) -> frozenset[str]:
    if frontend is None:
        return frozenset()
    return frozenset(frontend.endpoints + (frontend.endpoints_for_others or ()))
