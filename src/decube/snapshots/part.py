"""The snapshots part: REST routes, gRPC calls, and the task of the schedule."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import structlog

from decube.access.permissions import Permission, Verb
from decube.archives.chunks import ChunkFormat
from decube.archives.location.distributed import DistributedLocation
from decube.archives.location.protocol import PEER_UNREACHABLE
from decube.archives.settings import identity_matches_recipients
from decube.config.local_files import SNAPSHOTS_REMEDY
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kit.version import product_version
from decube.serving.operation_source import Cancellation, OperationSource
from decube.serving.part import GrpcCall, Part, Task
from decube.serving.problem_source import ProblemSource
from decube.serving.rest.routing import RestRoutes, RestStreams
from decube.snapshots.api.rest import STREAMED_SUFFIX, SnapshotRoutes, refine_schemas
from decube.snapshots.cluster_location import ClusterLocation
from decube.snapshots.dependencies import ServerRole, SnapshotDependencies, SnapshotOptions
from decube.snapshots.locations import SnapshotIndex
from decube.snapshots.metrics import SnapshotMetrics
from decube.snapshots.operations import KINDS
from decube.snapshots.owner import SnapshotOwner
from decube.snapshots.ownership import Ownership
from decube.snapshots.problems import (
    RECENT_COUNT,
    BackupState,
    describe_failed_location,
    find_failed_backup,
    find_foreign_snapshots,
    find_old_backup,
)
from decube.snapshots.service import Snapshots
from decube.snapshots.tasks.schedule import FIRST_DELAY_S, SchedulePlan, SnapshotSchedule

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

    from prometheus_client import CollectorRegistry

    from decube.config.sections.snapshot import SnapshotSettings
    from decube.model.problems import Problem
    from decube.serving.part import Call
    from decube.store.protocol import Store

_PROBLEMS_INTERVAL_S: Final = 10.0
"""Buckets charge for each listing."""
_log = structlog.get_logger("decube.snapshots")


class SnapshotsPart(Part):
    """Snapshots of a store, created on request, and on a schedule while this server leads.

    Raises `Invalid` for a location or a key that cannot be used.
    """

    def __init__(
        self,
        store: Store,
        settings: SnapshotSettings,
        data_directory: Path,
        metrics: CollectorRegistry,
        role: ServerRole,
    ) -> None:
        self._store = store
        self._settings = settings
        self._role = role
        self._clock = SystemClock()
        self._started_s = self._clock.monotonic_s()
        self._location = location = role.location or ClusterLocation(settings, data_directory)
        ownership = role.ownership or Ownership(data_directory)
        if settings.location:
            ownership.inherit(self._clock.now())
        location.history.record()
        self._owner, recipients = SnapshotOwner(ownership, location), location.recipients
        identity_file = settings.encryption.identity_file
        if recipients is not None and not identity_matches_recipients(recipients, identity_file):
            _log.warning(
                "new snapshots cannot be restored in place: the key file belongs to no recipient",
                setting="snapshot.encryption.identity_file",
            )
        self._service = Snapshots(
            SnapshotDependencies(
                source=store,
                index=SnapshotIndex(location.current),
                owner=self._owner,
                restore=role.restore,
                check_role=role.check_role,
                keys=role.keys,
                recovery=role.recovery,
                metrics=SnapshotMetrics(metrics),
            ),
            SnapshotOptions(
                form=ChunkFormat("zstd" if settings.compression else "none", recipients),
                identity_file=identity_file,
                encryption=settings.encryption,
                tool_version=product_version(),
            ),
        )
        self._schedule = SnapshotSchedule(self._service, store, self._plan(), role.is_leader)
        self.follow_backups = self._schedule.follow_backups
        self._use_location()
        location.on_change(self._use_location)
        location.on_change(lambda: self._schedule.use(self._plan()))

    def _use_location(self) -> None:
        index = self._service.index
        index.location = self._location.combined(self._role.peers)
        is_distributed = isinstance(index.location, DistributedLocation)
        self._is_shared = "://" in self._location.url or is_distributed
        hint = f"a server that is down may have it; to avoid that, {SNAPSHOTS_REMEDY}"
        index.absence_hint = hint if is_distributed else ""

    def _plan(self) -> SchedulePlan:
        settings, location = self._settings, self._location

        def first_delay_s() -> float | None:
            if location.record is not None:
                return 0.0
            return FIRST_DELAY_S if self._role.starts_early() else None

        return SchedulePlan(
            interval_s=settings.interval.seconds if settings.enabled else None,
            retention_count=settings.retention_count,
            periods=settings.periods,
            first_delay_s=first_delay_s,
            # The data directory is locked by this process.
            exclusive=not (location.url or self._role.peers or location.changed_at),
            location_changed_at=location.changed_at,
        )

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the routes below `/api/v1/snapshots`."""
        return RestRoutes(
            SnapshotRoutes(self._service),
            refine_schemas=refine_schemas,
            streamed_suffixes=(STREAMED_SUFFIX,),
        )

    def grpc_methods(self) -> Mapping[str, GrpcCall]:
        """Return the gRPC methods for snapshots, by name."""
        from decube.snapshots.api.grpc import SnapshotCalls  # noqa: PLC0415 - optional

        snapshots = SnapshotCalls(self._service)

        def call(run: Call, verb: Verb, name: str = "") -> GrpcCall:
            return GrpcCall(run=run, permission=Permission(verb, "snapshots"), name=name)

        return {
            "CreateSnapshot": GrpcCall(
                run=snapshots.create_snapshot,
                permission=Permission("create", "snapshots"),
                gets_caller=True,
            ),
            "GetSnapshot": call(snapshots.get_snapshot, "get", "id"),
            "ListSnapshots": call(snapshots.list_snapshots, "list"),
            "RestoreSnapshot": GrpcCall(
                run=snapshots.restore_snapshot,
                permission=Permission("create", "snapshots/restore"),
                name="snapshot_id",
                gets_caller=True,
            ),
            "DeleteSnapshot": call(snapshots.delete_snapshot, "delete", "id"),
        }

    def background_tasks(self) -> Sequence[Task]:
        """Return the task that creates snapshots on a schedule and deletes old ones."""
        return (Task("snapshots", self._schedule.run),)

    def operation_sources(self) -> Sequence[OperationSource]:
        """Return the creations, verifications and restores of this server."""
        source = OperationSource(
            kinds=tuple(KINDS.values()),
            find=self._service.statuses,
            permission=Permission("list", "snapshots"),
            cancellation=Cancellation(Permission("delete", "snapshots"), self._service.cancel),
        )
        return (source,)

    def problem_sources(self) -> Sequence[ProblemSource]:
        """Return the source `snapshots`."""
        source = ProblemSource(
            name="snapshots",
            find=self._find_problems,
            permission=Permission("list", "snapshots"),
            interval_s=_PROBLEMS_INTERVAL_S,
            is_local=True,
            is_over=self._is_problem_over,
        )
        return (source,)

    async def _is_problem_over(self, problem: Problem) -> bool:
        """Only memory has failures and damage, so they end with a good snapshot after them."""
        if problem.reason not in ("BackupFailed", "BackupDamaged", "NoBackup"):
            return True
        if problem.reason == "NoBackup" and not self._settings.enabled:
            return True
        snapshots = (await self._service.list_own(RECENT_COUNT)).snapshots
        good = next((view for view in snapshots if view.is_restorable), None)
        return good is not None and good.name != problem.name and good.created_at >= problem.since

    async def _find_problems(self) -> list[Problem]:
        revision = (await self._store.status()).revision
        try:
            snapshots = (await self._service.list_own(RECENT_COUNT)).snapshots
        except DecubeError as error:
            if error.details.get("reason") == PEER_UNREACHABLE:
                raise
            return [describe_failed_location(self._service.last_failure(), error.message)]
        uptime_s = self._clock.monotonic_s() - self._started_s
        state = BackupState(snapshots, None, uptime_s, self._clock.now())
        problems = [
            *find_failed_backup(state),
            *await self._location.find_problems(),
        ]
        if self._role.is_leader() and (last := self._owner.last_sorted).foreign:
            # They may have been adopted since the schedule has listed them.
            again = await self._owner.sort(self._service.index, [*last.own, *last.foreign])
            problems += find_foreign_snapshots(again, state.now)
        # Only the leader takes snapshots, so a directory of another server need not have any.
        if self._settings.enabled and (self._is_shared or self._role.is_leader()):
            state = state._replace(revision=revision)
            problems += find_old_backup(state, self._settings)
        return problems

    async def close(self) -> None:
        """Cancel the snapshot that is being created, and fail the requests that wait for it."""
        await self._service.close()
