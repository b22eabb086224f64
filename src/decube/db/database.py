"""A database: typed tables on a store, with transactions and locks."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.db.catalog import Catalog
from decube.db.commit import try_fast_insert
from decube.db.definition import validate_name
from decube.db.errors import LockLost, LockTimeout, TooManyOperations, UpgradeNeeded
from decube.db.locks import Lock, locked
from decube.db.query import QueryContext, Select
from decube.db.rows import FieldCipher
from decube.db.snapshot import Snapshot
from decube.db.transaction import Transaction
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.clock import SystemClock
from decube.kit.errors import Compacted, Conflict, DecubeError, Invalid, TooLarge

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Generator, Iterable, Sequence
    from contextlib import AbstractAsyncContextManager
    from types import TracebackType
    from typing import Any, Self

    from decube.db.table import Table
    from decube.kit.clock import Clock
    from decube.store.protocol import Store
    from decube.store.types import Revision


ATTEMPTS: Final = 20
"""The number of times that a transaction is tried when other clients change the same rows."""
LOCK_TTL_S: Final = 10
RETRIED: Final = (Conflict, Compacted)
_FINAL: Final = (LockLost, LockTimeout, UpgradeNeeded)
_BATCH_ROWS: Final = 32
_CONTENTION: Final = BackoffPolicy(initial_s=0.002, max_s=0.2)
NAMESPACE: Final = "default"
HISTORY_S: Final = 300.0
_SYSTEM_CLOCK: Final = SystemClock()


class Retries:
    """The retry budget and backoff of one transaction."""

    def __init__(self, attempts: int) -> None:
        self._attempts = attempts
        self._backoff = Backoff(_CONTENTION)

    async def pause(self, error: DecubeError) -> None:
        """Back off after a conflict. Raise it if it is permanent, or after the last attempt."""
        if isinstance(error, _FINAL) or self._backoff.failures + 1 >= self._attempts:
            raise error
        await self._backoff.pause()


class Database:
    """The tables of one namespace. Use it on the event loop that opened it.

    `insert`, `update`, `upsert` and `delete` are transactions of their own. They are durable when
    they return, and retried when another client changes the same row.
    """

    def __init__(
        self,
        store: Store,
        namespace: str,
        secrets: Sequence[str | bytes],
        close: Callable[[], Awaitable[None]],
    ) -> None:
        self._store = store
        self._namespace = validate_name(namespace, "namespace")
        self._tables = Catalog(store, namespace, FieldCipher(secrets))
        self._close = close

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the store, unless it was given to `open_store`."""
        await self._close()

    async def get[Row: Table](self, table: type[Row], key: object) -> Row | None:
        """Return the row with a primary key, or None."""
        return await self.transaction().get(table, key)

    def select[Row: Table](self, table: type[Row]) -> Select[Row]:
        """Return a query of all rows; see `Select`."""
        source = QueryContext(self._tables, lambda: Snapshot(self._store), self.retry)
        return Select(source, table)

    async def insert[Row: Table](self, row: Row) -> Row:
        """Insert a row and return it, with its auto-increment key. Raises `AlreadyExists`."""
        table = self._tables.find(type(row))
        inserted = None if table is None else await try_fast_insert(self._store, table, row)
        if inserted is not None:
            return inserted
        return await self.retry(lambda transaction: transaction.insert(row))

    async def insert_many[Row: Table](self, rows: Iterable[Row]) -> list[Row]:
        """Add rows in batches and return them.

        Each batch is atomic: after an error, earlier batches stay. To add all or none, use
        `Transaction.insert_many`.
        """
        added: list[Row] = []
        pending = list(rows)
        size = _BATCH_ROWS

        async def insert_batch(transaction: Transaction) -> list[Row]:
            table = await self._tables.open(type(pending[0]))
            table.numbers.expect(len(pending))
            return await transaction.insert_many(pending[:size])

        while pending:
            try:
                added += await self.retry(insert_batch)
            except TooManyOperations, TooLarge:
                if size == 1:
                    raise
                size //= 2
            else:
                del pending[:size]
        return added

    async def update[Row: Table](self, row: Row) -> Row:
        """Replace the row with the same primary key. Raises `NotFound`."""
        return await self.retry(lambda transaction: transaction.update(row))

    async def upsert[Row: Table](self, row: Row) -> Row:
        """Replace the row with the same primary key, or add it."""
        return await self.retry(lambda transaction: transaction.upsert(row))

    async def delete[Row: Table](self, table: type[Row], key: object) -> bool:
        """Delete the row with a primary key; return whether it existed."""
        return await self.retry(lambda transaction: transaction.delete(table, key))

    async def drop(self, table: type[Table]) -> bool:
        """Delete a table with all its rows, indexes and its schema; return whether it existed."""
        return await self._tables.drop(table)

    def transaction(self, *, lock: Lock | None = None) -> Transaction:
        """Begin a transaction: `async with db.transaction() as tx`. See `Transaction`.

        With a lock, it fails with `LockLost` if the lock is not held at its end.
        """
        return Transaction(self._store, self._tables, lock)

    async def retry[T](
        self,
        function: Callable[[Transaction], Awaitable[T]],
        *,
        attempts: int = ATTEMPTS,
        lock: Lock | None = None,
    ) -> T:
        """Run a function in a transaction, and retry it on conflicts.

        The function can run several times, so it must have no other side effects. Raises `Conflict`
        after the last attempt.
        """
        retries = Retries(attempts)
        while True:
            try:
                async with self.transaction(lock=lock) as transaction:
                    return await function(transaction)
            except RETRIED as error:
                await retries.pause(error)

    def lock(
        self, name: str, *, timeout: float | None = None, ttl: int = LOCK_TTL_S
    ) -> AbstractAsyncContextManager[Lock]:
        """Take a lock for a block: `async with db.lock("report", timeout=5) as lock`.

        Wait for `timeout` seconds at most; None waits until it is free. Raises `LockTimeout`.
        The lock is released after the block, or `ttl` seconds after this program disappeared.
        """
        return locked(self._store, Lock(self._namespace, name), timeout, ttl)


