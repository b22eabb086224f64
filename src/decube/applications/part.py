"""Adds applications to a server: their routes, operations and problems, and the leader's tasks.

The other modules of the package are imported only once somebody deploys.
"""

from __future__ import annotations

import asyncio
from functools import cached_property, partial
from typing import TYPE_CHECKING, Final

from decube.access.permissions import Permission
from decube.applications.databases.leader import run_databases
from decube.applications.names import APPLICATION_LABEL
from decube.applications.projects.recorder import ApplicationRecorder
from decube.kit.clock import SystemClock
from decube.kit.tasks import cancel_and_wait, wait_for_any
from decube.kube.kinds import DEPLOYMENTS, REPLICA_SETS
from decube.model.reserved_keys import DEPLOYMENTS_PREFIX
from decube.operations.terms import run_in_each_term, wait_for_first_row
from decube.serving.operation_source import Cancellation, OperationSource
from decube.serving.part import ClusterRoutes, Part, Task
from decube.serving.problem_source import ProblemSource
lazy from decube.applications.deployments.expiry import keep_deleting_orphans
lazy from decube.applications.deployments.leader import DeploymentSteps
lazy from decube.applications.deployments.rest import DeploymentRoutes
lazy from decube.applications.deployments.service import DeploymentService
lazy from decube.applications.operations import find_deployments
lazy from decube.applications.placement.leader import prepare_for_lost_machines
lazy from decube.applications.placement.problems import find_placement_problems
lazy from decube.applications.projects.rest import ProjectRoutes
lazy from decube.applications.projects.service import ProjectService
lazy from decube.applications.status.reader import StatusReader
lazy from decube.applications.status.rest import ApplicationStatusRoutes
lazy from decube.applications.variables.rest import VariableRoutes
lazy from decube.applications.variables.service import VariableService
lazy from decube.operations.runner import OperationRunner

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.needs import ApplicationsNeeds
    from decube.applications.placement.problems import Errors
    from decube.model.operations import OperationStatus
    from decube.model.problems import Problem

_READ: Final = Permission("list", "configmaps", group="")
_PROBLEMS_INTERVAL_S: Final = 5.0


class ApplicationsPart(Part):
    """The applications of `decube deploy`."""

    def __init__(self, needs: ApplicationsNeeds) -> None:
        self._needs = needs
        self._clock = SystemClock()
        self._recorder = ApplicationRecorder(needs, self._record, self._clock)
        self._placement_errors: Errors = {}

    @cached_property
    def _projects(self) -> ProjectService:
        return ProjectService(self._needs, self._clock)

    @cached_property
    def _deployments(self) -> DeploymentService:
        return DeploymentService(self._needs, self._projects, self._clock)

    @cached_property
    def _status(self) -> StatusReader:
        return StatusReader(self._needs, self._clock)

    def cluster_routes(self) -> Sequence[ClusterRoutes]:
        """Return the routes below `/decube/v1/`."""
        kubeconfig = self._needs.kubeconfig
        return (
            ClusterRoutes(("deployments",), lambda: DeploymentRoutes(self._deployments)),
            ClusterRoutes(("variables",), lambda: VariableRoutes(VariableService(kubeconfig))),
            ClusterRoutes(("projects",), lambda: ProjectRoutes(self._projects)),
            ClusterRoutes(("applications",), lambda: ApplicationStatusRoutes(self._status)),
        )

    def problem_sources(self) -> Sequence[ProblemSource]:
        """Return the problems of applications, for those who may read their status."""
        records = ProblemSource(
            name="application-records",
            find=self._recorder.find_problems,
            permission=_READ,
            is_namespaced=True,
            resources=("applications.apps.decube.io",),
        )
        status = ProblemSource(
            name="applications",
            find=self._find_problems,
            permission=_READ,
            interval_s=_PROBLEMS_INTERVAL_S,
            is_namespaced=True,
            needs_roles=True,
        )
        return records, status

    def operation_sources(self) -> Sequence[OperationSource]:
        """Return the deployments, for those who may read their ConfigMaps."""
        source = OperationSource(
            kinds=("deployment",),
            find=self._find_deployments,
            permission=_READ,
            cancellation=Cancellation(Permission("create", "configmaps", ""), self._cancel),
            is_namespaced=True,
        )
        return (source,)

    def background_tasks(self) -> Sequence[Task]:
        """Return the tasks that run deployments and record applications while this server leads."""
        lead = partial(run_in_each_term, is_leader=self._needs.is_leader, clock=self._clock)
        return (
            Task("deployments", partial(lead, self._work_for_term)),
            Task("databases", partial(lead, partial(run_databases, self._needs, self._clock))),
            Task("application-records", partial(lead, self._recorder.run)),
            Task("application-placement", partial(lead, self._place_replicas)),
        )

    async def _place_replicas(self) -> None:
        await self._needs.wait_until_ready()
        exists = asyncio.Event()
        watch = self._needs.listers.watch_label(
            DEPLOYMENTS, APPLICATION_LABEL, lambda _namespace, _name: exists.set()
        )
        await wait_for_any(watch, exists.wait())
        await prepare_for_lost_machines(self._needs, self._clock, self._placement_errors)

    async def _record(self, namespace: str, name: str) -> None:
        await self._projects.record(namespace, name)

    async def _find_problems(self) -> list[Problem]:
        problems = await self._status.find_problems()
        labels = frozenset((APPLICATION_LABEL,))
        if sets := await self._needs.listers.list_with_labels(REPLICA_SETS, "", labels):
            problems += find_placement_problems(sets, self._placement_errors, self._clock.now())
        return problems

    async def _find_deployments(self, namespace: str, _id: str) -> list[OperationStatus]:
        of_leader = await self._deployments.statuses(namespace)
        known = {(status.namespace, status.id) for status in of_leader}
        return [*of_leader, *await find_deployments(self._needs.listers, namespace, known)]

    async def _cancel(self, status: OperationStatus, user: str) -> None:
        await self._deployments.cancel(status, user)

    async def _work_for_term(self) -> None:
        await self._needs.wait_until_ready()
        await wait_for_first_row(self._needs.store, DEPLOYMENTS_PREFIX, self._clock)
        records, steps = self._deployments.records, DeploymentSteps(self._deployments)
        deleting = keep_deleting_orphans(
            records, self._projects.trusted, self._needs.find_namespace_uid
        )
        expiry = asyncio.create_task(deleting, name="deployments-expiry")
        try:
            await OperationRunner(records, steps).run()
        finally:
            await cancel_and_wait(expiry)
