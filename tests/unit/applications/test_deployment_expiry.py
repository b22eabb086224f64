"""The deployments of a deleted namespace do not stay forever."""

from __future__ import annotations

from tests.support.store.backends import embedded

from decube.applications.deployments.expiry import READ_AFTER_END, delete_orphans
from decube.applications.deployments.service import DEPLOYMENTS
from decube.applications.deployments.types import Deployment, PinnedRevision
from decube.kit.clock import ManualClock
from decube.operations.records import OperationRecords


async def test_only_ended_deployments_of_deleted_namespaces_expire() -> None:
    async def find_uid(namespace: str) -> str:
        return "new" if namespace == "shop" else ""

    async def create(name: str, namespace: str, uid: str, phase: str = "Succeeded") -> None:
        fields = records.new_fields("ann", namespace, uid) | {"phase": phase}
        await records.create(Deployment(**fields, application=name, revision=PinnedRevision(1, "")))

    async with embedded() as store:
        clock = ManualClock()
        records = OperationRecords(store, clock, DEPLOYMENTS)
        await create("current", "shop", "new")
        await create("replaced", "shop", "old")
        await create("deleted", "blog", "old")
        await create("running", "blog", "old", "Running")
        await clock.advance(READ_AFTER_END.total_seconds() + 1)
        await create("recent", "blog", "old")
        await delete_orphans(records, find_uid)
        kept = {row.application for row in await records.operations()}
    assert kept == {"current", "running", "recent"}
