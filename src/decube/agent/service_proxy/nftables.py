"""The nftables proxier: syncs the kernel's table with the desired Service addresses (frontends).

A full sync replaces the table in one `nft` transaction, and carries the session affinity of clients
over. A partial sync sends only the changed set elements, over netlink.

If a transaction fails, the features and frontends that cause the failure are skipped and reported
in `errors`, so that all other Services keep working.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import cache
from itertools import islice
from typing import TYPE_CHECKING, Final

from decube.agent.service_proxy.change_set import NftablesChangeSet, keep_endpoint_slots
from decube.agent.service_proxy.conntrack import (
    clean_stale_conntrack_entries,
    set_conntrack_sysctls,
)
from decube.agent.service_proxy.frontends import ALL_PORTS
from decube.agent.service_proxy.netlink import (
    can_commit_nftables_changes_by_netlink,
    encode_nftables_batch,
    list_session_affinity_entries,
    proxy_nft_table_exists,
    send_netlink_batch,
)
from decube.agent.service_proxy.nft import (
    bisect_rules_rejected_by_nft,
    commit_transaction,
    find_unsupported_nftables_features,
)
from decube.agent.service_proxy.nftables_monitor import suppress_nftables_monitor
from decube.agent.service_proxy.table import (
    INITIAL_CHAINS,
    REMEMBERED_CLIENTS_MAX,
    KernelDependentProxyFeature,
    kernel_features_required_by_frontend,
    nft_script_for_empty_table,
    proxy_nft_table_name,
    session_affinity_map_name,
    strip_features_unsupported_by_kernel,
)
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from decube.agent.service_proxy.desired_state import DesiredProxyState
    from decube.agent.service_proxy.frontends import ServiceFrontend
    from decube.kit.net.ip_families import IpFamily

_UDP: Final = " . 17 . "
_DELTAS_PER_TRANSACTION: Final = 5


class NftablesProxier:
    """Programs the Services of one IP family into nftables, sending only what has changed."""

    def __init__(self) -> None:
        self.is_synced = False
        """Whether the kernel's table matches the cache. If not, the next `sync` is a full one."""
        self._frontends: dict[str, ServiceFrontend] = {}
        self._chains: set[str] = set()
        self._sets: dict[str, frozenset[str]] = {}
        self._stale_udp: set[str] = set()
        """UDP frontends whose conntrack entries may point to removed endpoints."""
        self._conntrack_error = ""
        self._missing_features: dict[KernelDependentProxyFeature, str] = {}
        self._rejected: dict[str, str] = {}

    async def sync(self, desired: DesiredProxyState) -> None:
        """Commit all pending changes, like kube-proxy's `syncProxyRules`. Raises `Unavailable`."""
        if self.is_synced:
            with suppress(Unavailable):  # Another program may have just changed the table.
                await self._sync_rules_once(desired)
        try:
            if not self.is_synced:
                await self._sync_rules_once(desired)
        except Unavailable:
            while desired.is_dirty:
                desired.recompute_next_batch_of_changed_services()
            await self._find_and_exclude_rejected_rules(desired, desired.frontends)
            await self._sync_rules_once(desired)
        if self._stale_udp:
            await self._clean_conntrack(desired.family)

    async def recheck_rejected_rules(self, desired: DesiredProxyState) -> None:
        """Test by dry run whether `nft` now accepts the rules that it rejected earlier.

        If the set of rejected rules has changed, the table is resynced. Raises `Unavailable`.
        """
        if (self._missing_features or self._rejected) and self.errors_by_service_address(desired):
            await self._find_and_exclude_rejected_rules(desired, self._rejected)

    def errors_by_service_address(self, desired: DesiredProxyState) -> dict[str, str]:
        """Return an error message for each Service address whose nftables rules are incomplete."""
        errors = dict.fromkeys(
            self._stale_udp, f"UDP clients keep old endpoints: {self._conntrack_error}"
        )
        missing = self._missing_features
        for address, frontend in desired.frontends.items() if missing else ():
            for feature in sorted(kernel_features_required_by_frontend(frontend) & missing.keys()):
                errors[address] = f"{feature} is not available: {missing[feature]}"
        errors |= self._rejected
        return {address: errors[address] for address in errors if address in desired.frontends}

    def render_table_script(self, family: IpFamily) -> Iterator[str]:
        """Return an `nft` script that recreates the table; safe to iterate in any thread."""
        frontends, sets = dict(self._frontends), dict(self._sets)
        empty_table = nft_script_for_empty_table(family, self._missing_features)

        def generate_nft_commands() -> Iterator[str]:
            delta = NftablesChangeSet(family, set(INITIAL_CHAINS))
            for name, elements in sets.items():
                delta.update_set(name, (), elements)
            for address, frontend in frontends.items():
                delta.update_service_frontend(address, None, frontend)
            yield from (empty_table, delta.to_nft_script())

        return generate_nft_commands()

    def close(self) -> None:
        """Do nothing: the rules stay, so Services keep working while the agent restarts."""

    async def _sync_rules_once(self, desired: DesiredProxyState) -> None:
        """Try once to sync the rules. Raises `Unavailable`; the next sync is then a full one."""
        is_full_sync, self.is_synced = not self.is_synced, False
        deltas = self._drain_pending_nftables_changes(desired, is_full_sync=is_full_sync)
        family = desired.family
        if not is_full_sync:
            await _commit_nftables_change_sets([*deltas])
        # In a thread, because the kernel can be busy with a large transaction.
        elif await asyncio.to_thread(proxy_nft_table_exists, family):
            clients = await asyncio.to_thread(_try_list_session_affinity_entries, family)
            # One transaction, so that the old rules apply until all new ones are loaded.
            await commit_transaction(self._render_full_sync_scripts(family, deltas, clients))
        else:
            # The first delta has the networks, in interval sets that need `nft`.
            empty_table = nft_script_for_empty_table(family, self._missing_features)
            creation = commit_transaction((empty_table, next(deltas).to_nft_script()))
            await _commit_transactions_pipelined(deltas, asyncio.ensure_future(creation))
        if is_full_sync:
            # Only now has the kernel loaded conntrack for certain.
            set_conntrack_sysctls()
        self.is_synced = True

    def _render_full_sync_scripts(
        self,
        family: IpFamily,
        deltas: Iterable[NftablesChangeSet],
        clients: Mapping[str, list[str]],
    ) -> Iterator[str]:
        """Yield `nft` scripts that replace the table, keeping its session affinity entries."""
        yield nft_script_for_empty_table(family, self._missing_features)
        yield from (delta.to_nft_script() for delta in deltas if not delta.is_empty)
        if KernelDependentProxyFeature.AFFINITY not in self._missing_features:
            for name in clients.keys() & map(session_affinity_map_name, self._chains):
                if elements := ", ".join(clients[name][:REMEMBERED_CLIENTS_MAX]):
                    yield f"add element {proxy_nft_table_name(family)} {name} {{ {elements} }}\n"

    def _drain_pending_nftables_changes(
        self, desired: DesiredProxyState, *, is_full_sync: bool
    ) -> Iterator[NftablesChangeSet]:
        """Yield the pending changes to the nftables table, one batch of Services at a time."""
        if is_full_sync:
            addresses = {*self._frontends, *desired.frontends}
            self._stale_udp.update(filter(_has_udp, addresses))
            self._frontends, self._sets, self._chains = {}, {}, set(INITIAL_CHAINS)
        node = desired.node
        yield self._diff_nft_sets_against_last_sync(
            desired.family,
            pod_ranges=node.pod_cidrs,
            pod_network=node.pod_network,
            service_network=node.service_network,
        )
        if is_full_sync:
            yield self._diff_frontends_against_last_sync(desired.frontends, desired)
        while desired.is_dirty:
            yield self._diff_frontends_against_last_sync(
                desired.recompute_next_batch_of_changed_services(), desired
            )
        hairpins = (f"{ip} . {ip}" for ip in desired.local_ips)
        yield self._diff_nft_sets_against_last_sync(desired.family, local_endpoints=hairpins)

    def _diff_nft_sets_against_last_sync(
        self, family: IpFamily, **sets: Iterable[str]
    ) -> NftablesChangeSet:
        """Diff nftables sets against their last synced elements, and remember the new ones."""
        delta = NftablesChangeSet(family, self._chains)
        for name, elements in sets.items():
            old, self._sets[name] = self._sets.get(name, ()), frozenset(elements)
            delta.update_set(name, old, self._sets[name])
        return delta

    def _diff_frontends_against_last_sync(
        self, addresses: Iterable[str], desired: DesiredProxyState
    ) -> NftablesChangeSet:
        """Return the nftables changes that bring the given Service addresses up to date.

        Also records their new state as synced.
        """
        delta = NftablesChangeSet(desired.family, self._chains)
        keep_slots = cache(keep_endpoint_slots)  # A load balancer has the address of each node.
        for address in addresses:
            old, new = self._frontends.get(address), desired.frontends.get(address)
            if address in self._rejected:
                new = None
            elif self._missing_features and new is not None:
                new = strip_features_unsupported_by_kernel(new, self._missing_features)
            if old is not None and new is not None:
                new = keep_slots(old, new)
            delta.update_service_frontend(address, old, new)
            # A new frontend can have stale entries too, from packets sent before it had a rule.
            if _has_udp(address) and (
                old is None or _serving_endpoints(old) - _serving_endpoints(new)
            ):
                self._stale_udp.add(address)
            if new is None:
                self._frontends.pop(address, None)
            else:
                self._frontends[address] = new
        return delta

    async def _find_and_exclude_rejected_rules(
        self, desired: DesiredProxyState, addresses: Iterable[str]
    ) -> None:
        """Find out by dry runs which features, and which Service addresses, `nft` rejects."""
        missing = await find_unsupported_nftables_features(desired.family)
        frontends = {
            address: strip_features_unsupported_by_kernel(desired.frontends[address], missing)
            for address in addresses
            if address in desired.frontends
        }

        def nft_script_for_addresses(group: Sequence[str]) -> str:
            delta = NftablesChangeSet(desired.family, set(INITIAL_CHAINS))
            for address in group:
                delta.update_service_frontend(address, None, frontends[address])
            return nft_script_for_empty_table(desired.family, missing) + delta.to_nft_script()

        rejected = await bisect_rules_rejected_by_nft(list(frontends), nft_script_for_addresses)
        if (
            missing.keys() != self._missing_features.keys()
            or rejected.keys() != self._rejected.keys()
        ):
            self.is_synced = False
        self._missing_features, self._rejected = missing, rejected

    async def _clean_conntrack(self, family: IpFamily) -> None:
        """Delete stale UDP conntrack entries. After an error, the next `sync` retries."""
        endpoints = {
            address: _serving_endpoints(self._frontends.get(address)) for address in self._stale_udp
        }
        try:
            await clean_stale_conntrack_entries(family, endpoints)
        except Unavailable as error:
            self._conntrack_error = error.message
            self._stale_udp &= self._frontends.keys()
        else:
            self._stale_udp.clear()


