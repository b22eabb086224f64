"""Adds the backups of applications to a server. Their code is loaded only once they are used."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from decube.access.permissions import Permission
from decube.access.users import ANONYMOUS
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kit.tasks import wait_at_most
from decube.kube.errors import StatusError
from decube.kube.kinds import NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from decube.model.reserved_keys import BACKUPS_PREFIX, IMAGES_PREFIX
from decube.operations.terms import run_in_each_term
from decube.serving.part import ClusterRoutes, Part, Task
from decube.serving.problem_source import ProblemSource
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.backups.leader import BackupLeader
    from decube.backups.needs import BackupsNeeds
    from decube.backups.server.repository import Secrets
    from decube.backups.server.service import BackupService
    from decube.backups.server.sessions import Session
    from decube.model.problems import Problem
    from decube.serving.operation_source import OperationSource

_POLL_S: Final = 5.0
_FIRST_ROW: Final = RangeRequest(range=KeyRange.prefix(BACKUPS_PREFIX), limit=1)
_FIRST_IMAGE: Final = RangeRequest(range=KeyRange.prefix(IMAGES_PREFIX), limit=1)


class BackupsPart(Part):
    """The routes, the leader's work, and the problems of backups."""

    def __init__(self, needs: BackupsNeeds) -> None:
        self._needs, self._store = needs, needs.store
        self._clock = SystemClock()
        self._started_at = self._clock.now().replace(microsecond=0)
        self._is_used = asyncio.Event()
        self._leader: BackupLeader | None = None
        needs.location.on_change(self._follow_location)

    @cached_property
    def service(self) -> BackupService:
        """The service, which is created on first use."""
        from decube.backups.server import context, records, service  # noqa: PLC0415 - only if used

        needs = self._needs
        dependencies = context.BackupContext(
            records=records.BackupRecords(self._store, self._clock),
            clock=self._clock,
            **self._location_fields(),
            peers=needs.peers,
            secrets=self._secrets,
            is_leader=needs.is_leader,
            has_defaults=needs.has_defaults,
            dial=needs.dial,
            find_unprotected=self._find_unprotected,
            find_running_action=needs.find_running_action,
            started_at=self._started_at,
            ownership=needs.ownership,
            on_backup=needs.on_backup,
            parse_cron=needs.parse_cron,
            images=needs.images,
            kubeconfig=needs.kubeconfig,
            ca_pem=needs.ca_pem,
            namespace_bytes_max=needs.settings.snapshot.backup_bytes_max,
            directory=needs.data_directory.absolute() / "backup-runs",
        )
        self._is_used.set()
        return service.BackupService(dependencies)

    def cluster_routes(self) -> Sequence[ClusterRoutes]:
        """Return the routes of commands, and those of restic."""
        return (
            ClusterRoutes(("backups",), self._load_routes),
            ClusterRoutes(("backup-repository",), self._load_repository_routes),
        )

    def _load_routes(self) -> object:
        from decube.backups import rest  # noqa: PLC0415 - only if used

        return rest.BackupRoutes(lambda: self.service, self._needs.find_namespace_uid)

    def _load_repository_routes(self) -> object:
        from decube.backups import repository_rest  # noqa: PLC0415 - only if used

        return repository_rest.RepositoryRoutes(self._find_session)

    def background_tasks(self) -> Sequence[Task]:
        """Return the task that works while this server leads."""
        return (Task("backups", self._lead),)

    def problem_sources(self) -> Sequence[ProblemSource]:
        """Return the source `backups`."""
        source = ProblemSource(
            name="backups",
            find=self._find_problems,
            permission=Permission("list", "backups"),
            admits=lambda user: user.name != ANONYMOUS.name,
            interval_s=_POLL_S,
            is_namespaced=True,
            needs_roles=True,
            resources=(PERSISTENT_VOLUME_CLAIMS.resource,),
        )
        return (source,)

    def operation_sources(self) -> Sequence[OperationSource]:
        """Return the operations of namespaces, and the recovery."""
        from decube.backups import operations  # noqa: PLC0415 - only if used

        return operations.operation_sources(self._store, self._clock)

    def _location_fields(self) -> dict[str, Any]:
        """Return the fields of the context that depend on the cluster's location."""
        location, server = self._needs.location, self._needs.settings.node.id
        return {
            "location": location.current,
            "location_name": location.name,
            "server": "" if location.url else server,
            "own_disk": (server, location.own) if location.url else None,
            "earlier": {e.name: e for e in location.earlier if e.name != location.own.url},
        }

    def _follow_location(self) -> None:
        if self._is_used.is_set():
            context = replace(self.service.context, **self._location_fields())
            self.service.use(context)
            if self._leader is not None:
                self._leader.use(context)

    def _find_session(self, token: str) -> Session | None:
        """Return the session of restic that has a token."""
        return self.service.context.find_session(token) if self._is_used.is_set() else None

    def _secrets(self) -> Secrets:
        """Return the cluster secret, for new machines, and a key that outlasts its rotation."""
        from decube.backups.server.repository import Secrets  # noqa: PLC0415 - only if used

        keyring = self._needs.keyring
        keys, supplied = keyring.keys.kubernetes, keyring.sources.read()
        lasting = keyring.versions("secrets").active
        current = tuple(filter(None, (keyring.cluster_secret, lasting)))
        return Secrets(current, (*supplied.candidates, *keys))

    async def _lead(self) -> None:
        await self._needs.wait_until_ready()
        while not self._is_used.is_set() and not await self._has_work():
            await wait_at_most(self._is_used.wait(), _POLL_S)
        await run_in_each_term(self._work_for_term, self.service.context.is_leader, self._clock)

    async def _work_for_term(self) -> None:
        from decube.backups.leader import BackupLeader  # noqa: PLC0415 - only if used

        self._leader = BackupLeader(self.service.context)
        await self._leader.run()

    async def _has_work(self) -> bool:
        """Return whether there are rows, or data for the default schedule."""
        with suppress(DecubeError, StatusError):  # The store's failure has its own reports.
            if (await self._store.range(_FIRST_ROW)).kvs:
                return True
            if self._needs.has_defaults():
                claims = await self._needs.listers.list_objects(PERSISTENT_VOLUME_CLAIMS)
                return bool(claims or (await self._store.range(_FIRST_IMAGE)).kvs)
        return False

    async def _find_unprotected(self) -> list[Problem]:
        return [*await self._needs.find_missing_copies(), *await self._find_problems()]

    async def _find_problems(self) -> list[Problem]:
        listers = self._needs.listers
        claims = await listers.list_objects(PERSISTENT_VOLUME_CLAIMS)
        if not claims and not (await self._store.range(_FIRST_ROW)).kvs:
            return []
        from decube.backups.recovery.problems import find_recovery_problems  # noqa: PLC0415
        from decube.backups.server import problems, records, stall_problems  # noqa: PLC0415 - rare
        from decube.backups.server.restoring import scheduled  # noqa: PLC0415

        rows = records.BackupRecords(self._store, self._clock)
        operations = await rows.operations()
        names = {claim["metadata"]["namespace"] for claim in claims}
        state = problems.ClusterState(
            self._clock.now(),
            await rows.backups(),
            await rows.schedules(),
            await listers.list_objects(NAMESPACES),
            claims,
            await listers.list_objects(PERSISTENT_VOLUMES),
            [pod for name in names for pod in await listers.list_objects(PODS, name)],
            self._needs.parse_cron,
        )
        stalls = stall_problems.find_stall_problems(state.now, operations)
        rehearsals = scheduled.find_rehearsal_problems(operations, state.namespaces)
        recovery = await find_recovery_problems(self._store, state.now)
        return [*problems.find_problems(state), *stalls, *rehearsals, *recovery]
