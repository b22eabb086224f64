"""Wires the services of jobs together, and gives the server their routes, RPCs and tasks."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import TYPE_CHECKING, Final

from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.objects.objects import Objects
from decube.parts.jobs.api.local_access import LocalAccess
from decube.parts.jobs.api.rest.executor_operations import EXECUTOR_ROUTES
from decube.parts.jobs.api.rest.executors import ExecutorRoutes
from decube.parts.jobs.api.rest.job_operations import JOB_DEFINITION_ROUTES
from decube.parts.jobs.api.rest.jobs import JobRoutes
from decube.parts.jobs.api.rest.log_operations import LOG_ROUTES
from decube.parts.jobs.api.rest.logs import LogRoutes
from decube.parts.jobs.api.rest.run_operations import RUN_ROUTES
from decube.parts.jobs.api.rest.runs import RunRoutes, Waiting
from decube.parts.jobs.api.rest.schedule_operations import SCHEDULE_ROUTES
from decube.parts.jobs.api.rest.schedules import ScheduleRoutes
from decube.parts.jobs.api.rest.secrets import SECRET_ROUTES, SecretRoutes
from decube.parts.jobs.api.services import JobServices
from decube.parts.jobs.compat.octavius.registrations import Registrations
from decube.parts.jobs.definitions.catalog import Catalogue
from decube.parts.jobs.definitions.secrets import SecretKeys, Secrets
from decube.parts.jobs.definitions.service import Jobs
from decube.parts.jobs.key_rotation import Rotation
from decube.parts.jobs.logs.run_lookup import StoredRuns
from decube.parts.jobs.logs.service import open_logs
from decube.parts.jobs.notifications.sender import LazyDelivery, NotificationSender
from decube.parts.jobs.runs.dispatch.dispatcher import Dispatcher
from decube.parts.jobs.runs.dispatch.environment import Environments
from decube.parts.jobs.runs.dispatch.sessions import Sessions
from decube.parts.jobs.runs.history import History
from decube.parts.jobs.runs.service import Runs
from decube.parts.jobs.runs.storage import RunRows
from decube.parts.jobs.schedules.launcher import ScheduleTimer, Starter
from decube.parts.jobs.schedules.runs import RunsForSchedules
from decube.parts.jobs.schedules.service import Schedules
from decube.parts.jobs.schedules.types import SCHEDULES
from decube.serving.part import Part, Task
from decube.serving.rest.cors import Cors
from decube.serving.rest.routes import RestRoutes, RestStreams, joined

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

    from prometheus_client import CollectorRegistry

    from decube.access.guard import Guard
    from decube.config.settings import Settings
    from decube.keyring.service import Keyring
    from decube.objects.unreadable import UnreadableRows
    from decube.serving.part import GrpcCall
    from decube.store.protocol import Store
_LOST_EXECUTORS_INTERVAL_S: Final = 1.0
_GARBAGE_COLLECTION_INTERVAL_S: Final = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class JobsNeeds:
    """The dependencies that the daemon provides to jobs."""

    store: Store
    unreadable: UnreadableRows
    settings: Settings
    data_directory: Path
    metrics: CollectorRegistry
    guard: Guard
    keyring: Keyring
    is_leader: Callable[[], bool]


def jobs_parts(needs: JobsNeeds) -> tuple[Part, ...]:
    """Return the server parts of jobs: DeCube's own, and Proctor's API if it is enabled."""
    jobs = JobsPart(needs)
    if not needs.settings.jobs.proctor_api:
        return (jobs,)
    from decube.parts.jobs.compat.proctor.part import ProctorPart  # noqa: PLC0415 - rarely enabled

    return (jobs, ProctorPart(jobs.services, jobs.cors))


class JobsPart(Part):
    """Serves the REST and gRPC APIs of jobs, and runs dispatch, schedules and notifications."""

    def __init__(self, needs: JobsNeeds) -> None:
        store, unreadable, settings = needs.store, needs.unreadable, needs.settings
        clock, ids = SystemClock(), RandomIds()
        access = LocalAccess(needs.guard, settings, needs.data_directory)
        jobs = Jobs(store, unreadable)
        secrets = Secrets(store, SecretKeys(needs.keyring), unreadable)
        catalogue = Catalogue(jobs, secrets)

        rows = RunRows(store, unreadable)
        runs = Runs(store, rows, catalogue, clock)
        lease_s = int(settings.jobs.executor_ttl.seconds)
        sessions = Sessions(store, unreadable, clock=clock, ids=ids, lease_s=lease_s)
        environment = Environments(catalogue).of
        dispatcher = Dispatcher(rows, sessions, environment, clock, settings.node.id)
        dispatcher.reconciler.limits_of = runs.limits_of

        stored_schedules = Objects(store, SCHEDULES, unreadable, clock=clock, ids=ids)
        submitter = RunsForSchedules(runs, catalogue, dispatcher)
        starter = Starter(stored_schedules, submitter)
        delivery = LazyDelivery(settings.jobs.notifications, catalogue.secret)

        self.services = JobServices(
            access=access,
            jobs=jobs,
            secrets=secrets,
            runs=runs,
            history=History(store, unreadable),
            dispatcher=dispatcher,
            schedules=Schedules(stored_schedules, submitter, starter, clock),
            logs=open_logs(settings, needs.data_directory, StoredRuns(rows)),
            environment=environment,
            unreadable=unreadable,
            rotate_keys=Rotation(store, secrets, unreadable).run,
        )
        self.cors = Cors(settings.api.rest.cors_origins, settings.api.rest.cors_headers)
        self._needs = needs
        self._clock = clock
        self._rows = rows
        self._registrations = Registrations(store, secrets, unreadable)
        self._timer = ScheduleTimer(store, unreadable, starter, is_leader=needs.is_leader)
        self._sender = NotificationSender(store, runs.get, delivery, is_leader=needs.is_leader)

    def rest(self, streams: RestStreams) -> RestRoutes:
        """Return the REST routes of jobs, secrets, logs, runs, executors and schedules."""
        services = self.services
        dispatcher, user_of = services.dispatcher, services.access.user_of
        waiting = Waiting(dispatcher.wait_until_finished, streams.recheck, dispatcher.explained)
        return RestRoutes(
            handlers=[
                *JobRoutes(services.jobs, services.access, dispatcher.unblock).handlers(),
                *SecretRoutes(services).handlers(),
                *LogRoutes(services.logs, streams, self.cors, user_of).handlers(),
                *RunRoutes(services.runs, services.history, waiting, user_of).handlers(),
                *ExecutorRoutes(dispatcher, user_of, streams.recheck).handlers(),
                *ScheduleRoutes(services.schedules, user_of).handlers(),
            ],
            description=joined(
                JOB_DEFINITION_ROUTES,
                SECRET_ROUTES,
                LOG_ROUTES,
                RUN_ROUTES,
                EXECUTOR_ROUTES,
                SCHEDULE_ROUTES,
            ),
        )

    def grpc(self) -> Mapping[str, GrpcCall]:
        """Return DeCube's and Octavius' RPCs. Their modules import protobuf, which is slow."""
        from decube.parts.jobs.api.grpc import job_service_calls  # noqa: PLC0415
        from decube.parts.jobs.compat.octavius.grpc import octavius_calls  # noqa: PLC0415

        return job_service_calls(self.services) | octavius_calls(self.services, self._registrations)

    def tasks(self) -> tuple[Task, ...]:
        """Return the background tasks. The last four change the store only on the leader."""
        logs = self.services.logs
        return (
            Task("job-logs", logs.appending.run),
            Task("job-log-upkeep", logs.upkeep.run),
            Task("runs", self.services.dispatcher.run),
            Task("lost-executors", self._detect_lost_executors),
            Task("old-runs", self._collect_garbage),
            Task("schedules", self._timer.run),
            Task("notifications", self._sender.run),
        )

    async def close(self) -> None:
        """Flush the buffered logs of runs."""
        await self.services.logs.appending.close()

    async def _detect_lost_executors(self) -> None:
        while True:
            await self._clock.sleep(_LOST_EXECUTORS_INTERVAL_S)
            if self._needs.is_leader():
                await self.services.dispatcher.end_lost()

    async def _collect_garbage(self) -> None:
        """Periodically free leaked concurrency slots, and delete runs older than `jobs.history`."""
        retention = timedelta(seconds=self._needs.settings.jobs.history.seconds)
        is_leader, history = self._needs.is_leader, self.services.history
        while True:
            await self._clock.sleep(_GARBAGE_COLLECTION_INTERVAL_S)
            self.services.dispatcher.forget()
            if is_leader():
                await self._rows.free_slots()
            while is_leader() and await history.remove(self._clock.now() - retention):
                pass