class Opening:
    """A database that is being opened: `async with opening as db`, or `db = await opening`."""

    def __init__(self, opened: Callable[[], Coroutine[Any, Any, Database]]) -> None:
        self._opened = opened
        self._database: Database | None = None

    def __await__(self) -> Generator[Any, None, Database]:
        return self._opened().__await__()

    async def __aenter__(self) -> Database:
        self._database = await self._opened()
        return self._database

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._database is not None:
            await self._database.close()


def open_directory(
    directory: str | Path, *, namespace: str = NAMESPACE, secrets: Sequence[str | bytes] = ()
) -> Opening:
    """Open a database in a directory, which is created if it is absent.

    Only one process can use it at a time: several share a server through `connect`. All data must
    fit into memory. Raises `Unavailable` if another process uses the directory, `Denied` and
    `Corrupt`.
    """

    async def opened() -> Database:
        from decube.store.embedded import EmbeddedOptions, EmbeddedStore  # noqa: PLC0415

        store = await EmbeddedStore.open(EmbeddedOptions(log_dir=Path(directory)))
        # Short programs never reach a periodic compaction, and nothing reads old revisions yet.
        with suppress(DecubeError):
            await store.compact((await store.status()).revision)
        compacting = asyncio.create_task(compact_regularly(store), name="decube db compaction")

        async def close() -> None:
            compacting.cancel()
            await store.close()

        return await _own_database(store, namespace, secrets, close)

    return Opening(opened)


def connect(  # noqa: PLR0913 - all by name
    *endpoints: str,
    namespace: str = NAMESPACE,
    secrets: Sequence[str | bytes] = (),
    username: str | None = None,
    password: str = "",
    ca_file: str | Path | None = None,
    cert_file: str | Path | None = None,
    key_file: str | Path | None = None,
) -> Opening:
    """Connect to DeCube's etcd port or to an etcd cluster: `connect("http://localhost:2379")`.

    Several endpoints are members of one cluster. `https://` or a `ca_file` turns TLS on;
    `cert_file` and `key_file` are the certificate of the client. Raises `Unavailable` if no
    endpoint responds.
    """
    if not all(isinstance(endpoint, str) for endpoint in endpoints):
        raise Invalid("each endpoint must be a string: write connect(*urls)", field="endpoints")

    async def opened() -> Database:
        # Programs with an embedded store do not need protobuf.
        from decube.store.remote import (  # noqa: PLC0415
            Credentials,
            RemoteOptions,
            RemoteStore,
            TlsOptions,
        )

        files = (ca_file, cert_file, key_file)
        ca, cert, key = (None if file is None else Path(file) for file in files)
        tls = TlsOptions(ca_file=ca, cert_file=cert, key_file=key) if any(files) else None
        user = None if username is None else Credentials(username=username, password=password)
        store = await RemoteStore.connect(
            RemoteOptions(endpoints=endpoints, tls=tls, credentials=user)
        )
        return await _own_database(store, namespace, secrets, store.close)

    return Opening(opened)


async def _own_database(
    store: Store,
    namespace: str,
    secrets: Sequence[str | bytes],
    close: Callable[[], Awaitable[None]],
) -> Database:
    """Return a database that owns its store; close the store if the arguments are invalid."""
    try:
        return Database(store, namespace, secrets, close)
    except DecubeError:
        await close()
        raise


def open_store(
    store: Store, *, namespace: str = NAMESPACE, secrets: Sequence[str | bytes] = ()
) -> Database:
    """Return a database on an open store, which the caller must close."""

    async def close() -> None:
        """Leave the store open."""

    return Database(store, namespace, secrets, close)


async def compact_regularly(store: Store, clock: Clock = _SYSTEM_CLOCK) -> None:
    """Compact an embedded store periodically, or its history would fill the memory."""
    seen: Revision | None = None
    while True:
        with suppress(DecubeError):
            revision = (await store.status()).revision
            if seen is not None and seen < revision:
                await store.compact(seen)
            seen = revision
        await clock.sleep(HISTORY_S)
