"""The stored record that all operations of the leader share."""

from __future__ import annotations

import hashlib
from datetime import datetime
from typing import Final, Literal

import msgspec

from decube.model.operations import OperationPhase, OperationStatus

OPERATION_ID: Final = r"[0-9]{8}-[0-9]{6}-[0-9a-f]{6}"
ATTEMPTS_MAX: Final = 3

Phase = Literal["Pending", "Running", "Succeeded", "Partial", "Failed", "Missing", "Deleting"]
"""`Partial` lacks something that `errors` names. The result of a `Missing` one is lost.

Of one that is `Deleting`, the leader removes the result, and then the row.
"""
_LOST_RESULTS: Final = {"Missing": "its result is missing", "Deleting": "it is being deleted"}


def new_operation_id(time: datetime, seed: str) -> str:
    """Return an id that sorts by time."""
    return f"{time:%Y%m%d-%H%M%S}-{hashlib.sha256(seed.encode()).hexdigest()[:6]}"


class Operation(msgspec.Struct, frozen=True, kw_only=True, tag_field="kind"):
    """Work of the leader. Each kind is a subclass with `tag=True`, whose new fields need defaults.

    `namespace` is empty for an operation of the cluster. `namespace_uid` tells the namespace from
    earlier ones of the same name. `updated_at` advances while it runs. A cancelled one is `Failed`,
    and names the user in `cancelled_by`. It counts its progress in bytes, or else in items.
    """

    id: str
    namespace: str
    namespace_uid: str
    user: str
    phase: Phase = "Pending"
    created_at: datetime
    updated_at: datetime
    finished_at: datetime | None = None
    attempts: int = 0
    step: str = ""
    done_bytes: int = 0
    total_bytes: int = 0
    done_items: int = 0
    total_items: int = 0
    stall: str = ""
    """Why it has not advanced since `stalled_at`, while it runs."""
    stalled_at: datetime | None = None
    errors: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    cancelled_by: str = ""
    token_id: str = ""
    """If it acts with the groups of a token: that token, whose revocation cancels it."""

    @property
    def is_active(self) -> bool:
        """Whether it waits or runs."""
        return self.phase in ("Pending", "Running")

    @property
    def kind_name(self) -> str:
        """The name of its kind for users, such as `backup`."""
        return type(self).__name__.lower()

    @property
    def subject(self) -> str:
        """What it works on, beyond its namespace."""
        return ""

    @property
    def command(self) -> str:
        """The command that shows the details of its kind."""
        return ""

    @property
    def item_unit(self) -> str:
        """What `done_items` counts, such as `pods`."""
        return "items"

    def status(self) -> OperationStatus:
        """Return what users see of operations of all kinds."""
        done, total, unit = self.done_bytes, self.total_bytes, "bytes"
        if self.total_items:
            done, total, unit = self.done_items, self.total_items, self.item_unit
        lost = _LOST_RESULTS.get(self.phase)
        return OperationStatus(
            kind=self.kind_name,
            id=self.id,
            namespace=self.namespace,
            namespace_uid=self.namespace_uid,
            subject=self.subject,
            user=self.user,
            phase=self._shown_phase(),
            step=self.step if self.is_active else "",
            done=done,
            total=total,
            unit=unit,
            stall=self.stall if self.is_active else "",
            errors=(lost, *self.errors) if lost else self.errors,
            notes=self.notes,
            attempts=self.attempts,
            created_at=self.created_at,
            finished_at=self.finished_at,
            on_failover=f"the next leader resumes it, in up to {ATTEMPTS_MAX} attempts in all",
            command=self.command,
        )

    def _shown_phase(self) -> OperationPhase:
        if self.phase == "Deleting" or (self.phase == "Failed" and self.cancelled_by):
            return "Cancelled"
        return "Failed" if self.phase == "Missing" else self.phase
