"""Adds drains to a server: their routes, their operations, and the leader's task.

The other modules of the package are imported only once somebody drains a node.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property, partial
from typing import TYPE_CHECKING

from decube.access.permissions import Permission
from decube.kit.clock import SystemClock
from decube.model.reserved_keys import DRAINS_PREFIX
from decube.operations.terms import run_in_each_term, wait_for_first_row
from decube.serving.operation_source import Cancellation, OperationSource
from decube.serving.part import ClusterRoutes, Part, Task
lazy from decube.drains.leader import DrainSteps
lazy from decube.drains.rest import DrainRoutes
lazy from decube.drains.service import DrainService
lazy from decube.operations.runner import OperationRunner

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from pathlib import Path

    from decube.model.operations import OperationStatus
    from decube.store.protocol import Store


@dataclass(frozen=True, kw_only=True)
class DrainsNeeds:
    """What drains need of their server. `kubeconfig` is an administrator's, for its own API."""

    store: Store
    kubeconfig: Path
    is_leader: Callable[[], bool]
    wait_until_ready: Callable[[], Awaitable[None]]
    old_servers: Callable[[], Sequence[str]]


class DrainsPart(Part):
    """The drains of nodes."""

    def __init__(self, needs: DrainsNeeds) -> None:
        self._needs = needs
        self._clock = SystemClock()

    @cached_property
    def _service(self) -> DrainService:
        needs = self._needs
        return DrainService(needs.store, self._clock, needs.kubeconfig, needs.old_servers)

    def cluster_routes(self) -> Sequence[ClusterRoutes]:
        """Return the routes below `/decube/v1/drains`."""
        return (ClusterRoutes(("drains",), lambda: DrainRoutes(self._service)),)

    def operation_sources(self) -> Sequence[OperationSource]:
        """Return the drains. They name pods, and whoever may uncordon a node can end one anyway."""
        source = OperationSource(
            kinds=("drain",),
            find=self._find_operations,
            permission=Permission("list", "pods", ""),
            cancellation=Cancellation(Permission("patch", "nodes", ""), self._cancel_operation),
        )
        return (source,)

    def background_tasks(self) -> Sequence[Task]:
        """Return the task that runs drains while this server leads."""
        lead = partial(run_in_each_term, self._work_for_term, self._needs.is_leader, self._clock)
        return (Task("drains", lead),)

    async def _find_operations(self, namespace: str, drain_id: str) -> list[OperationStatus]:
        return await self._service.records.statuses(namespace, drain_id)

    async def _cancel_operation(self, status: OperationStatus, user: str) -> None:
        await self._service.records.cancel(status, user)

    async def _work_for_term(self) -> None:
        await self._needs.wait_until_ready()
        await wait_for_first_row(self._needs.store, DRAINS_PREFIX, self._clock)
        await OperationRunner(self._service.records, DrainSteps(self._service)).run()
