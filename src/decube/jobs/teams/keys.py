"""Where the store keeps the definitions of a namespace. A new kind of teams is added here."""

from __future__ import annotations

from typing import Final

from decube.jobs.definitions.secret_sources.shared import SHARED_SECRETS
from decube.jobs.definitions.secrets import JOB_SECRETS
from decube.jobs.definitions.service import JOBS
from decube.jobs.notifications.failures import FAILURES_PREFIX
from decube.jobs.schedules.types import SCHEDULES
from decube.jobs.scripts import SCRIPTS_PREFIX
from decube.jobs.sources.types import SOURCES
from decube.jobs.triggers.rows import DELIVERIES
from decube.jobs.triggers.types import TRIGGERS
from decube.store.types import KeyRange

_KINDS: Final = (SOURCES, SCHEDULES, TRIGGERS, JOBS, JOB_SECRETS, SHARED_SECRETS)


def definition_ranges(namespace: str) -> list[KeyRange]:
    """Return the keys of a namespace's sources, jobs, scripts, secrets, schedules and triggers."""
    roots = (*(kind.root for kind in _KINDS), SCRIPTS_PREFIX.decode())
    return [KeyRange.prefix(f"{root}{namespace}/".encode()) for root in roots]


def record_ranges(namespace: str) -> list[KeyRange]:
    """Return the ranges with the keys `NAMESPACE/NAME/ID` of records about triggers and jobs.

    They also have the keys `NAME/ID` of a global object that is called like the namespace.
    """
    prefixes = (DELIVERIES.prefix, FAILURES_PREFIX)
    return [KeyRange.prefix(prefix + f"{namespace}/".encode()) for prefix in prefixes]
