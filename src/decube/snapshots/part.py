"""The snapshots part: REST routes, gRPC calls, and the task of the schedule."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

import structlog

from decube.access.permissions import LimitedPermission, Permission, Verb
from decube.archives.chunks import ChunkFormat
from decube.archives.location.distributed import DistributedLocation
from decube.archives.location.protocol import PEER_UNREACHABLE
from decube.archives.settings import identity_matches_recipients
from decube.config.local_files import SNAPSHOTS_REMEDY
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kit.version import product_version
from decube.serving.part import GrpcCall, Part, Task
from decube.serving.problem_source import ProblemSource
from decube.serving.rest.routing import RestRoutes, RestStreams
from decube.snapshots.anonymous import AnonymousLimits
from decube.snapshots.api.rest import STREAMED_SUFFIX, SnapshotRoutes, refine_schemas
from decube.snapshots.dependencies import ServerRole, SnapshotDependencies, SnapshotOptions
from decube.snapshots.locations import FOLDER, SnapshotIndex, open_configured_location, open_history
from decube.snapshots.metrics import SnapshotMetrics
from decube.snapshots.problems import (
    RECENT_COUNT,
    BackupState,
    describe_failed_location,
    find_anonymous_backups,
    find_failed_backup,
    find_old_backup,
)
from decube.snapshots.service import Snapshots
from decube.snapshots.tasks.schedule import SchedulePlan, SnapshotSchedule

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
        location, recipients = open_configured_location(settings, data_directory)
        anonymous = AnonymousLimits(
            count_max=settings.anonymous_count_max,
            bytes_max=settings.anonymous_bytes_max,
            retention_s=settings.anonymous_retention.seconds or math.inf,
            directory=location.files.path(FOLDER) if location.files else None,
            scheduled_count=settings.retention_count if settings.enabled else 0,
        )
        # The data directory is locked by this process.
        self._is_exclusive = not settings.location and role.peers is None
        self._history = open_history(settings, data_directory, location)
        self._history.record()
        location = self._history.combined_with(location, role.peers)
        self._is_shared = "://" in settings.location or isinstance(location, DistributedLocation)
        index = SnapshotIndex(location)
        if isinstance(location, DistributedLocation):
            index.absence_hint = (
                f"a server that is down may have it; to avoid that, {SNAPSHOTS_REMEDY}"
            )
        identity_file = settings.encryption.identity_file
        if recipients is not None and not identity_matches_recipients(recipients, identity_file):
            _log.warning(
                "new snapshots cannot be restored in place: the key file belongs to no recipient",
                setting="snapshot.encryption.identity_file",
            )
        self._service = Snapshots(
            SnapshotDependencies(
                source=store,
                index=index,
                restore=role.restore,
                check_role=role.check_role,
                keys=role.keys,
                recovery=role.recovery,
                metrics=SnapshotMetrics(metrics),
            ),
            SnapshotOptions(
                form=ChunkFormat("zstd" if settings.compression else "none", recipients),
                identity_file=identity_file,
                tool_version=product_version(),
                anonymous=anonymous,
            ),
        )

    def rest_routes(self, streams: RestStreams) -> RestRoutes:  # noqa: ARG002
        """Return the routes below `/api/v1/snapshots`."""
        return RestRoutes(
            SnapshotRoutes(self._service, self._role.limits),
            refine_schemas=refine_schemas,
            streamed_suffixes=(STREAMED_SUFFIX,),
        )

    def grpc_methods(self) -> Mapping[str, GrpcCall]:
        """Return the gRPC methods for snapshots, by name."""
        from decube.snapshots.api.grpc import SnapshotCalls  # noqa: PLC0415 - optional

        snapshots = SnapshotCalls(self._service, self._role.limits)

        def call(run: Call, verb: Verb, name: str = "", resource: str = "snapshots") -> GrpcCall:
            return GrpcCall(run=run, permission=Permission(verb, resource), name=name)

        return {
            "CreateSnapshot": GrpcCall(
                run=snapshots.create_snapshot,
                permission=LimitedPermission("create", "snapshots"),
                gets_caller=True,
            ),
            "GetSnapshot": call(snapshots.get_snapshot, "get", "id"),
            "ListSnapshots": call(snapshots.list_snapshots, "list"),
            "RestoreSnapshot": call(
                snapshots.restore_snapshot, "create", "snapshot_id", "snapshots/restore"
            ),
            "DeleteSnapshot": call(snapshots.delete_snapshot, "delete", "id"),
        }

    def background_tasks(self) -> Sequence[Task]:
        """Return the task that creates snapshots on a schedule and deletes old ones."""
        settings = self._settings
        plan = SchedulePlan(
            interval_s=settings.interval.seconds if settings.enabled else None,
            retention_count=settings.retention_count,
            exclusive=self._is_exclusive and self._history.changed_at is None,
            location_changed_at=self._history.changed_at,
        )
        schedule = SnapshotSchedule(self._service, self._store, plan, self._role.is_leader)
        return (Task("snapshots", schedule.run),)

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
            *find_anonymous_backups(state, self._service.anonymous_rejection),
            *await self._history.find_problems(FOLDER, "snapshots"),
        ]
        # Only the leader takes snapshots, so a directory of another server need not have any.
        if self._settings.enabled and (self._is_shared or self._role.is_leader()):
            state = state._replace(revision=revision)
            problems += find_old_backup(state, self._settings)
        return problems

    async def close(self) -> None:
        """Cancel the snapshot that is being created, and fail the requests that wait for it."""
        await self._service.close()
