"""Renewals of node leases cost no write."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.store.backends import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.kube.kinds import LEASES, NAMESPACES
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.registry.options import WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.listing import ListParameters, read_list_page
from decube.registry.storage.node_leases import NodeLeaseStore
from decube.registry.storage.selection import SelectionPredicate

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.metadata import Object

KEY = (NODE_LEASE_NAMESPACE, "n1")


class Server:
    """The leases as one server sees them."""

    def __init__(self, store: Any, clock: ManualClock) -> None:  # noqa: ANN401
        self.is_leader = True
        self.clock = clock
        self.store = NodeLeaseStore(store, clock, lambda: self.is_leader)
        self.registry = Registry(self.store, clock, SequentialIds(), self.store)

    async def renew(self, time: str, manager: str = "kubelet", **spec: object) -> Object:
        """Write the lease with a new time."""

        def change(item: Object) -> Object:
            return {**item, "spec": {**item["spec"], "renewTime": time, **spec}}

        return await self.registry.update(LEASES, KEY, change, WriteOptions(manager=manager))


@pytest.fixture
async def server() -> AsyncIterator[Server]:
    async with embedded() as store:
        created = Server(store, ManualClock())
        await created.registry.create(
            NAMESPACES, {"metadata": {"name": NODE_LEASE_NAMESPACE}}, WriteOptions()
        )
        lease = {
            "metadata": {"name": "n1", "namespace": NODE_LEASE_NAMESPACE},
            "spec": {"holderIdentity": "n1", "renewTime": "2026-01-01T00:00:00.000000Z"},
        }
        await created.registry.create(LEASES, lease, WriteOptions(manager="kubelet"))
        yield created


async def test_a_renewal_is_read_but_not_written(server: Server) -> None:
    before = await server.registry.current_store_revision()
    created = await server.renew("2026-01-01T00:00:10Z")
    result = await server.registry.get(LEASES, *KEY)
    assert result == created
    assert result["spec"]["renewTime"] == "2026-01-01T00:00:10.000000Z"
    page = await read_list_page(
        server.store, LEASES, ListParameters(selection=SelectionPredicate(LEASES))
    )
    assert b"00:00:10.0" in page.rows[0].value
    assert await server.registry.current_store_revision() == before
    assert server.store.last_node_heartbeat_time_s("n1") == server.clock.monotonic_s()


async def test_other_changes_are_written_with_the_latest_time(server: Server) -> None:
    before = await server.renew("2026-01-01T00:00:10Z")
    after = await server.renew("2026-01-01T00:00:20Z", leaseDurationSeconds=40)
    assert after["metadata"]["resourceVersion"] != before["metadata"]["resourceVersion"]
    assert await server.registry.get(LEASES, *KEY) == after


async def test_another_client_takes_the_time_over_with_a_write(server: Server) -> None:
    after = await server.renew("2026-01-01T00:00:10Z", manager="kubectl-edit")
    assert "kubectl-edit" in {entry["manager"] for entry in after["metadata"]["managedFields"]}


async def test_a_follower_that_does_not_forward_stores_every_second_renewal(server: Server) -> None:
    server.is_leader = False
    revisions = []
    for number in range(1, 7):
        await server.clock.advance(10)
        result = await server.renew(f"2026-01-01T00:00:0{number}Z")
        revisions.append(result["metadata"]["resourceVersion"])
    assert len(set(revisions)) == 4


async def test_renewals_of_a_client_without_a_name_are_not_written(server: Server) -> None:
    """The managed fields call it `unknown`, so each of its renewals was written."""
    first = await server.renew("2026-01-01T00:00:10Z", manager="")
    second = await server.renew("2026-01-01T00:00:20Z", manager="")
    assert second["metadata"]["resourceVersion"] == first["metadata"]["resourceVersion"]
