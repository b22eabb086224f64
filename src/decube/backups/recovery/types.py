"""The record of a recovery. A cluster has at most one: that of the snapshot it started from."""

from __future__ import annotations

from datetime import datetime  # noqa: TC003 - msgspec reads the annotations
from typing import Final, Literal

from decube.backups.types import Record
from decube.model.operations import OperationStatus

RECOVERY_PATH: Final = "_/recovery"
"""Below `BACKUPS_PATH`."""
REPEAT: Final = "repeat `decube install --restore`"


class Gap(Record, frozen=True):
    """Something that has not come back."""

    subject: str
    problem: str
    next_step: str


class Recovery(Record, frozen=True, kw_only=True):
    """The recovery of a cluster whose store was restored on the machine `node`, at `host`.

    It is `Pending` until that machine is installed, and `Partial` if it has ended with `gaps`.
    """

    phase: Literal["Pending", "Running", "Succeeded", "Partial"] = "Pending"
    created_at: datetime
    user: str = ""
    """Who has started it, or has repeated it last."""
    snapshot: str
    snapshot_at: datetime
    location: str = ""
    """The URL of the snapshot's location; "" if its backups were copied to the server's disk."""
    node: str
    host: str
    keeps_objects: bool = False
    """Whether the user has chosen the snapshot, so that no newer backup replaces its objects."""
    unused_volumes: tuple[str, ...] = ()
    """The PersistentVolumes that no pod had used at the time of the snapshot."""
    survivors: tuple[str, ...] = ()
    """The nodes that have reported since. No repetition takes them for lost."""
    lost_nodes: tuple[str, ...] = ()
    updated_namespaces: tuple[str, ...] = ()
    """Those that have got the objects of a newer backup, which happens only once."""
    data_at: dict[str, datetime] = {}  # noqa: RUF012 - msgspec copies it
    """By namespace, the time of the oldest backup whose files it has got."""
    step: str = ""
    stall: str = ""
    """Why one of its operations does not advance."""
    done_bytes: int = 0
    total_bytes: int = 0
    urls: tuple[str, ...] = ()
    """The sites that have responded."""
    gaps: tuple[Gap, ...] = ()
    notes: tuple[str, ...] = ()

    @property
    def is_active(self) -> bool:
        """Whether it waits or runs. Meanwhile no backup is taken or deleted."""
        return self.phase in ("Pending", "Running")

    def status(self) -> OperationStatus:
        """Return what users see of it among all operations."""
        return OperationStatus(
            kind="recovery",
            id=f"recovery-{self.created_at:%Y%m%d-%H%M%S}",
            subject=f"from the snapshot {self.snapshot}",
            user=self.user,
            phase=self.phase,
            step=self.step,
            done=self.done_bytes,
            total=self.total_bytes,
            unit="bytes",
            stall=self.stall,
            errors=tuple(f"{gap.subject}: {gap.problem}; {gap.next_step}" for gap in self.gaps),
            notes=self.notes,
            created_at=self.created_at,
            on_failover="the next leader resumes it",
            cancel_obstacle="applications would start without their files; "
            "you can cancel the restores and moves that it starts",
        )
