"""The job runner's parts: definitions, runs, logs and schedules each have routes and tasks."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from decube.parts.jobs.calls.part import CallsPart
from decube.parts.jobs.definitions.part import DefinitionsPart
from decube.parts.jobs.definitions.service import Jobs
from decube.parts.jobs.local_access import LocalAccess
from decube.parts.jobs.logs.opening import open_logs
from decube.parts.jobs.logs.part import LogsPart
from decube.parts.jobs.logs.runs import StoredRuns
from decube.parts.jobs.notifications.part import NotificationsPart
from decube.parts.jobs.octavius.part import OctaviusPart
from decube.parts.jobs.octavius.registrations import Registrations
from decube.parts.jobs.proctor.part import ProctorPart
from decube.parts.jobs.runs.catalogue import Catalogue
from decube.parts.jobs.runs.part import RunsPart
from decube.parts.jobs.runs.scheduled import RunsForSchedules
from decube.parts.jobs.schedules.part import SchedulesPart
from decube.parts.jobs.secrets.keys import SecretKeys
from decube.parts.jobs.secrets.part import SecretsPart
from decube.parts.jobs.secrets.rotation import Rotation
from decube.parts.jobs.secrets.service import Secrets
from decube.parts.jobs.services import JobServices
from decube.serving.rest.cors import Cors

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from prometheus_client import CollectorRegistry

    from decube.access.guard import Guard
    from decube.config.settings import Settings
    from decube.keyring.service import Keyring
    from decube.objects.unreadable import UnreadableRows
    from decube.serving.part import Part
    from decube.store.protocol import Store


@dataclass(frozen=True, slots=True, kw_only=True)
class JobsNeeds:
    """What the daemon provides. Only the leader starts scheduled runs and removes old ones."""

    store: Store
    unreadable: UnreadableRows
    settings: Settings
    data_directory: Path
    metrics: CollectorRegistry
    guard: Guard
    keyring: Keyring
    is_leader: Callable[[], bool]


def jobs_parts(needs: JobsNeeds) -> tuple[Part, ...]:
    """Return what the server serves and runs for jobs. `access` checks each of their requests."""
    access = LocalAccess(needs.guard, needs.settings, needs.data_directory)
    jobs = Jobs(needs.store, needs.unreadable)
    secrets = Secrets(needs.store, SecretKeys(needs.keyring), needs.unreadable)
    catalogue = Catalogue(jobs, secrets)
    runs = RunsPart(needs, catalogue, access.user_of)
    for_schedules = RunsForSchedules(runs.runs, catalogue, runs.dispatcher)
    logs = open_logs(needs.settings, needs.data_directory, StoredRuns(runs.rows))
    schedules = SchedulesPart(needs, for_schedules, access.user_of)
    services = JobServices(
        access=access,
        jobs=jobs,
        secrets=secrets,
        runs=runs.runs,
        history=runs.history,
        dispatcher=runs.dispatcher,
        schedules=schedules.schedules,
        logs=logs,
        environment=runs.environment,
        unreadable=needs.unreadable,
    )
    rest = needs.settings.api.rest
    cors = Cors(rest.cors_origins, rest.cors_headers)
    return (
        DefinitionsPart(jobs, access, runs.dispatcher.unblock),
        SecretsPart(services, Rotation(needs.store, secrets, needs.unreadable)),
        LogsPart(logs, cors, access.user_of),
        runs,
        schedules,
        NotificationsPart(needs, runs.runs.get, catalogue.secret),
        CallsPart(services),
        OctaviusPart(services, Registrations(needs.store, secrets, needs.unreadable)),
        *((ProctorPart(services, cors),) if needs.settings.jobs.proctor_api else ()),
    )
