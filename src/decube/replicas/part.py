"""Adds replicated volumes to a server. The other modules are imported only with the first one."""

from __future__ import annotations

from contextlib import suppress
from functools import cached_property, partial
from typing import TYPE_CHECKING, Final

from decube.access.permissions import Permission
from decube.access.users import ANONYMOUS
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kube.errors import StatusError
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES
from decube.kube.local_volumes import MOVER
from decube.kube.metadata import annotations_of
from decube.kube.replicated_volumes import REPLICATED, STATUS, copy_node_of, is_copy, wants_copy
from decube.operations.terms import run_in_each_term
from decube.serving.operation_source import OperationSource
from decube.serving.part import ClusterRoutes, Part, Task
from decube.serving.problem_source import ProblemSource
lazy from decube.client.kubernetes.own_api import connect_as
lazy from decube.replicas.leader import ReplicaLeader
lazy from decube.replicas.metrics import ReplicaMetrics
lazy from decube.replicas.problems import find_problems, to_note
lazy from decube.replicas.rest import ReplicaRoutes
lazy from decube.replicas.service import ReplicaService

if TYPE_CHECKING:
    from collections.abc import Sequence

    from prometheus_client import CollectorRegistry

    from decube.applications.notes import Note
    from decube.model.operations import OperationStatus
    from decube.model.problems import Problem
    from decube.replicas.needs import ReplicasNeeds

_POLL_S: Final = 2.0
_LIST_CLAIMS: Final = Permission("list", "persistentvolumeclaims", "")


class ReplicasPart(Part):
    """The copies of volumes on second nodes, and their failovers."""

    def __init__(self, needs: ReplicasNeeds) -> None:
        self._needs = needs
        self._clock = SystemClock()
        self.registry: CollectorRegistry | None = None
        """Where its metrics appear."""

    @cached_property
    def service(self) -> ReplicaService:
        """The service, which is created on first use."""
        return ReplicaService(self._needs, self._clock)

    @cached_property
    def _metrics(self) -> ReplicaMetrics:
        return ReplicaMetrics(self.registry)

    def cluster_routes(self) -> Sequence[ClusterRoutes]:
        """Return the routes below `/decube/v1/replicas`."""
        return (ClusterRoutes(("replicas",), lambda: ReplicaRoutes(self.service)),)

    def operation_sources(self) -> Sequence[OperationSource]:
        """Return the failovers and switchovers."""
        source = OperationSource(
            kinds=("failover", "switchover"),
            find=self._find_operations,
            permission=_LIST_CLAIMS,
            is_namespaced=True,
        )
        return (source,)

    def problem_sources(self) -> Sequence[ProblemSource]:
        """Return the source `replicas`."""
        source = ProblemSource(
            name="replicas",
            find=self._find_problems,
            permission=_LIST_CLAIMS,
            admits=lambda user: user.name != ANONYMOUS.name,
            is_namespaced=True,
            needs_roles=True,
            resources=(PERSISTENT_VOLUME_CLAIMS.resource,),
        )
        return (source,)

    def background_tasks(self) -> Sequence[Task]:
        """Return the task that works while this server leads."""
        lead = partial(run_in_each_term, self._work_for_term, self._needs.is_leader, self._clock)
        return (Task("replicas", lead),)

    async def describe_copies(self, namespace: str, claims: Sequence[str]) -> list[Note]:
        """Return a line about each copy, for the status of an application."""
        return [to_note(c) for c in await self.service.list_copies(namespace) if c.claim in claims]

    async def _find_operations(self, namespace: str, operation_id: str) -> list[OperationStatus]:
        return await self.service.records.statuses(namespace, operation_id)

    async def _find_problems(self) -> list[Problem]:
        claims = await self._needs.listers.list_objects(PERSISTENT_VOLUME_CLAIMS)
        if not any(wants_copy(claim) or REPLICATED in annotations_of(claim) for claim in claims):
            return []
        failovers = await self.service.records.operations()
        return list(find_problems(claims, failovers, self._clock.now()))

    async def _work_for_term(self) -> None:
        await self._needs.wait_until_ready()
        has_work = await self._has_marked_volumes()
        while not (has_work or await self._has_marked_claims()):
            await self._clock.sleep(_POLL_S)
        with connect_as(self._needs.kubeconfig, MOVER, ("system:masters",)) as api:
            await ReplicaLeader(self.service, api, self._metrics).lead()

    async def _has_marked_volumes(self) -> bool:
        """Find what a former leader has not cleaned up. Only a leader marks volumes."""
        with suppress(DecubeError, StatusError):  # The store's failure has its own reports.
            volumes = await self._needs.listers.list_objects(PERSISTENT_VOLUMES)
            return any(is_copy(volume) or copy_node_of(volume) for volume in volumes)
        return False

    async def _has_marked_claims(self) -> bool:
        with suppress(DecubeError, StatusError):
            claims = await self._needs.listers.list_objects(PERSISTENT_VOLUME_CLAIMS)
            return any(wants_copy(claim) or STATUS in annotations_of(claim) for claim in claims)
        return False
