"""The bundle of job services that the REST, gRPC and compatibility APIs share."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.jobs.api.authorization import JobAuthorization
    from decube.jobs.api.local_access import LocalAccess
    from decube.jobs.api.owners import Owners
    from decube.jobs.artifacts.service import ArtifactService
    from decube.jobs.definitions.catalog import JobCatalog
    from decube.jobs.definitions.secret_sources.shared import SharedSecretService
    from decube.jobs.definitions.secrets import SecretService
    from decube.jobs.definitions.service import DefinitionService
    from decube.jobs.logs.service import LogService
    from decube.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.jobs.runs.dispatch.environment import Environment
    from decube.jobs.runs.history import RunHistory
    from decube.jobs.runs.service import RunService
    from decube.jobs.schedules.service import ScheduleService
    from decube.jobs.triggers.service import TriggerService
    from decube.jobs.workflows.service import WorkflowService
    from decube.objects.codec import UnreadableRows


@dataclass(frozen=True, slots=True, kw_only=True)
class JobServices:
    """The services for jobs, runs, logs and schedules that the API handlers of a server use."""

    access: LocalAccess
    authorization: JobAuthorization
    owners: Owners
    jobs: DefinitionService
    catalog: JobCatalog
    secrets: SecretService
    shared_secrets: SharedSecretService
    runs: RunService
    history: RunHistory
    dispatcher: Dispatcher
    schedules: ScheduleService
    triggers: TriggerService
    workflows: WorkflowService
    logs: LogService
    artifacts: ArtifactService
    environment: Environment
    unreadable: UnreadableRows
    rotate_keys: Callable[[], Awaitable[int]]
