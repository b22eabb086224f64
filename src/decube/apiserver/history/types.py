"""The requests and responses of the history API. Fields with their default value are omitted."""

from __future__ import annotations

from typing import Annotated, Any, Literal

import msgspec

from decube.model.run_tokens import ActingRun

EntryType = Literal["Created", "Updated", "StatusUpdated", "Terminating", "Deleted", "Oldest"]
"""`Oldest` is the state of an object where the retained history begins."""


class _HistoryApiTypeBase(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    pass


class FieldChange(_HistoryApiTypeBase, frozen=True):
    """A changed field, such as `spec.containers[web].image`. A Secret's values are omitted."""

    path: str
    operation: Literal["add", "replace", "remove"]
    before: Any = msgspec.UNSET
    after: Any = msgspec.UNSET
    is_hidden: bool = False


class TimelineEntry(_HistoryApiTypeBase, frozen=True, kw_only=True):
    """One write in an object's change history: its revision, field manager and changed fields."""

    revision: int
    type: EntryType
    api_version: str
    kind: str
    resource: str
    namespace: str = ""
    name: str
    previous_revision: int = 0
    """The revision to revert to in order to undo this write and all later ones."""
    manager: str = ""
    run: ActingRun | None = None
    """The run of a job that has made the write."""
    time: str = ""
    """The time of the write, if it is known to the second. Otherwise it may have bounds."""
    not_before: str = ""
    not_after: str = ""
    changes: list[FieldChange]
    omitted_changes: int = 0
    error: str = ""
    """Why the changes are unknown: this version or the previous one is unreadable."""


class Timeline(_HistoryApiTypeBase, frozen=True, kw_only=True):
    """A page of change history, newest first. It can be empty and still have a continue token."""

    items: list[TimelineEntry]
    continue_token: str = msgspec.field(default="", name="continue")
    compacted_revision: int = 0
    """The store has discarded the changes up to this revision."""
    complete_since: str = ""
    """A time since which no change was discarded, if the server knows one."""
    forbidden_resources: list[str] = []
    """The resources that a namespace's timeline leaves out, because the user may not watch them."""


class RevertRequest(_HistoryApiTypeBase, frozen=True, forbid_unknown_fields=True):
    """A request to revert an object to the state that it had at `revision`.

    `resource_version` is an optional precondition: the revert fails if anything but the object's
    status has changed since that version. The value "0" requires that the object does not exist.
    """

    revision: Annotated[int, msgspec.Meta(ge=1, lt=2**63 - 1)]
    resource_version: Annotated[str, msgspec.Meta(pattern=r"\A[0-9]{0,18}\Z")] = ""


class RevertResult(_HistoryApiTypeBase, frozen=True, kw_only=True):
    """The fields that a revert changed.

    After a dry run, pass `resource_version` as the precondition of the real revert.
    """

    resource_version: str
    is_created: bool
    changes: list[FieldChange]
    omitted_changes: int = 0
