"""The dependencies and options of the snapshot service: a store, a server and a location."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

from decube.archives.chunks import ChunkFormat
from decube.config.sections.snapshot import SnapshotEncryptionSettings
from decube.kit.clock import Clock, SystemClock
from decube.kit.ids import Ids, RandomIds
from decube.snapshots.metrics import SnapshotMetrics

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
    from contextlib import AbstractAsyncContextManager

    from decube.archives.location.distributed import Peers
    from decube.keyring.snapshots import SnapshotKeys
    from decube.model.recovery import Consequence
    from decube.snapshots.cluster_location import ClusterLocation
    from decube.snapshots.locations import SnapshotIndex
    from decube.snapshots.owner import SnapshotOwner
    from decube.snapshots.ownership import Ownership
    from decube.store.dumps import DumpPiece
    from decube.store.protocol import StoreDump
    from decube.store.types import Revision, StoreStatus

    CheckRole = Callable[[], None]
    Rewrite = Callable[[AsyncIterator[bytes]], AsyncGenerator[bytes]]
    Restore = Callable[[AsyncIterator[DumpPiece]], Awaitable[Revision]]


def allow_restore() -> None:
    """Allow every restore: the default check for a server without replication."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PreparedRestore:
    """The hooks of one restore: `around` wraps it, and `rewrite` transforms the dump.

    `consequences` is filled when the restore ends.
    """

    around: Callable[[Restore], Restore] = lambda restore: restore
    rewrite: Rewrite | None = None
    consequences: Sequence[Consequence] = ()


class Recovery(Protocol):
    """Corrects runs and credentials after a restore. Both methods read only a part of a dump."""

    async def preview(self, dump: AsyncIterator[bytes]) -> Sequence[Consequence]:
        """Return how restoring a dump of the store would affect job runs and credentials."""
        ...

    async def prepare(self, dump: AsyncIterator[bytes], *, is_own: bool) -> PreparedRestore:
        """Return the hooks for restoring a dump. `is_own`: it was taken from this store."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerRole:
    """The hooks of snapshots that depend on the server's backend and replication role.

    `restore` replaces the store's data, and is None if the store cannot do that. `check_role`
    raises `NotLeader` if another server must restore. `keys` is None for a store without a server.
    `peers` are the directories of other servers, whose snapshots this one serves too.
    `location` and `ownership` are those that the server's other parts use too.
    `starts_early` says whether a store without a snapshot gets one without waiting for an interval.
    """

    restore: Restore | None = None
    check_role: CheckRole = allow_restore
    recovery: Recovery | None = None
    is_leader: Callable[[], bool] = lambda: True
    keys: SnapshotKeys | None = None
    peers: Peers | None = None
    location: ClusterLocation | None = None
    ownership: Ownership | None = None
    starts_early: Callable[[], bool] = lambda: False


class DumpSource(Protocol):
    """The methods of the store that creating a snapshot needs."""

    def dump(self, *, history: bool = False) -> AbstractAsyncContextManager[StoreDump]:
        """Open a dump: a stream of all the store's data at one revision."""
        ...

    async def status(self) -> StoreStatus:
        """Return the store's identity and size."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotDependencies:
    """The store and the snapshot location. `ServerRole` describes the optional fields."""

    source: DumpSource
    index: SnapshotIndex
    restore: Restore | None = None
    check_role: CheckRole = allow_restore
    keys: SnapshotKeys | None = None
    recovery: Recovery | None = None
    owner: SnapshotOwner | None = None
    metrics: SnapshotMetrics = field(default_factory=SnapshotMetrics)
    clock: Clock = field(default_factory=SystemClock)
    ids: Ids = field(default_factory=RandomIds)


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotOptions:
    """How snapshots are stored and read. Each use reads `identity_file` again.

    `encryption` says when the cluster secret encrypts a snapshot whose `form` has no recipients.
    """

    form: ChunkFormat = field(default_factory=ChunkFormat)
    identity_file: str = ""
    encryption: SnapshotEncryptionSettings = field(default_factory=SnapshotEncryptionSettings)
    tool_version: str = ""