async def _commit_transactions_pipelined(
    deltas: Iterator[NftablesChangeSet], in_flight: asyncio.Future[None]
) -> None:
    """Commit nftables changes, computing each transaction while the previous one is in flight.

    Raises `Unavailable`.
    """
    try:
        await asyncio.sleep(0)  # lets the transaction start
        # Use few transactions: for each, the kernel validates all verdicts in the table.
        while batch := [*islice(deltas, _DELTAS_PER_TRANSACTION)]:
            await in_flight
            in_flight = asyncio.ensure_future(_commit_nftables_change_sets(batch))
            await asyncio.sleep(0)
    finally:
        await in_flight


async def _commit_nftables_change_sets(deltas: list[NftablesChangeSet]) -> None:
    """Commit changes to nftables sets and maps in one transaction. Raises `Unavailable`.

    Uses netlink if possible, and otherwise the `nft` command.
    """
    if not (deltas := [delta for delta in deltas if not delta.is_empty]):
        return
    if not all(map(can_commit_nftables_changes_by_netlink, deltas)):
        await commit_transaction(delta.to_nft_script() for delta in deltas)
        return
    if new_chains := "".join(delta.new_chains_script for delta in deltas):
        await commit_transaction([new_chains])
    batch = encode_nftables_batch(deltas)
    # In a thread, because the kernel can wait for other CPUs.
    with suppress_nftables_monitor():
        await asyncio.to_thread(send_netlink_batch, batch)


def _try_list_session_affinity_entries(family: IpFamily) -> dict[str, list[str]]:
    try:
        return list_session_affinity_entries(family)
    except Unavailable:  # Another program has just deleted the table or a map.
        return {}


def _has_udp(address: str) -> bool:
    return _UDP in address or address.endswith(ALL_PORTS)


def _serving_endpoints(frontend: ServiceFrontend | None) -> frozenset[str]:
    return frozenset(() if frontend is None else frontend.serving_endpoints)
