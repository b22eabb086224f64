"""The bundle of job services that the REST, gRPC and compatibility APIs share."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.objects.codec import UnreadableRows
    from decube.parts.jobs.api.local_access import LocalAccess
    from decube.parts.jobs.artifacts.service import ArtifactService
    from decube.parts.jobs.definitions.secrets import SecretService
    from decube.parts.jobs.definitions.service import DefinitionService
    from decube.parts.jobs.logs.service import LogService
    from decube.parts.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.parts.jobs.runs.dispatch.environment import Environment
    from decube.parts.jobs.runs.history import RunHistory
    from decube.parts.jobs.runs.service import RunService
    from decube.parts.jobs.schedules.service import ScheduleService
    from decube.parts.jobs.triggers.service import TriggerService
    from decube.parts.jobs.workflows.service import WorkflowService


@dataclass(frozen=True, slots=True, kw_only=True)
class JobServices:
    """The services for jobs, runs, logs and schedules that the API handlers of a server use."""

    access: LocalAccess
    jobs: DefinitionService
    secrets: SecretService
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
