"""The store of a server that can be a standby: calls that need the primary are sent to it.

A standby's own store has every replicated revision and accepts no writes. It serves watches and,
once it has data, serializable reads; all other calls go to the primary's etcd port. The role
changes while the server runs; a call belongs to the role at its start.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from decube.kit.errors import NOT_SENT, Closed, Denied, NotLeader, Unavailable
from decube.store.types import JobsDenied
from decube.store.wrappers import WRITES, DelegatingStore

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from contextlib import AbstractAsyncContextManager

    from decube.store.protocol import MaintainedStore, Store, StoreDump
    from decube.store.types import Alarm, RangeRequest, RangeResult, Revision, StoreStatus


EMPTY_STORE_REVISION = 1

NO_PRIMARY_HINT = (
    "`decube replication status` shows the reason; if the primary is lost, promote a standby"
)
LOCAL_READS_HINT = "; `decube pods list --consistency local` reads the copy of this server"

"""Part of the error with which the primary's etcd port denies a forwarded write of jobs."""


class ForwardingStore(DelegatingStore):
    """A `Store` on the server's local store, which forwards calls while it is a standby.

    `connect` creates a client for a primary's etcd address, without waiting. `find_primary` waits
    briefly for a primary to appear; without one, forwarded calls raise `NotLeader`. `check_copy`
    raises if the local store never received data, so that its dump cannot pass for a backup.
    """

    def __init__(
        self,
        own: MaintainedStore,
        connect: Callable[[str], MaintainedStore],
        find_primary: Callable[[], Awaitable[None]],
        check_copy: Callable[[], None] = lambda: None,
    ) -> None:
        super().__init__(own)
        self._connect = connect
        self._find_primary = find_primary
        self._check_copy = check_copy
        self._standby = self._is_filled = False
        self._address = ""
        self._leader: str | None = None
        self._primary: Store | None = None

    @property
    def is_standby(self) -> bool:
        """Whether this server is a standby, which forwards calls to the primary."""
        return self._standby

    async def lead(self) -> None:
        """Serve all calls from the local store, because the server is the primary."""
        self._standby = False
        await self._disconnect_from_primary()

    async def follow(self, primary: str, leader: str = "") -> None:
        """Forward to `primary`, an etcd address ("" if none). Errors name `leader` (REST)."""
        self._standby = True
        self._leader = leader or None
        if primary == self._address:
            return
        # If this raises, as during the renewal of a key pair, the next call tries again.
        connected = self._connect(primary) if primary else None
        replaced, self._primary, self._address = self._primary, connected, primary
        if replaced is not None:
            await replaced.close()

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read keys, from the local store if the request is serializable; see `Store.range`."""
        if request.serializable and (not self._standby or await self._has_replicated_data()):
            return await self._store.range(request)
        return await super().range(request)

    async def _no_primary_hint(self) -> str:
        """Return the hint for errors while no primary is reachable."""
        return NO_PRIMARY_HINT + (LOCAL_READS_HINT if await self._has_replicated_data() else "")

    async def _has_replicated_data(self) -> bool:
        """Return whether the local store has received any data from a primary."""
        if not self._is_filled:
            self._is_filled = (await self._store.status()).revision > EMPTY_STORE_REVISION
        return self._is_filled

    async def status(self) -> StoreStatus:
        """Return the status of the local store; see `Store.status`."""
        return await self._store.status()

    async def compact(self, revision: Revision, *, physical: bool = False) -> None:
        """Delete history; see `MaintainedStore.compact`."""
        await self._maintain("compact", lambda store: store.compact(revision, physical=physical))

    async def alarms(self) -> tuple[Alarm, ...]:
        """List the alarms of the primary; see `MaintainedStore.alarms`."""
        return await self._maintain("alarms", lambda store: store.alarms())

    async def disarm(self, alarm: Alarm) -> None:
        """Disarm an alarm; see `MaintainedStore.disarm`."""
        await self._maintain("disarm", lambda store: store.disarm(alarm))

    async def _maintain[Result](
        self, operation: str, call: Callable[[MaintainedStore], Awaitable[Result]]
    ) -> Result:
        return await self._call(operation, lambda store: call(cast("MaintainedStore", store)))

    def dump(self, *, history: bool = False) -> AbstractAsyncContextManager[StoreDump]:
        """Open a dump of the local store; see `Store.dump`."""
        self._check_copy()
        return self._store.dump(history=history)

    async def close(self) -> None:
        """Disconnect from the primary. The local store is closed by its owner."""
        await self._disconnect_from_primary()

    async def _call[Result](
        self, operation: str, call: Callable[[Store], Awaitable[Result]]
    ) -> Result:
        if self._standby and self._primary is None:
            await self._find_primary()
        if not self._standby:
            return await call(self._store)
        leader = self._leader
        if self._primary is None:
            raise NotLeader(
                "this server is a standby, and no primary is reachable",
                leader=leader,
                hint=await self._no_primary_hint(),
            )
        try:
            return await call(self._primary)
        except Denied as error:
            if isinstance(error, JobsDenied):
                raise NotLeader(
                    "without access control, only the primary accepts jobs",
                    leader=leader,
                    hint="use the primary, or run `decube access init` there",
                ) from error
            raise Unavailable(
                "the copy of this standby is older than the state of access control: try again",
                hint="`decube replication status` shows how old it is",
            ) from error
        except (Unavailable, Closed) as error:
            # Callers repeat a write only if it was certainly not executed.
            if operation in WRITES and error.details.get("reason") != NOT_SENT:
                raise Unavailable(
                    "the primary of this standby did not respond, and may have executed the"
                    f" request: {error.message}"
                ) from error
            # `Closed` means that another primary was found, or that none is reachable any more.
            raise NotLeader(
                f"this server is a standby, and its primary is not reachable: {error.message}",
                leader=leader,
                hint=await self._no_primary_hint(),
            ) from error

    async def _disconnect_from_primary(self) -> None:
        primary, self._primary, self._address = self._primary, None, ""
        if primary is not None:
            await primary.close()
