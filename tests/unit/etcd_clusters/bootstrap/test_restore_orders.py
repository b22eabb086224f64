"""Machines follow an order to restore once, and only for data of the clusters that it replaces."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, cast

import msgspec
import pytest

from decube.etcd_clusters.bootstrap.agreement import Join, Wait, next_step
from decube.etcd_clusters.bootstrap.restore_orders import RestoreOrders, newer_order, with_old_data
from decube.etcd_clusters.machine.state_file import ManagerStateFile
from decube.etcd_clusters.peers.metadata import MemberMetadata, RestoreOrder

if TYPE_CHECKING:
    from pathlib import Path

    from decube.etcd_clusters.peers.machines import GossipView

OLD, NEW, OTHER = 1, 2, 3
NOW = datetime(2026, 1, 1, tzinfo=UTC)
ORDER = RestoreOrder(given_at=NOW, machine="m1", backup="b", replaces=(OLD,))


def metadata(name: str, **fields: object) -> MemberMetadata:
    plain = MemberMetadata(name=name, peer_url=name, client_url=name, size=3)
    return msgspec.structs.replace(plain, **fields)


class FakeGossipView:
    """The metadata that a machine has, without a network."""

    def __init__(
        self, own: MemberMetadata, *others: MemberMetadata, are_trusted: bool = True
    ) -> None:
        self.metadata = own
        self.are_trusted = are_trusted
        self._others = others

    def update(self, **fields: object) -> None:
        self.metadata = msgspec.structs.replace(self.metadata, **fields)

    def alive(self) -> list[MemberMetadata]:
        return list(self._others)


def orders_of(directory: Path, machines: FakeGossipView, cluster_id: int) -> RestoreOrders:
    memory = ManagerStateFile(directory)
    memory.update(cluster_id=cluster_id)
    return RestoreOrders(memory, cast("GossipView", machines))


def test_data_of_a_replaced_cluster_is_left_once(tmp_path: Path) -> None:
    machines = FakeGossipView(metadata("m2"), metadata("m1", order=ORDER, restores=True))
    orders = orders_of(tmp_path, machines, OLD)
    assert orders.must_set_data_aside()
    # A manager that was killed in between continues.
    orders = orders_of(tmp_path, machines, OLD)
    assert orders.must_set_data_aside()
    orders.mark_data_set_aside()
    assert not orders.must_set_data_aside()
    assert orders.to_bootstrap is None
    assert orders.waits_for == "m1"
    assert machines.metadata.order == ORDER
    assert orders.complete() is None
    assert orders.waits_for == ""


@pytest.mark.parametrize(("cluster_id", "are_trusted"), [(NEW, True), (0, True), (OLD, False)])
def test_other_data_is_never_left(tmp_path: Path, cluster_id: int, *, are_trusted: bool) -> None:
    """Such as data that is newer than the order, or an order that anyone could have forged."""
    giver = metadata("m1", order=ORDER)
    machines = FakeGossipView(metadata("m2"), giver, are_trusted=are_trusted)
    assert not orders_of(tmp_path, machines, cluster_id).must_set_data_aside()


def test_only_the_machine_of_the_order_bootstraps(tmp_path: Path) -> None:
    machines = FakeGossipView(metadata("m1"))
    orders = orders_of(tmp_path, machines, OLD)
    orders.issue(ORDER)
    assert machines.metadata.restores
    assert orders.must_set_data_aside()
    orders.mark_data_set_aside()
    assert orders.to_bootstrap == ORDER
    assert orders.complete() == ORDER
    assert not machines.metadata.restores


def test_a_machine_that_was_replaced_itself_does_not_bootstrap_again(tmp_path: Path) -> None:
    """Its old disk came back, and the others still show the order that it once gave."""
    machines = FakeGossipView(metadata("m1"), metadata("m2", order=ORDER, phase="running"))
    orders = orders_of(tmp_path, machines, OLD)
    assert orders.must_set_data_aside()
    orders.mark_data_set_aside()
    assert orders.to_bootstrap is None


def test_empty_machines_wait_for_the_restore_and_ignore_the_old_cluster() -> None:
    restoring = metadata("m1", order=ORDER, restores=True, cluster_id=OLD, has_data=True)
    old = metadata("m2", cluster_id=OLD, has_data=True, phase="running")
    spares = [metadata("m4"), metadata("m5")]
    step = next_step(metadata("m3"), [restoring, old, *spares])
    assert step == Wait("m1 bootstraps the cluster again")
    assert with_old_data(metadata("m3"), [restoring, old]) == ["m1", "m2"]
    restored = metadata("m1", order=ORDER, cluster_id=NEW, has_data=True, phase="running")
    assert next_step(metadata("m3"), [restored, old, *spares]) == Join(("m1",))


def test_the_newer_of_two_orders_wins() -> None:
    later = RestoreOrder(given_at=NOW + timedelta(seconds=1), machine="m2")
    assert newer_order(ORDER, [metadata("m2", order=later, restores=True)]) == later
    assert newer_order(later, [metadata("m1", order=ORDER, restores=True)]) is None
    assert newer_order(ORDER, [metadata("m2", order=later)]) is None
