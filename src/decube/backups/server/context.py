"""What the operations need of their server: the location, restic, agents and the API."""

from __future__ import annotations

import asyncio
import hashlib
import math
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, Protocol, cast, get_args

from decube.backups.protocol import Channel, RepositoryAccess
from decube.backups.repositories import FOLDER, Content, repository_folder
from decube.backups.restic import Restic
from decube.backups.server.repository import Repository, Secrets
from decube.backups.server.sessions import Mode, Session
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.client.kubernetes.own_api import connect
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.ids import RandomIds
from decube.kit.net.addresses import Address
from decube.kit.tasks import delay_cancellation

if TYPE_CHECKING:
    from collections.abc import (
        AsyncIterator,
        Awaitable,
        Callable,
        Collection,
        Iterable,
        Mapping,
        Sequence,
    )
    from datetime import datetime
    from pathlib import Path

    from decube.archives.location.distributed import PeerDirectory
    from decube.archives.location.earlier import EarlierLocation
    from decube.archives.location.protocol import Location
    from decube.backups.agent_link import AgentLink
    from decube.backups.server.records import BackupRecords
    from decube.client.kubernetes.client import KubernetesClient
    from decube.images.server.service import ImageService
    from decube.kit.clock import Clock
    from decube.kit.cron import CronSchedule
    from decube.model.problems import Problem

_DIAL_S_MAX: Final = 10.0
"""After a restart of the server or the agent, the agent connects within this time."""
_DIAL_INTERVAL_S: Final = 0.25
_CLOSE_S_MAX: Final = 5.0


class Ownership(Protocol):
    """Tells this cluster's backups in a shared location from those of its original or a copy."""

    async def claim(self, time: datetime) -> str:
        """Return the writer of a new backup."""

    async def own_writers(self, written: Iterable[tuple[str, datetime]]) -> set[str]:
        """Return this cluster's writers, given the writers and times of the known backups."""


