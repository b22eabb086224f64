"""What this server keeps of each unfinished run: its JSON, and the few fields that decide."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Corrupt
from decube.kit.escaping import escaped
from decube.parts.jobs.runs.types import State
from decube.parts.jobs.types import PRIORITY_DEFAULT

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.store.types import KeyValue


class _Task(msgspec.Struct, frozen=True):
    requires: dict[str, str] = {}


class _Spec(msgspec.Struct, frozen=True):
    job: str = ""
    user: str = ""
    schedule: str = ""
    priority: int = PRIORITY_DEFAULT
    limits: dict[str, int] = {}
    task: _Task = _Task()


class _Status(msgspec.Struct, frozen=True, gc=False):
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


class RunView(msgspec.Struct, frozen=True):
    """The fields of a run that its assignment depends on."""

    spec: _Spec = _Spec()
    status: _Status = _Status()


_DECODER: Final = msgspec.json.Decoder(RunView)


def view_of(row: KeyValue) -> RunView:
    """Read a row. Raises `Corrupt`."""
    try:
        return _DECODER.decode(row.value)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Corrupt(f"the stored run {escaped(row.key)} cannot be read: {error}") from error


def schedules_of(view: RunView) -> Iterator[str]:
    """Return the schedule of a run that has one. A queued run in doubt blocks no later times."""
    if view.spec.schedule and not (view.status.is_in_doubt and view.status.state == "PENDING"):
        yield view.spec.schedule


def blocked_jobs_of(view: RunView) -> Iterator[str]:
    """Return the job of a run that waits for something that is missing."""
    if view.status.is_blocked:
        yield view.spec.job


def sessions_of(view: RunView) -> Iterator[str]:
    """Return the session of a run that an executor has."""
    if view.status.session and view.status.state != "PENDING":
        yield view.status.session
