"""Tracks the progress and results of this server's snapshot operations, in memory.

An activity is the creation, verification or restore of one snapshot, with its progress and result.
The last `ENDED_MAX` results are kept, so that the API can report why an activity failed.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Literal, Self

from msgspec import UNSET

from decube.kit.durations import Duration
from decube.kit.errors import Closed, Conflict, Damaged, DecubeError, Internal
from decube.model.timestamps import rfc3339_micro
from decube.snapshots.types import SnapshotProgress, SnapshotView
from decube.store.types import CancelledTooLate

if TYPE_CHECKING:
    from collections.abc import Iterator
    from datetime import datetime
    from types import TracebackType

    from decube.kit.clock import Clock
    from decube.snapshots.manifest import Kind, Manifest

ENDED_MAX: Final = 32
_COMPLETE: Final = 100.0
# An estimate never reaches 100.
_ESTIMATE_MAX: Final = 99.0
# Below this percentage the speed is not known well enough.
_ESTIMATE_FROM: Final = 2.0

Phase = Literal["creating", "verifying", "restoring"]
Outcome = Literal["running", "completed", "failed"]


@dataclass(eq=False)
class Activity:
    """The progress of one snapshot operation. As a context manager, it records the outcome."""

    id: str
    phase: Phase
    clock: Clock
    name: str = ""
    kind: Kind = "manual"
    user: str = ""
    metadata: dict[str, str] = field(default_factory=dict)
    created_at: str = ""
    bytes_total: int = 0
    chunks_total: int = 0
    bytes_done: int = 0
    chunks_done: int = 0
    outcome: Outcome = "running"
    error: str = ""
    error_code: str = ""
    failed_at: str = ""
    ended_at: datetime | None = None
    cancelled_by: str = ""

    def __post_init__(self) -> None:
        self._started_s = self.clock.monotonic_s()
        self.started_at = self.clock.now()

    def advance(self, bytes_done: int, chunks_done: int) -> None:
        """Record how far the snapshot operation has progressed."""
        self.bytes_done = bytes_done
        self.chunks_done = chunks_done
        self.chunks_total = max(self.chunks_total, chunks_done)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        error_type: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Record the result, unless `fail` did."""
        if error is not None and not isinstance(error, CancelledTooLate):
            self.fail(error)
        elif self.outcome == "running":
            self.outcome, self.ended_at = "completed", self.clock.now()

    def fail(self, error: BaseException) -> None:
        """Record that the snapshot operation failed, and why."""
        self.outcome, self.ended_at = "failed", self.clock.now()
        self.failed_at = rfc3339_micro(self.ended_at)
        if isinstance(error, DecubeError):
            self.error, self.error_code = error.message, error.code
        elif isinstance(error, asyncio.CancelledError) and self.cancelled_by:
            self.error, self.error_code = f"{self.cancelled_by} has cancelled it", Conflict.code
        elif isinstance(error, asyncio.CancelledError):
            self.error, self.error_code = "the server stopped", Closed.code
        else:
            self.error, self.error_code = f"an internal error: {error!r}", Internal.code

    @property
    def elapsed_s(self) -> float:
        """The seconds since the snapshot operation started."""
        return self.clock.monotonic_s() - self._started_s

    @property
    def percent(self) -> float:
        """The progress of the snapshot operation in percent."""
        if self.outcome == "completed":
            return _COMPLETE
        share = self.bytes_done / self.bytes_total if self.bytes_total else 0.0
        return min(round(share * _COMPLETE, 1), _ESTIMATE_MAX)

    def progress(self) -> SnapshotProgress:
        """Return the progress of the snapshot operation, as the API reports it."""
        remaining = ""
        if self.outcome == "running" and self.percent >= _ESTIMATE_FROM:
            remaining_s = self.elapsed_s * (_COMPLETE - self.percent) / self.percent
            remaining = str(Duration.of_seconds(round(remaining_s)))
        return SnapshotProgress(
            id=self.id,
            phase=self.phase if self.outcome == "running" else self.outcome,
            progress=self.percent,
            chunks_total=self.chunks_total,
            chunks_uploaded=self.chunks_done,
            estimated_time_remaining=remaining,
            errors=[self.error] if self.error else [],
            error_code=self.error_code,
            failed_at=self.failed_at,
        )

    def view(self) -> SnapshotView:
        """Return the unfinished snapshot for the API."""
        return SnapshotView(
            id=self.id,
            name=self.name,
            status="failed" if self.outcome == "failed" else "creating",
            created_at=self.created_at,
            metadata=self.metadata,
            kind=self.kind,
            progress=self.percent,
            error=self.error,
        )


