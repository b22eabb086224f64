"""The problems of sources, read from their status, so that all servers agree."""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.jobs.namespaces import namespace_of, short_name
from decube.jobs.sources.types import RESOURCE
from decube.model.problems import Problem

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.jobs.sources.types import Source

_OVERDUE: Final = timedelta(minutes=15)
_NAMES_MAX: Final = 5


def find_source_problems(source: Source, now: datetime) -> Iterator[Problem]:
    """Yield why a source is not in sync, and what stays although it has left the repository."""
    name, status = source.metadata.name, source.status
    problem = partial(
        Problem,
        kind="JobSource",
        resource=RESOURCE,
        name=short_name(name),
        namespace=namespace_of(name),
    )
    if failure := status.failure:
        subject = f"commit {failure.commit[:12]} was rejected: " if failure.commit else ""
        kept = f"its jobs stay at commit {status.commit[:12]}; " if status.commit else ""
        step = "push a correction" if failure.reason == "InvalidCommit" else "correct this"
        if failure.reason == "OwnerDenied":
            step = f"give {source.spec.user} the right, or own it with `decube jobs sources update`"
        yield problem(
            severity="error",
            reason=failure.reason,
            message=subject + failure.message,
            next_step=f"{kept}{step}; `decube jobs sources sync {name}` tries again",
            since=failure.since,
        )
    last = status.checked_at or source.metadata.creation_timestamp
    if now - datetime.fromisoformat(last) > _OVERDUE + timedelta(0, source.spec.interval_seconds):
        yield problem(
            severity="warning",
            reason="Overdue",
            message="no server syncs it",
            next_step="check that the leader runs jobs, and is of this release",
        )
    if status.left:
        more = ", ..." if len(status.left) > _NAMES_MAX else ""
        yield problem(
            severity="warning",
            reason="LeftRepository",
            message=f"kept, but not in the repository: {', '.join(status.left[:_NAMES_MAX])}{more}",
            next_step=f"`decube jobs sources update {name} --prune` deletes them",
        )
