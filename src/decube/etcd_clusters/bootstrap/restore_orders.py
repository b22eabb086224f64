"""Restore orders: how `decube cluster restore` on one machine reaches all the others.

    m1  gets the order and fetches the backup; its gossip metadata shows the order
    m2  has data of a cluster that the order replaces: it stops etcd and sets the data aside
    m3  is off
    m1  sees no machine with old data any more, and bootstraps a single-member cluster
    m2  joins
    m3  comes back, sees the order in the others' metadata, sets its data aside and joins

So only one machine needs the backup, and two clusters never run side by side. An order names the
cluster ids that it replaces, not a time: data of any other cluster is never touched, however old
the order is. Each step is persisted before it is executed.

Without gossip keys, anyone on the network can forge metadata. A machine then follows only orders
that were given on itself.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.etcd_clusters.etcd_api.messages import NO_MEMBER

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from datetime import datetime

    from decube.etcd_clusters.machine.state_file import ManagerStateFile
    from decube.etcd_clusters.peers.machines import GossipView
    from decube.etcd_clusters.peers.metadata import MemberMetadata, RestoreOrder


class RestoreOrders:
    """Tracks this machine's progress through a cluster-wide restore, and gossips it to peers."""

    def __init__(self, state_file: ManagerStateFile, machines: GossipView) -> None:
        self._state_file = state_file
        self._machines = machines
        self._publish_restore_order()

    def issue(self, order: RestoreOrder) -> None:
        """Start a cluster-wide restore, in which this machine bootstraps the new etcd cluster."""
        self._state_file.update(order=order, order_is_own=True, order_step="leave")
        self._publish_restore_order()

    def follow(self, order: RestoreOrder) -> None:
        """Take part in another machine's restore: move the local etcd data away, then join."""
        self._state_file.update(order=order, order_is_own=False, order_step="leave")
        self._publish_restore_order()

    def pending(self) -> RestoreOrder | None:
        """Return a restore begun on another machine that replaces the local etcd data, if any."""
        cluster_id = self._state_file.current.cluster_id
        for peer in self._machines.alive():
            order = peer.order
            if order is not None and cluster_id and cluster_id in order.replaces:
                return order
        return None

    def must_set_data_aside(self) -> bool:
        """Return whether a cluster restore requires moving the local etcd data out of the way."""
        if self._state_file.current.order_step == "leave":
            return True
        order = self.pending() if self._machines.are_trusted else None
        if order is None:
            return False
        self.follow(order)
        return True

    def mark_data_set_aside(self) -> None:
        """Record on disk that the local etcd data was moved away for a cluster restore."""
        self._state_file.update(
            order_step="enter",
            member_id=NO_MEMBER,
            cluster_id=0,
            joining=NO_MEMBER,
            accepted=None,
            committed=False,
            started_with_proposal=False,
            has_started=False,
        )

    @property
    def to_bootstrap(self) -> RestoreOrder | None:
        """The requested restore for which this machine still has to bootstrap the etcd cluster."""
        state = self._state_file.current
        return state.order if state.order_is_own and state.order_step == "enter" else None

    @property
    def waits_for(self) -> str:
        """The name of the machine that bootstraps the restored cluster, "" if none is pending."""
        state = self._state_file.current
        return (
            state.order.machine if state.order is not None and state.order_step == "enter" else ""
        )

    def old_data_message(self, machines: Sequence[str]) -> str:
        """Return a message that names the machines with pre-restore etcd data, and what to do."""
        names = ", ".join(machines)
        if self._machines.are_trusted:
            return f"{names} must set the old data aside first"
        return (
            f"{names} must set the old data aside first: run `decube cluster restore "
            "--replace-data` there, because gossip is not encrypted"
        )

    def adopt_completed(self) -> None:
        """Remember the restore that created the running cluster, to tell returning machines."""
        state = self._state_file.current
        for peer in self._machines.alive():
            if (
                self._machines.are_trusted
                and state.order is None
                and peer.order is not None
                and peer.cluster_id == state.cluster_id not in peer.order.replaces
            ):
                self._state_file.update(order=peer.order, order_is_own=False, order_step="done")
                self._publish_restore_order()
                return

    def complete(self) -> RestoreOrder | None:
        """Mark the cluster restore as complete. Return its request if it began on this machine."""
        state = self._state_file.current
        if state.order_step == "enter":
            self._state_file.update(order_step="done")
            self._machines.update(awaits_members=state.order_is_own)
            self._publish_restore_order()
            return state.order if state.order_is_own else None
        return None

    def _publish_restore_order(self) -> None:
        state = self._state_file.current
        restores = state.order_is_own and state.order_step != "done"
        self._machines.update(order=state.order, restores=restores)


def replaced_clusters(peers: Iterable[MemberMetadata]) -> set[int]:
    """Return the ids of the etcd clusters replaced by the restores that machines announce."""
    return {
        cluster_id for peer in peers if peer.order is not None for cluster_id in peer.order.replaces
    }


def with_old_data(own: MemberMetadata, others: Iterable[MemberMetadata]) -> list[str]:
    """Return the names of the machines that still have etcd data from before a restore."""
    peers = list(others)
    replaced = replaced_clusters((own, *peers))
    return sorted(peer.name for peer in peers if peer.has_data and peer.cluster_id in replaced)


def newer_order(own: RestoreOrder, others: Iterable[MemberMetadata]) -> RestoreOrder | None:
    """Return another machine's newer restore request, which wins over a concurrent one."""
    orders = [peer.order for peer in others if peer.restores and peer.order is not None]
    newest = max(orders, key=_restore_order_sort_key, default=own)
    return newest if _restore_order_sort_key(newest) > _restore_order_sort_key(own) else None


def _restore_order_sort_key(order: RestoreOrder) -> tuple[datetime, str]:
    return order.given_at, order.machine
