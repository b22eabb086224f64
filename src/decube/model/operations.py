"""A long operation of any kind, as the API, the command and the web page show it."""

from __future__ import annotations

from datetime import datetime
from typing import Final, Literal

import msgspec

OPERATIONS_PATH: Final = "/decube/v1/operations"

OperationPhase = Literal[
    "Pending", "Running", "Stopped", "Succeeded", "Partial", "Failed", "Cancelled"
]


class OperationStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a long operation. `namespace` is empty for one of the cluster.

    A `Stopped` one waits until somebody resumes or cancels it. A `Partial` one lacks what `errors`
    names. It has done `done` of `total`, counted in `unit`; a `total` of 0 is not known. `stall`
    says why it does not advance. `user` and the times are empty if its kind does not record them.

    `on_failover` says what becomes of it if its server fails. `cancel_obstacle` says why it cannot
    be cancelled, and is empty if it can. `command` shows the details of its kind.
    """

    kind: str
    id: str
    namespace: str = ""
    namespace_uid: str = ""
    subject: str = ""
    user: str = ""
    phase: OperationPhase
    step: str = ""
    done: int = 0
    total: int = 0
    unit: str = ""
    stall: str = ""
    errors: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    attempts: int = 0
    created_at: datetime | None = None
    finished_at: datetime | None = None
    on_failover: str = ""
    cancel_obstacle: str = ""
    command: str = ""

    @property
    def is_active(self) -> bool:
        """Whether it waits for its start, or runs."""
        return self.phase in ("Pending", "Running")

    @property
    def has_ended(self) -> bool:
        """Whether it neither is active nor can be resumed."""
        return not self.is_active and self.phase != "Stopped"

    @property
    def title(self) -> str:
        """Its name in messages, such as `backup 20270108-030000-5f0c1d`."""
        return f"{self.kind} {self.id}"


class OperationStatusList(msgspec.Struct, frozen=True, kw_only=True):
    """The first of `count` operations: those that have not ended, and then the newest.

    `warnings` name the kinds that could not be read.
    """

    operations: list[OperationStatus]
    count: int
    warnings: list[str] = []
