"""The same API without `await`, for programs without an event loop.

    from decube.db import sync

    with sync.open_directory("./data") as db:
        db.insert(User(email="ada@example.com", name="Ada"))

Names, parameters and behaviour are those of `decube.db`. Each database has one thread, whose event
loop runs the asynchronous code; any thread can use the database. A store that a program has opened
belongs to an event loop, so there is no `open_store` here.
"""

from __future__ import annotations

import asyncio
import threading
from contextlib import contextmanager
from functools import wraps
from typing import TYPE_CHECKING, Any, Concatenate

from decube.db import database, query, transaction
from decube.db.table import Table

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
    from types import TracebackType
    from typing import Self

    from decube.db.locks import Lock


class Loop:
    """An event loop in its own thread."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(
            target=self._loop.run_forever, name="decube-db", daemon=True
        )
        self._thread.start()

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine and return its result. Ctrl-C cancels it."""
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return future.result()
        except BaseException:
            future.cancel()
            raise

    def close(self) -> None:
        """End the thread."""
        self.run(self._loop.shutdown_asyncgens())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


class Waiting[A]:
    """A blocking wrapper of an async `decube.db` object, with the loop that it runs on."""

    def __init__(self, inner: A, loop: Loop) -> None:
        self.inner = inner
        self.loop = loop


def _waits[A, **P, T](
    method: Callable[Concatenate[A, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Waiting[A], P], T]:
    """Wrap an async method as a blocking one."""

    @wraps(method)
    def wait(self: Waiting[A], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self.loop.run(method(self.inner, *args, **kwargs))

    return wait


def _selects[**P, Row: Table](
    method: Callable[Concatenate[query.Select[Row], P], query.Select[Row]],
) -> Callable[Concatenate[Waiting[query.Select[Row]], P], Select[Row]]:
    """Wrap a query builder method so that it returns a blocking `Select`."""

    @wraps(method)
    def select(
        self: Waiting[query.Select[Row]], /, *args: P.args, **kwargs: P.kwargs
    ) -> Select[Row]:
        return Select(method(self.inner, *args, **kwargs), self.loop)

    return select


class Select[Row: Table](Waiting[query.Select[Row]]):
    """See `decube.db.Select`."""

    where = _selects(query.Select.where)
    order_by = _selects(query.Select.order_by)
    limit = _selects(query.Select.limit)
    skip = _selects(query.Select.skip)
    all = _waits(query.Select.all)
    first = _waits(query.Select.first)
    one = _waits(query.Select.one)
    count = _waits(query.Select.count)
    explain = _waits(query.Select.explain)
    update = _waits(query.Select.update)
    delete = _waits(query.Select.delete)

    def __iter__(self) -> Iterator[Row]:
        """Iterate over the rows, which are read in pages."""
        for rows in self.pages():
            yield from rows

    def pages(self) -> Iterator[list[Row]]:
        """Iterate over lists of rows as they are read."""
        pages = self.inner.pages()
        try:
            while rows := self.loop.run(_next(pages)):
                yield rows
        finally:
            self.loop.run(pages.aclose())


class Transaction(Waiting[transaction.Transaction]):
    """See `decube.db.Transaction`."""

    get = _waits(transaction.Transaction.get)
    insert = _waits(transaction.Transaction.insert)
    insert_many = _waits(transaction.Transaction.insert_many)
    update = _waits(transaction.Transaction.update)
    upsert = _waits(transaction.Transaction.upsert)
    delete = _waits(transaction.Transaction.delete)

    def __enter__(self) -> Self:
        self.loop.run(self.inner.__aenter__())
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.loop.run(self.inner.__aexit__(kind, error, traceback))

    def select[Row: Table](self, table: type[Row]) -> Select[Row]:
        """Return a query of all rows, which sees the changes of this transaction."""
        return Select(self.inner.select(table), self.loop)


class Database(Waiting[database.Database]):
    """See `decube.db.Database`."""

    get = _waits(database.Database.get)
    insert = _waits(database.Database.insert)
    insert_many = _waits(database.Database.insert_many)
    update = _waits(database.Database.update)
    upsert = _waits(database.Database.upsert)
    delete = _waits(database.Database.delete)
    drop = _waits(database.Database.drop)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the store and end the thread."""
        try:
            self.loop.run(self.inner.close())
        finally:
            self.loop.close()

    def select[Row: Table](self, table: type[Row]) -> Select[Row]:
        """Return a query of all rows; see `Select`."""
        return Select(self.inner.select(table), self.loop)

    def transaction(self, *, lock: Lock | None = None) -> Transaction:
        """Begin a transaction: `with db.transaction() as tx`."""
        return Transaction(self.inner.transaction(lock=lock), self.loop)

    def retry[T](
        self,
        function: Callable[[Transaction], T],
        *,
        attempts: int = database.ATTEMPTS,
        lock: Lock | None = None,
    ) -> T:
        """Run a function in a transaction, and retry it on conflicts."""
        retries = database.Retries(attempts)
        while True:
            try:
                with self.transaction(lock=lock) as tx:
                    return function(tx)
            except database.RETRIED as error:
                self.loop.run(retries.pause(error))

    @contextmanager
    def lock(
        self, name: str, *, timeout: float | None = None, ttl: int = database.LOCK_TTL_S
    ) -> Iterator[Lock]:
        """Take a lock for a block: `with db.lock("report", timeout=5) as lock`."""
        holding = self.inner.lock(name, timeout=timeout, ttl=ttl)
        lock = self.loop.run(holding.__aenter__())
        try:
            yield lock
        finally:
            self.loop.run(holding.__aexit__(None, None, None))


def _opens[**P](function: Callable[P, database.Opening]) -> Callable[P, Database]:
    """Wrap an async open function so that it returns a blocking `Database`."""

    @wraps(function)
    def opened(*args: P.args, **kwargs: P.kwargs) -> Database:
        loop = Loop()
        try:
            return Database(loop.run(_opened(function(*args, **kwargs))), loop)
        except BaseException:
            loop.close()
            raise

    return opened


async def _opened(pending: database.Opening) -> database.Database:
    return await pending


async def _next[Row: Table](pages: AsyncGenerator[list[Row]]) -> list[Row] | None:
    return await anext(pages, None)


open_directory = _opens(database.open_directory)
connect = _opens(database.connect)

__all__ = ["Database", "Select", "Transaction", "connect", "open_directory"]
