"""Manages the secrets with which the servers of an embedded store authenticate to each other.

A standby presents them to the etcd port of its primary. Only the primary's process writes them: the
port denies that to every client. But the data can come from a source where clients could: an older
version, another etcd, or an older primary. So the secrets are replaced before the port opens, after
a promotion, and together with restored data.

On PostgreSQL and TiKV the servers have another secret, and only the existence of these keys
protects the port.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from decube.access.state import new_secret, new_secrets, read_state
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import Closed, DecubeError
from decube.model.access_state import KEY
from decube.model.reserved_keys import (
    JOB_PREFIXES,
    JOB_REMNANT_PREFIXES,
    JOBS_SECRET_KEY,
    KUBERNETES_SECRET_KEY,
    NAMESPACES_PREFIX,
    SECRET_KEY,
)
from decube.store.pages import has_rows
from decube.store.types import (
    Compare,
    CompareOperator,
    CompareTarget,
    Delete,
    KeyRange,
    Revision,
    Txn,
    WatchRequest,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.store.embedded import EmbeddedStore
    from decube.store.protocol import Store
    from decube.store.types import TxnResult, WatchBatch

_RETRIES: Final = BackoffPolicy(max_s=10.0)
_JOB_EVENTS: Final = KeyRange(b"/decube/executors/", b"/decube/jobs0")
"""Executors, finished runs, jobs and their secret: the rows that come first and go last."""


async def has_key(store: Store, key: bytes) -> bool:
    """Return whether a key exists in the server's local copy of the store."""
    return await has_rows(store, KeyRange(key), serializable=True)


async def _has_keys_below(store: Store, *prefixes: bytes) -> bool:
    return await has_rows(store, *map(KeyRange.prefix, prefixes), serializable=True)


async def wait_for_secret(own: Store) -> None:
    """Wait until a standby has the secret, which means that its primary protects the etcd port."""
    revision = (await own.status()).revision
    if not await has_key(own, SECRET_KEY):
        after = WatchRequest(range=KeyRange(SECRET_KEY), start_revision=Revision(revision + 1))
        async with own.watch(after) as batches:
            await anext(batches)


class ServerSecrets:
    """Creates and rotates the server secrets of an embedded store. Does nothing on a standby."""

    def __init__(
        self,
        store: Store,
        write: Callable[[Txn], Awaitable[TxnResult]],
        is_standby: Callable[[], bool] = lambda: False,
    ) -> None:
        self._store = store
        self._write = write
        self._is_standby = is_standby
        self._has_jobs = False

    @classmethod
    def of(cls, store: EmbeddedStore) -> ServerSecrets:
        """Return the secrets of an embedded store, which are written even beyond its quota."""
        write = partial(store.txn, beyond_quota=True)
        return cls(store, write, lambda: bool(store.statistics()["standby"]))

    async def renew(self) -> None:
        """Replace all secrets. Store errors propagate."""
        await self._reconcile_server_secret(renew=True)
        await self._reconcile_jobs_secret(renew=True)

    async def watch_state(self) -> None:
        """Create or delete the server secret whenever access control is turned on or off.

        Runs until cancelled or until the store is closed.
        """
        await self._watch(KeyRange(KEY), self._reconcile_server_secret, lambda _: True)

    async def watch_jobs(self) -> None:
        """Maintain the secret that lets standbys access jobs, while the store has jobs.

        The port guards the first job without it. Runs like `watch_state`.
        """

        def may_change(batch: WatchBatch) -> bool:
            return not self._has_jobs or any(event.deleted for event in batch.events)

        await self._watch(_JOB_EVENTS, self._reconcile_jobs_secret, may_change)

    async def _watch(
        self,
        keys: KeyRange,
        reconcile: Callable[[], Awaitable[None]],
        may_change: Callable[[WatchBatch], bool],
    ) -> None:
        backoff = Backoff(_RETRIES)
        while True:
            try:
                revision = (await self._store.status()).revision
                await reconcile()
                backoff.reset()
                request = WatchRequest(range=keys, start_revision=Revision(revision + 1))
                async with self._store.watch(request) as batches:
                    async for batch in batches:
                        if may_change(batch):
                            await reconcile()
            except Closed:
                return
            except DecubeError:
                # Also while a snapshot replaces the data. Other parts report a broken store.
                await backoff.pause()

    async def _reconcile_jobs_secret(self, *, renew: bool = False) -> None:
        """Create or delete the jobs secret, depending on whether the store has jobs."""
        self._has_jobs = False
        if self._is_standby():
            return
        has_secret = await has_key(self._store, JOBS_SECRET_KEY)
        # Remnants alone begin nothing, or a migration that copies them would lock itself out.
        remnants = JOB_REMNANT_PREFIXES if has_secret or renew else ()
        has_jobs = await _has_keys_below(self._store, *JOB_PREFIXES, *remnants)
        if has_jobs and (renew or not has_secret):
            await self._write(Txn(success=(new_secret(JOBS_SECRET_KEY),)))
        elif has_secret and not has_jobs:
            await self._write(Txn(success=(Delete(KeyRange(JOBS_SECRET_KEY)),)))
        self._has_jobs = has_jobs

    async def _reconcile_server_secret(self, *, renew: bool = False) -> None:
        """Create or delete the server secret, depending on whether access control is on."""
        while not self._is_standby():
            state, revision = await read_state(self._store)
            has_secret = await has_key(self._store, SECRET_KEY)
            has_objects = renew and await _has_keys_below(
                self._store, KUBERNETES_SECRET_KEY, NAMESPACES_PREFIX
            )
            if has_secret == state.is_on and not (renew and (has_secret or has_objects)):
                return
            unchanged = Compare(
                KeyRange(KEY), CompareTarget.MOD_REVISION, CompareOperator.LESS, revision + 1
            )
            txn = Txn(compares=(unchanged,), success=new_secrets(state, has_objects=has_objects))
            if (await self._write(txn)).succeeded:
                return
