"""Notices when another program changes one of the agent's nftables tables, like `nft monitor`.

The kernel sends a notification for each changed table, chain, rule, set and element, and counts
transactions in its generation id. While this process commits a transaction, the monitor does not
listen: notifications would cost the kernel a page of memory per element. If the generation has
then advanced by more than these transactions, any table may have been changed.
"""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Unavailable, system_reason
from decube.kit.net.netlink import (
    NETLINK_NETFILTER,
    NetlinkClient,
    NetlinkSubscription,
    decode_attributes,
    decode_string,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator

    from decube.kit.net.netlink import NetlinkMessage

_NFNLGRP_NFTABLES, _NFT_MSG_NEWGEN, _NFT_MSG_GETGEN = 7, 0x0A0F, 0x0A10
_NFGENMSG_BYTES: Final = 4
_SUBJECT_ATTRIBUTE: Final = 1
"""The generation id in `NFT_MSG_NEWGEN`, and the name of the table in all other notifications."""
_SUSPICION_PAUSE_FACTOR: Final = 10
"""Limits the time spent on reloading large tables beside a program that commits constantly."""
_monitors: dict[asyncio.AbstractEventLoop, _NftablesMonitor] = {}
"""All components share a monitor, so that none takes another's transactions for foreign ones."""


@contextmanager
def watch_nftables_tables(names: Collection[str], on_change: Callable[[], None]) -> Iterator[None]:
    """Call `on_change` whenever another program may have changed the named nftables tables.

    Each name covers both IP families. Enter the `with` block before creating the tables.
    Raises `Unavailable`.
    """
    loop, watch = asyncio.get_running_loop(), (names, on_change)
    if loop not in _monitors:
        try:
            _monitors[loop] = _NftablesMonitor()
        except OSError as error:
            raise Unavailable(f"cannot watch nftables: {system_reason(error)}") from error
    monitor = _monitors[loop]
    monitor.watches.append(watch)
    try:
        yield
    finally:
        monitor.watches.remove(watch)
        if not monitor.watches:
            _monitors.pop(loop).close()


@contextmanager
def suppress_nftables_monitor() -> Iterator[None]:
    """Mark the nftables transaction in the `with` block as our own, so the monitor ignores it."""
    monitor = _monitors.get(asyncio.get_running_loop())
    if monitor is None:
        yield
        return
    monitor.pause_for_own_transaction()
    is_committed = False
    try:
        yield
        is_committed = True
    finally:
        monitor.resume_after_own_transaction(is_committed=is_committed)


class _NftablesMonitor:
    """Detects nftables changes made by other processes. Raises `OSError`."""

    def __init__(self) -> None:
        self.watches: list[tuple[Collection[str], Callable[[], None]]] = []
        self._loop = asyncio.get_running_loop()
        self._generation = read_nftables_generation_id()
        """The generation that the notifications and this process's transactions explain."""
        self._open_transactions = 0
        self._paused_at_s = 0.0
        self._next_suspicion_s = 0.0
        self._suspicion: asyncio.TimerHandle | None = None
        self._is_closed = False
        self._subscription = NetlinkSubscription(
            NETLINK_NETFILTER,
            [_NFNLGRP_NFTABLES],
            self._on_nftables_notification,
            self._notify_all_watchers,
        )

    def close(self) -> None:
        self._is_closed = True
        self._subscription.close()
        if self._suspicion is not None:
            self._suspicion.cancel()

    def pause_for_own_transaction(self) -> None:
        self._open_transactions += 1
        if self._open_transactions == 1:
            self._paused_at_s = self._loop.time()
            self._subscription.pause()
            self._subscription.deliver_pending()

    def resume_after_own_transaction(self, *, is_committed: bool) -> None:
        self._open_transactions -= 1
        self._generation += is_committed
        if self._open_transactions or self._is_closed:
            return
        self._subscription.resume()
        explained, self._generation = self._generation, read_nftables_generation_id()
        if self._generation > explained and self._suspicion is None:
            now_s = self._loop.time()
            due_s = max(now_s, self._next_suspicion_s)
            self._next_suspicion_s = due_s + _SUSPICION_PAUSE_FACTOR * (now_s - self._paused_at_s)
            self._suspicion = self._loop.call_at(due_s, self._on_possible_change_by_other_process)

    def _on_nftables_notification(self, notification: NetlinkMessage) -> None:
        attributes = decode_attributes(notification.payload, _NFGENMSG_BYTES)
        subject = attributes.get(_SUBJECT_ATTRIBUTE, b"")
        if notification.type == _NFT_MSG_NEWGEN:
            self._generation = int.from_bytes(subject, "big")
            return
        table = decode_string(subject)
        for names, on_change in self.watches:
            if table in names:
                on_change()

    def _on_possible_change_by_other_process(self) -> None:
        self._suspicion = None
        self._notify_all_watchers()

    def _notify_all_watchers(self) -> None:
        for _, on_change in self.watches:
            on_change()


def read_nftables_generation_id() -> int:
    """Return the nftables generation id, which each transaction increments. Raises `OSError`."""
    with NetlinkClient(NETLINK_NETFILTER) as kernel:
        (payload,) = kernel.request(_NFT_MSG_GETGEN, bytes(_NFGENMSG_BYTES))
    return int.from_bytes(decode_attributes(payload, _NFGENMSG_BYTES)[_SUBJECT_ATTRIBUTE], "big")
