"""What the operations need of their server: the location, restic, agents and the API."""

from __future__ import annotations

import asyncio
import hashlib
import math
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, Protocol

from decube.backups.protocol import Channel, RepositoryAccess
from decube.backups.repositories import Content, repository_folder
from decube.backups.restic import Restic
from decube.backups.server.repository import Repository, Secrets
from decube.backups.server.sessions import Mode, Session
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.ids import RandomIds
from decube.kit.net.addresses import Address
from decube.kit.tasks import delay_cancellation

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
    from pathlib import Path

    from decube.archives.location.distributed import PeerDirectory
    from decube.archives.location.protocol import Location
    from decube.backups.server.records import BackupRecords
    from decube.images.server.service import ImageService
    from decube.kit.clock import Clock
    from decube.kit.cron import CronSchedule

_DIAL_S_MAX: Final = 10.0
"""After a restart of the server or the agent, the agent connects within this time."""
_DIAL_INTERVAL_S: Final = 0.25
_CLOSE_S_MAX: Final = 5.0


class AgentLink(Protocol):
    """A connection that an agent has opened on request."""

    async def read_response_headers(self) -> tuple[int, Any, bool]:
        """Return the status of the agent's response first."""

    async def read(self) -> bytes:
        """Return the next bytes, b"" at the end."""

    async def write(self, data: bytes) -> None:
        """Send bytes."""

    def close(self) -> None:
        """Close it."""


@dataclass(frozen=True, kw_only=True)
class BackupContext:
    """The dependencies of backups. `server` is set if the location is its own data directory.

    Each server then has repositories of its own, since one that is spread over several disks would
    be lost with any of them. It reads those of its `peers`.
    """

    records: BackupRecords
    clock: Clock
    location: Location
    server: str
    peers: Callable[[], Sequence[PeerDirectory]]
    secrets: Callable[[], Secrets]
    is_leader: Callable[[], bool]
    dial: Callable[[str], Awaitable[AgentLink | None]]
    parse_cron: Callable[[str, str], CronSchedule]
    images: Callable[[], ImageService]
    kubeconfig: Path
    ca_pem: Callable[[], str]
    namespace_bytes_max: int
    directory: Path
    _sessions: dict[bytes, Session] = field(default_factory=dict)

    def servers(self) -> list[str]:
        """Return the servers that can have repositories; only "" for a shared location."""
        return [self.server, *(peer.name for peer in self.peers() if self.server)]

    def files_of(self, server: str) -> Location | PeerDirectory:
        """Return the location of a server. Raises `Unavailable`."""
        if server == self.server or not (server and self.server):
            return self.location
        for peer in self.peers():
            if peer.name == server:
                return peer
        raise Unavailable(f"the backup is on the disk of the server {server}, which is not running")

    def repository(self, namespace: str, content: Content, server: str) -> Repository:
        """Return a repository of a namespace. Raises `Unavailable`."""
        files = self.files_of(server)
        writable = self.location if files is self.location else None
        return Repository(files, writable, repository_folder(namespace, content))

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
            return await session.run(restic.run(*arguments, *options, content=content))

    def api(self, headers: Sequence[tuple[str, str]] = ()) -> closing[KubernetesClient]:
        """Return a client of this server's API: an administrator's, unless it impersonates."""
        config = load_client_config(self.kubeconfig)
        return closing(KubernetesClient(config._replace(headers=tuple(headers))))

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
