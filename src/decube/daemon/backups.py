"""Adds the backups of applications to a server. Their code is loaded only once they are used."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Final

from decube.access.permissions import Permission
from decube.access.users import ANONYMOUS
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError
from decube.kit.tasks import cancel_and_wait, wait_at_most
from decube.kube.errors import StatusError
from decube.kube.kinds import NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS
from decube.model.reserved_keys import BACKUPS_PREFIX
from decube.serving.part import Part, Task
from decube.serving.problem_source import ProblemSource
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from decube.apiserver.identity.files import CredentialFileWriter
    from decube.backups.server.context import AgentLink
    from decube.backups.server.repository import Secrets
    from decube.backups.server.service import BackupService
    from decube.backups.server.sessions import Session
    from decube.daemon.node_state import NodeState
    from decube.images.server.service import ImageService
    from decube.keyring.service import Keyring
    from decube.kit.cron import CronSchedule
    from decube.model.problems import Problem
    from decube.orchestrator.part import KubernetesControlPlanePart
    from decube.store.protocol import Store

_POLL_S: Final = 5.0
_ROLE_POLL_S: Final = 0.5
_FIRST_ROW: Final = RangeRequest(range=KeyRange.prefix(BACKUPS_PREFIX), limit=1)


class BackupsPart(Part):
    """The service for the Kubernetes port, the leader's work, and the problems of backups."""

    def __init__(  # noqa: PLR0913, PLR0917 - one argument per dependency
        self,
        node: NodeState,
        store: Store,
        data_directory: Path,
        control_plane: KubernetesControlPlanePart,
        files: CredentialFileWriter,
        keyring: Keyring,
        images: Callable[[], ImageService],
    ) -> None:
        self._node, self._store, self._data_directory = node, store, data_directory
        self._control_plane, self._files, self._keyring = control_plane, files, keyring
        self._images = images
        self._clock = SystemClock()
        self._is_used = asyncio.Event()
        control_plane.serve_backups(lambda: self.service, self._find_session)

    @cached_property
    def service(self) -> BackupService:
        """The service, which is created on first use. Raises `Invalid` for a wrong location."""
        from decube.backups.server import context, records, service  # noqa: PLC0415 - only if used
        from decube.snapshots.locations import open_location  # noqa: PLC0415

        node, settings = self._node, self._node.settings.snapshot
        url = settings.location or str(self._data_directory)
        dependencies = context.BackupContext(
            records=records.BackupRecords(self._store, self._clock),
            clock=self._clock,
            location=open_location(url, os.environ, metadata_allowed=settings.metadata_credentials),
            server="" if settings.location else node.settings.node.id,
            peers=lambda: node.peer_directories(),  # noqa: PLW0108 - the attribute is replaced
            secrets=self._secrets,
            is_leader=lambda: node.leadership.is_leader,
            dial=self._dial,
            parse_cron=_parse_cron,
            images=self._images,
            kubeconfig=self._files.kubeconfig,
            ca_pem=lambda: self._files.identity.ca_bundle,
            namespace_bytes_max=settings.backup_bytes_max,
            directory=self._data_directory.absolute() / "backup-runs",
        )
        self._is_used.set()
        return service.BackupService(dependencies)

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
        )
        return (source,)

    def _find_session(self, token: str) -> Session | None:
        return self.service.context.find_session(token) if self._is_used.is_set() else None

    def _secrets(self) -> Secrets:
        """Return the cluster secret, for new machines, and a key that outlasts its rotation."""
        from decube.backups.server.repository import Secrets  # noqa: PLC0415 - only if used

        keys, supplied = self._keyring.keys.kubernetes, self._keyring.sources.read()
        lasting = self._keyring.versions("secrets").active
        current = tuple(filter(None, (self._keyring.cluster_secret, lasting)))
        return Secrets(current, (*supplied.candidates, *keys))

    async def _dial(self, node: str) -> AgentLink | None:
        task = {"kind": "backup", "method": "POST", "pod": {"namespace": "", "name": "", "uid": ""}}
        try:
            return await self._control_plane.agents.request_dial_back_connection(
                node, {**task, "container": "", "query": "", "headers": {}}
            )
        except StatusError:
            return None

    async def _lead(self) -> None:
        await self._control_plane.wait_until_ready()
        while not self._is_used.is_set() and not await self._has_rows():
            await wait_at_most(self._is_used.wait(), _POLL_S)
        from decube.backups.server.leader import BackupLeader  # noqa: PLC0415 - only if used

        context = self.service.context
        while True:
            while not context.is_leader():
                await self._clock.sleep(_ROLE_POLL_S)
            term = asyncio.create_task(BackupLeader(context).run(), name="backups-leader")
            try:
                while context.is_leader():
                    if (await asyncio.wait([term], timeout=_ROLE_POLL_S))[0]:
                        return term.result()
            finally:
                await cancel_and_wait(term)

    async def _has_rows(self) -> bool:
        with suppress(DecubeError):  # The store's failure has its own reports.
            return bool((await self._store.range(_FIRST_ROW)).kvs)
        return False

    async def _find_problems(self) -> list[Problem]:
        listers = self._control_plane.listers
        claims = await listers.list_objects(PERSISTENT_VOLUME_CLAIMS)
        if not claims and not (await self._store.range(_FIRST_ROW)).kvs:
            return []
        from decube.backups.server import problems, records  # noqa: PLC0415 - only with volumes

        rows = records.BackupRecords(self._store, self._clock)
        names = {claim["metadata"]["namespace"] for claim in claims}
        state = problems.ClusterState(
            self._clock.now(),
            await rows.backups(),
            await rows.schedules(),
            await listers.list_objects(NAMESPACES),
            claims,
            await listers.list_objects(PERSISTENT_VOLUMES),
            [pod for name in names for pod in await listers.list_objects(PODS, name)],
            _parse_cron,
        )
        return problems.find_problems(state)


def _parse_cron(expression: str, zone: str) -> CronSchedule:
    """Schedules of backups have the syntax and the messages of those of jobs."""
    from decube.jobs.schedules.recurrence import parse_cron  # noqa: PLC0415 - only with schedules

    return parse_cron(expression, zone)