@dataclass(frozen=True, kw_only=True)
class BackupContext:
    """The dependencies of backups. `server` is set if the location is its own data directory.

    Each server then has repositories of its own, since one that is spread over several disks would
    be lost with any of them. It reads those of its `peers`, which end with the copies on nodes. A
    change of the location replaces the context, so an operation ends where it has begun.
    """

    records: BackupRecords
    clock: Clock
    location: Location
    server: str
    peers: Callable[[], Sequence[PeerDirectory]]
    secrets: Callable[[], Secrets]
    is_leader: Callable[[], bool]
    ownership: Ownership
    on_backup: Callable[[], None]
    has_defaults: Callable[[], bool]
    dial: Callable[[str], Awaitable[AgentLink | None]]
    find_unprotected: Callable[[], Awaitable[Sequence[Problem]]]
    find_running_action: Callable[[], Awaitable[str]]
    started_at: datetime
    parse_cron: Callable[[str, str], CronSchedule]
    images: Callable[[], ImageService]
    kubeconfig: Path
    ca_pem: Callable[[], str]
    namespace_bytes_max: int
    directory: Path
    location_name: str = ""
    """The `Backup.location` of new backups, if it is more than the URL."""
    own_disk: tuple[str, Location] | None = None
    """The name and the data directory of this server, if that is no longer the location."""
    earlier: Mapping[str, EarlierLocation] = field(default_factory=dict)
    """The buckets and directories that the cluster has left, by their names."""
    _sessions: dict[bytes, Session] = field(default_factory=dict)

    def servers(self) -> list[str]:
        """Return all that can hold repositories, the current one first; see `Backup.holder`.

        "" is the current location, if that is shared.
        """
        own = self.own_disk[:1] if self.own_disk else ()
        return [self.server, *own, *(peer.name for peer in self.peers()), *self.earlier]

    def resolve(self, holder: str) -> str:
        """Return a holder as `servers` names it. An unknown location may have been copied here."""
        is_location = not holder or "/" in holder
        return self.server if is_location and holder not in self.earlier else holder

    def fields_of(self, holder: str) -> dict[str, Any]:
        """Return the fields by which a backup names one of `servers`."""
        if holder in self.earlier:
            return {"server": "", "location": holder}
        if holder and self.own_disk:
            return {"server": holder, "location": self.own_disk[1].url}
        return {"server": holder, "location": self.location_name or self.location.url}

    def files_of(self, holder: str) -> Location | PeerDirectory:
        """Return the files of a server or a location. Raises `Unavailable`."""
        if location := self._writable(holder):
            return location
        for peer in self.peers():
            if peer.name == holder:
                return peer
        raise Unavailable(f"the backup is on the disk of the server {holder}, which is not running")

    def _writable(self, holder: str) -> Location | None:
        holder = self.resolve(holder)
        if holder == self.server:
            return self.location
        if self.own_disk and holder == self.own_disk[0]:
            return self.own_disk[1]
        return cast("Location", self.earlier[holder].source) if holder in self.earlier else None

    def repository(self, namespace: str, content: Content, holder: str) -> Repository:
        """Return a repository of a namespace. Raises `Unavailable`."""
        folder = repository_folder(namespace, content)
        return Repository(self.files_of(holder), self._writable(holder), folder)

    async def namespaces(self, holder: str) -> Collection[str]:
        """List the folders of a holder. An earlier location that is down fails quickly."""
        if holder in self.earlier:
            await self.earlier[holder].require_listing(FOLDER)
        return await self.files_of(holder).list_folders(FOLDER)

    async def manifests(self, namespace: str, holder: str) -> dict[str, int]:
        """List the manifests of a namespace's backups. It fails like `namespaces`."""
        if holder in self.earlier:
            await self.earlier[holder].require_listing(FOLDER)
        return await self.repository(namespace, "objects", holder).list("snapshots")

    def stalls_in(self, namespace: str) -> list[str]:
        """Return why transfers from or to the repositories of a namespace do not advance."""
        folders = {repository_folder(namespace, content) for content in get_args(Content)}
        own = (s for s in self._sessions.values() if s.repository.folder in folders)
        return [session.stall for session in own if session.stall]

    def find_session(self, token: str) -> Session | None:
        """Return the open session with a token."""
        return self._sessions.get(_digest(token))

    @asynccontextmanager
    async def open(
        self, repository: Repository, mode: Mode
    ) -> AsyncIterator[tuple[Session, RepositoryAccess]]:
        """Offer a repository on the Kubernetes port during a block. Raises `DecubeError`."""
        now, token = self.clock.now(), RandomIds().token()
        password, key_id = await repository.unlock(self.secrets(), now, creates=mode == "append")
        room_bytes = await self._room_bytes(repository) if mode == "append" else math.inf
        session = Session(repository, mode, self.records, self.is_leader, room_bytes)
        self._sessions[_digest(token)] = session
        try:
            yield session, RepositoryAccess(token, password, key_id, self.ca_pem())
        finally:
            del self._sessions[_digest(token)]
            with suppress(DecubeError):  # The leader removes them before it prunes.
                await delay_cancellation(session.close(), _CLOSE_S_MAX)

    async def _room_bytes(self, repository: Repository) -> float:
        """Return what the two repositories of its namespace may still grow by."""
        if not self.namespace_bytes_max:
            return math.inf
        files = await repository.files.list_objects(repository.folder.rpartition("/")[0])
        return self.namespace_bytes_max - sum(file.size_bytes for file in files)

    async def restic(
        self, repository: Repository, mode: Mode, *arguments: str, content: bytes = b""
    ) -> bytes:
        """Run restic on this server, and return its last line. Raises `DecubeError`."""
        destination = load_client_config(self.kubeconfig).destination
        address = str(Address(destination.host, destination.port or 0))
        options = ("--no-lock",) if mode == "read" else ("--retry-lock=1m",)
        async with self.open(repository, mode) as (session, access):
            restic = Restic(address, access, self.directory)
            return await session.run(
                restic.run(*arguments, *options, content=content, on_status=session.note_status)
            )

    def api(self) -> closing[KubernetesClient]:
        """Return an administrator's client of this server's API."""
        return connect(self.kubeconfig)

    @asynccontextmanager
    async def connect(self, node: str) -> AsyncIterator[Channel]:
        """Open a channel to the agent of a node. Raises `Unavailable`."""
        deadline_s = self.clock.monotonic_s() + _DIAL_S_MAX
        while (link := await self.dial(node)) is None:
            if self.clock.monotonic_s() > deadline_s:
                raise Unavailable(f"the agent of node {node} is not connected")
            await self.clock.sleep(_DIAL_INTERVAL_S)
        with closing(link):
            status = 0
            with suppress(Exception):  # a timeout, a closed link, or whatever an older agent says
                async with asyncio.timeout(_DIAL_S_MAX):
                    status = (await link.read_response_headers())[0]
            if status != HTTPStatus.OK:
                raise Unavailable(f"the agent of node {node} cannot do backups: is it upgraded?")
            yield Channel(link.read, link.write, f"the agent of node {node}")


def _digest(token: str) -> bytes:
    """Hash a token, so that the time of a lookup tells nothing about it."""
    return hashlib.sha256(token.encode()).digest()
