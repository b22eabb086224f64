"""A repeated renewal of a node's Lease takes a fast path with the same result."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.api_servers import OwnApi
from tests.support.store.backends import embedded

from decube.kube.kinds import built_in_kind
from decube.kube.namespaces import NODE_LEASE_NAMESPACE
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

PATH = f"/apis/coordination.k8s.io/v1/namespaces/{NODE_LEASE_NAMESPACE}/leases"


class Node:
    """A client that renews its lease as agents do: it sends the last response with a new time."""

    def __init__(self, api: OwnApi) -> None:
        self.api = api
        self.lease: dict[str, Any] = {}

    async def create(self) -> None:
        """Create the lease, and renew it once."""
        spec = {"holderIdentity": "n1", "renewTime": "2026-01-01T00:00:00.000000Z"}
        made = await self.api._client.post(PATH, json={"metadata": {"name": "n1"}, "spec": spec})
        self.lease = made.json()
        await self.renew(1)

    async def renew(self, second: int, **spec: object) -> int:
        """Renew it and return the status."""
        time = f"2026-01-01T00:00:{second:02}.000000Z"
        sent = {**self.lease, "spec": {**self.lease["spec"], "renewTime": time, **spec}}
        response = await self.api._client.put(f"{PATH}/n1", json=sent)
        if response.status_code == 200:
            self.lease = response.json()
        return response.status_code


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        spaces = built_in_kind("v1", "Namespace")
        await api.registry.create(
            spaces, {"metadata": {"name": NODE_LEASE_NAMESPACE}}, WriteOptions()
        )
        made = Node(api)
        await made.create()
        yield made


async def test_repeated_renewals_are_handled_like_the_first_one(node: Node) -> None:
    first = node.lease
    for second in (2, 3, 4):
        assert await node.renew(second) == 200
        assert list(node.lease["metadata"]) == list(first["metadata"]), "the next text differs"
        time = f"2026-01-01T00:00:0{second}.000000Z"
        assert node.lease == {**first, "spec": {**first["spec"], "renewTime": time}}
        assert (await node.api._client.get(f"{PATH}/n1")).json() == node.lease


async def test_a_change_between_renewals_is_written(node: Node) -> None:
    old = node.lease["metadata"]["resourceVersion"]
    assert await node.renew(2, leaseDurationSeconds=40) == 200
    assert node.lease["spec"]["leaseDurationSeconds"] == 40
    assert node.lease["metadata"]["resourceVersion"] != old


async def test_a_renewal_of_a_lease_that_others_changed_or_deleted_is_rejected(node: Node) -> None:
    await node.renew(2)
    other = {"metadata": {"labels": {"a": "b"}}}
    headers = {"Content-Type": "application/merge-patch+json"}
    await node.api._client.patch(f"{PATH}/n1", json=other, headers=headers)
    assert await node.renew(3) == 409
    await node.api._client.delete(f"{PATH}/n1")
    assert await node.renew(4) == 404


async def test_a_time_that_does_not_exist_is_rejected(node: Node) -> None:
    await node.renew(2)
    assert await node.renew(61) == 400
