"""The dependencies and options of the snapshot service: a store, a server and a location."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

from decube.archives.chunks import ChunkForm
from decube.kit.clock import Clock, SystemClock
from decube.kit.ids import Ids, RandomIds
from decube.parts.snapshots.metrics import SnapshotMetrics

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable
    from contextlib import AbstractAsyncContextManager

    from decube.keyring.snapshots import SnapshotKeys
    from decube.parts.snapshots.index import SnapshotIndex
    from decube.store.dump_files import DumpPiece
    from decube.store.protocol import StoreDump
    from decube.store.types import Revision, StoreStatus

    CheckRole = Callable[[], None]
    Restore = Callable[[AsyncIterator[DumpPiece]], Awaitable[Revision]]


def any_role() -> None:
    """Allow a restore on a server without a role in replication."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerRole:
    """The operations that depend on the server's role.

    `restore` replaces the store's data, and is None if the store cannot do that. `check_role`
    raises `NotLeader` if another server must restore. `keys` is None for a store without a server.
    """

    restore: Restore | None = None
    check_role: CheckRole = any_role
    is_leader: Callable[[], bool] = lambda: True
    keys: SnapshotKeys | None = None


class DumpSource(Protocol):
    """The part of `Store` that provides dumps."""

    def dump(self, *, history: bool = False) -> AbstractAsyncContextManager[StoreDump]:
        """Open a dump; see `Store.dump`."""
        ...

    async def status(self) -> StoreStatus:
        """Return the store's identity and size."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotDependencies:
    """The store, and the snapshots of a location. `ServerRole` describes the next fields."""

    source: DumpSource
    index: SnapshotIndex
    restore: Restore | None = None
    check_role: CheckRole = any_role
    keys: SnapshotKeys | None = None
    metrics: SnapshotMetrics = field(default_factory=SnapshotMetrics)
    clock: Clock = field(default_factory=SystemClock)
    ids: Ids = field(default_factory=RandomIds)


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotOptions:
    """How snapshots are stored and read. Each use reads `identity_file` again."""

    form: ChunkForm = field(default_factory=ChunkForm)
    identity_file: str = ""
    tool_version: str = ""
