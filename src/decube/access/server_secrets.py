"""Chooses the secrets by which the servers of an embedded store know each other.

A standby shows them to the etcd port of its primary, which accepts them as proof. Only the process
of the primary writes them: the port refuses that to everybody. But the data can be from a place
where clients wrote them: an older version, another etcd, or a primary with an older version. So the
secrets are replaced before the port opens, after a promotion, and together with restored data.

On TiKV the servers have another secret, and only the existence of these keys protects the port.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.access.state import KEY, new_secrets, read_state
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Closed, DecubeError
from decube.model.server_secrets import KUBERNETES_SECRET_KEY, SECRET_KEY
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    KeyRange,
    RangeRequest,
    Revision,
    Txn,
    WatchRequest,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.store.embedded import EmbeddedStore
    from decube.store.protocol import Store
    from decube.store.types import TxnResult

_RETRIES: Final = BackoffPolicy(max_s=10.0)


async def has_key(store: Store, key: bytes) -> bool:
    """Return whether a server's own copy has a key."""
    request = RangeRequest(range=KeyRange(key), serializable=True)
    return bool((await store.range(request)).kvs)


async def wait_for_secret(own: Store) -> None:
    """Return when a standby has the secret, so when its primary protects the etcd port."""
    revision = (await own.status()).revision
    if not await has_key(own, SECRET_KEY):
        after = WatchRequest(range=KeyRange(SECRET_KEY), start_revision=Revision(revision + 1))
        async with own.watch(after) as batches:
            await anext(batches)


class ServerSecrets:
    """The secrets of this server's own store. On a standby, all methods change nothing."""

    def __init__(
        self,
        store: Store,
        write: Callable[[Txn], Awaitable[TxnResult]],
        is_standby: Callable[[], bool] = lambda: False,
    ) -> None:
        self._store = store
        self._write = write
        self._is_standby = is_standby

    @classmethod
    def of(cls, store: EmbeddedStore) -> ServerSecrets:
        """Return those of an embedded store, which are written even if it is full."""
        write = partial(store.txn, beyond_quota=True)
        return cls(store, write, lambda: bool(store.statistics()["standby"]))

    async def renew(self) -> None:
        """Replace all secrets. Raises what the store raises."""
        await self._choose(renews=True)

    async def follow_state(self) -> None:
        """Create or delete the secret when another server or a client writes the state.

        Runs until cancelled or until the store is closed.
        """
        backoff = Backoff(_RETRIES)
        while True:
            try:
                revision = (await self._store.status()).revision
                await self._choose()
                backoff.reset()
                request = WatchRequest(range=KeyRange(KEY), start_revision=Revision(revision + 1))
                async with self._store.watch(request) as batches:
                    async for _ in batches:
                        await self._choose()
            except Closed:
                return
            except DecubeError:
                # Also while a snapshot replaces the data. Other parts report a broken store.
                await backoff.pause()

    async def _choose(self, *, renews: bool = False) -> None:
        """Make the secrets fit the state."""
        while not self._is_standby():
            state, revision = await read_state(self._store)
            has_secret = await has_key(self._store, SECRET_KEY)
            has_objects = renews and await has_key(self._store, KUBERNETES_SECRET_KEY)
            if has_secret == state.is_on and not (renews and (has_secret or has_objects)):
                return
            unchanged = Compare(
                KeyRange(KEY), CompareTarget.MOD_REVISION, CompareOperator.LESS, revision + 1
            )
            wanted = Txn(compares=(unchanged,), success=new_secrets(state, has_objects=has_objects))
            if (await self._write(wanted)).succeeded:
                return