class Activities:
    """The running and recent snapshot operations of a server, the newest last."""

    def __init__(self) -> None:
        self._all: list[Activity] = []

    def __iter__(self) -> Iterator[Activity]:
        return iter(self._all)

    def add(self, activity: Activity) -> Activity:
        """Track a new snapshot operation, and forget the oldest finished ones."""
        finished = [earlier for earlier in self._all if earlier.outcome != "running"]
        for oldest in finished[: max(0, len(finished) - ENDED_MAX + 1)]:
            self._all.remove(oldest)
        self._all.append(activity)
        return activity

    def running(self, *phases: Phase) -> list[Activity]:
        """Return the running snapshot operations that are in one of these phases."""
        return [
            activity
            for activity in self._all
            if activity.outcome == "running" and activity.phase in phases
        ]

    def reject_while(self, phase: Phase) -> None:
        """Raise `Conflict`, with the snapshot's id, if an operation is running in this phase."""
        for activity in self.running(phase):
            raise Conflict(
                f"{phase} snapshot {activity.id} is in progress: try again when it has ended",
                id=activity.id,
            )

    def reject_while_in_use(self, snapshot_id: str) -> None:
        """Raise `Conflict` if a snapshot must not be deleted now."""
        for activity in self.running("creating", "verifying", "restoring"):
            if activity.id == snapshot_id:
                raise Conflict(
                    f"snapshot {snapshot_id} is in use ({activity.phase}): try again later"
                )

    def newest(self, snapshot_id: str) -> Activity | None:
        """Return the running operation on a snapshot, or else its last one."""
        matches = [activity for activity in self._all if activity.id == snapshot_id]
        matches.sort(key=lambda activity: activity.outcome == "running")
        return matches[-1] if matches else None

    def unfinished_creations(self) -> list[Activity]:
        """Return the snapshot creations that are running or have failed."""
        return [
            activity
            for activity in self._all
            if activity.phase == "creating" and activity.outcome != "completed"
        ]

    def drop(self, activity: Activity) -> None:
        """Stop tracking a snapshot operation."""
        self._all.remove(activity)

    def clear_failures(self, snapshot_id: str) -> None:
        """Forget the failed reads of a snapshot, after it was read completely without an error."""
        for activity in tuple(self._all):
            if (
                activity.id == snapshot_id
                and activity.outcome == "failed"
                and activity.phase != "creating"
            ):
                self._all.remove(activity)

    def drop_if_known_damaged(self, activity: Activity) -> None:
        """Forget a restore that skipped hash checks, if its snapshot is known to be damaged.

        Otherwise its success would hide the damage.
        """
        if any(
            earlier.id == activity.id and earlier.error_code == Damaged.code
            for earlier in self._all
        ):
            self.drop(activity)

    def forget(self, snapshot_id: str) -> bool:
        """Remove the results of a snapshot; return whether its creation had failed."""
        finished = [
            activity
            for activity in self._all
            if activity.id == snapshot_id and activity.outcome != "running"
        ]
        for activity in finished:
            self._all.remove(activity)
        return any(
            activity.phase == "creating" and activity.outcome == "failed" for activity in finished
        )


def view_of(manifest: Manifest, damage: str = "") -> SnapshotView:
    """Convert the manifest of a completed snapshot for the API."""
    return SnapshotView(
        id=manifest.id,
        name=manifest.name,
        status="completed",
        created_at=manifest.created_at,
        size_bytes=manifest.size_bytes,
        etcd_revision=manifest.etcd_revision,
        checksum=manifest.checksum,
        metadata=manifest.metadata,
        kind=manifest.kind,
        stored_bytes=manifest.stored_bytes,
        chunk_count=len(manifest.chunks),
        compression=manifest.compression,
        encryption=manifest.encryption,
        format_version=manifest.format_version,
        tool_version=manifest.tool_version,
        cluster_id=manifest.cluster_id,
        secret_id=manifest.secret_id or UNSET,
        error=damage,
        progress=_COMPLETE,
    )


def progress_of(manifest: Manifest) -> SnapshotProgress:
    """Return the progress of a completed snapshot."""
    return SnapshotProgress(
        id=manifest.id,
        phase="completed",
        progress=_COMPLETE,
        chunks_total=len(manifest.chunks),
        chunks_uploaded=len(manifest.chunks),
        estimated_time_remaining="0s",
        errors=[],
    )
