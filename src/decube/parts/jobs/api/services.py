"""What the other APIs of jobs use: the services of REST, which the parts of jobs make."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping

    from decube.objects.unreadable import UnreadableRows
    from decube.parts.jobs.api.local_access import LocalAccess
    from decube.parts.jobs.definitions.secrets import Secrets
    from decube.parts.jobs.definitions.service import Jobs
    from decube.parts.jobs.logs.service import Logs
    from decube.parts.jobs.runs.dispatch.dispatcher import Dispatcher
    from decube.parts.jobs.runs.history import History
    from decube.parts.jobs.runs.service import Runs
    from decube.parts.jobs.runs.types import Run
    from decube.parts.jobs.schedules.service import Schedules

    Environment = Callable[[Run], Awaitable[Mapping[str, str]]]


@dataclass(frozen=True, slots=True, kw_only=True)
class JobServices:
    """The services of one server. `environment` returns what the job of a run gets."""

    access: LocalAccess
    jobs: Jobs
    secrets: Secrets
    runs: Runs
    history: History
    dispatcher: Dispatcher
    schedules: Schedules
    logs: Logs
    environment: Environment
    unreadable: UnreadableRows
    rotate_keys: Callable[[], Awaitable[int]]
