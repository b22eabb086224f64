"""What the backups of applications need of their server."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from pathlib import Path

    from decube.applications.object_lister import ObjectLister
    from decube.archives.location.distributed import PeerDirectory
    from decube.archives.location.earlier import EarlierLocation
    from decube.archives.location.protocol import Location
    from decube.backups.agent_link import AgentLink
    from decube.backups.server.context import Ownership
    from decube.config.settings import Settings
    from decube.images.server.service import ImageService
    from decube.keyring.service import Keyring
    from decube.kit.cron import CronSchedule
    from decube.model.problems import Problem
    from decube.store.protocol import Store


class SharedLocation(Protocol):
    """Where the cluster's snapshots and backups go. Without a `url`, that is `own`."""

    @property
    def current(self) -> Location:
        """The location of new backups."""

    @property
    def own(self) -> Location:
        """The data directory of this server."""

    @property
    def earlier(self) -> Sequence[EarlierLocation]:
        """The locations that the cluster has left."""

    @property
    def url(self) -> str:
        """The bucket or directory, or ""."""

    @property
    def name(self) -> str:
        """The name under which backups record `current`."""

    def on_change(self, listener: Callable[[], None]) -> None:
        """Call a function after each change of the location."""


@dataclass(frozen=True, kw_only=True)
class BackupsNeeds:
    """The dependencies of `BackupsPart`. `peers` includes the copies on nodes."""

    settings: Settings
    store: Store
    data_directory: Path
    keyring: Keyring
    location: SharedLocation
    ownership: Ownership
    listers: ObjectLister
    find_namespace_uid: Callable[[str], Awaitable[str]]
    kubeconfig: Path
    ca_pem: Callable[[], str]
    peers: Callable[[], Sequence[PeerDirectory]]
    dial: Callable[[str], Awaitable[AgentLink | None]]
    parse_cron: Callable[[str, str], CronSchedule]
    images: Callable[[], ImageService]
    is_leader: Callable[[], bool]
    has_defaults: Callable[[], bool]
    on_backup: Callable[[], None]
    wait_until_ready: Callable[[], Awaitable[None]]
    find_missing_copies: Callable[[], Awaitable[Sequence[Problem]]]
    find_running_action: Callable[[], Awaitable[str]]
