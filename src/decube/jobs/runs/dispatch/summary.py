"""The summary of a run that the watch cache decodes to save memory and CPU, and its indexes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.jobs.namespaces import namespace_of
from decube.jobs.protocol import IMAGES_FEATURE
from decube.jobs.runs.history import IN_DOUBT
from decube.jobs.runs.types import State
from decube.jobs.types import PRIORITY_DEFAULT
from decube.kit.errors import Corrupt
from decube.kit.text import escape_bytes

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.store.types import KeyValue


class _TaskSummary(msgspec.Struct, frozen=True, gc=False):
    image_name: str = ""
    requires: dict[str, str] = {}


class RunSpecSummary(msgspec.Struct, frozen=True, gc=False):
    """The fields of a run's spec that dispatch depends on."""

    job: str = ""
    user: str = ""
    schedule: str = ""
    priority: int = PRIORITY_DEFAULT
    limits: dict[str, int] = {}
    task: _TaskSummary = _TaskSummary()
    features: tuple[str, ...] = ()
    executor: str = ""
    is_workflow: bool = False
    parent: str = ""
    is_inline: bool = False


class _StepSummary(msgspec.Struct, frozen=True, gc=False):
    state: str = "WAITING"


class _RunStatusSummary(msgspec.Struct, frozen=True, gc=False):
    state: State = "PENDING"
    attempt: int = 0
    executor: str = ""
    session: str = ""
    assigned_at: str = ""
    not_before: str = ""
    is_blocked: bool = False
    cancelled_by: str = ""
    slots: tuple[str, ...] = ()
    is_restored: bool = False
    is_in_doubt: bool = False
    steps: tuple[_StepSummary, ...] = ()


class RunSummary(msgspec.Struct, frozen=True, gc=False):
    """The fields of a run that dispatch depends on."""

    spec: RunSpecSummary = RunSpecSummary()
    status: _RunStatusSummary = _RunStatusSummary()


_SUMMARY_DECODER: Final = msgspec.json.Decoder(RunSummary)


def decode_summary(row: KeyValue) -> RunSummary:
    """Decode the summary of a stored run. Raises `Corrupt`."""
    try:
        return _SUMMARY_DECODER.decode(row.value)
    except msgspec.DecodeError as error:
        raise Corrupt(f"the stored run {escape_bytes(row.key)} cannot be read: {error}") from error


def schedules_of(summary: RunSummary) -> Iterator[str]:
    """Index a run by its schedule, except a pending run that a store rollback left uncertain."""
    if summary.spec.schedule and not (
        summary.status.is_in_doubt and summary.status.state == "PENDING"
    ):
        yield summary.spec.schedule


def jobs_of(summary: RunSummary) -> Iterator[str]:
    """Index a run by its job's name."""
    yield summary.spec.job


def namespaces_of(summary: RunSummary) -> Iterator[str]:
    """Index a team's run by its namespace."""
    if namespace := namespace_of(summary.spec.job):
        yield namespace


def blocked_jobs_of(summary: RunSummary) -> Iterator[str]:
    """Index a run by its job's name if it waits for a prerequisite, such as a secret."""
    if summary.status.is_blocked:
        yield summary.spec.job


def needs_of(summary: RunSummary) -> Iterator[str]:
    """Index a pending run as `IMAGES_FEATURE` if it has an image."""
    spec, status = summary.spec, summary.status
    is_queued = status.state == "PENDING" and not status.is_in_doubt and not spec.is_workflow
    if is_queued and spec.task.image_name:
        yield IMAGES_FEATURE


def parents_of(summary: RunSummary) -> Iterator[str]:
    """Index the run of a step by the run of its workflow."""
    if summary.spec.parent:
        yield summary.spec.parent


def sessions_of(summary: RunSummary) -> Iterator[str]:
    """Index a dispatched run by its executor's session."""
    if summary.status.session and summary.status.state != "PENDING":
        yield summary.status.session


def states_of(summary: RunSummary) -> Iterator[str]:
    """Index a run by its state unless it is pending, and as `IN_DOUBT` after a store rollback."""
    if summary.status.state != "PENDING":
        yield summary.status.state
    if summary.status.is_in_doubt:
        yield IN_DOUBT
