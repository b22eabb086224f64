"""Queries: `db.select(User).where(User.age >= 18).order_by(User.name).limit(10)`."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from decube.db.catalog import Catalog
from decube.db.conditions import Condition, Descending, condition, field
from decube.db.definition import definition_of
from decube.db.errors import UnreadableRow
from decube.db.executor import Query, QueryExecution
from decube.db.planner import field_of
from decube.db.snapshot import SchemaChanged, Snapshot
from decube.db.table import Table
from decube.kit.errors import Invalid, NotFound

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Awaitable

    from decube.db.planner import Plan


# A change of a row writes the row, and for each index it removes one entry and adds another.
_OPERATIONS_PER_BATCH = 100


class Writer(Protocol):
    """The methods of `Transaction` that bulk updates and deletes use."""

    def select[Row: Table](self, table: type[Row]) -> Select[Row]: ...  # noqa: D102
    async def update[Row: Table](self, row: Row) -> Row: ...  # noqa: D102
    async def delete[Row: Table](self, table: type[Row], key: object) -> bool: ...  # noqa: D102


class TransactionRunner(Protocol):
    """Runs a function in a transaction: the current one, or a new one that is retried."""

    async def __call__[T](self, function: Callable[[Writer], Awaitable[T]]) -> T:
        """Return the result of the function."""
        ...


class QueryContext(msgspec.Struct, frozen=True):
    """The database or transaction that a query runs in."""

    tables: Catalog
    snapshot: Callable[[], Snapshot]
    run: TransactionRunner


class Select[Row: Table]:
    """An immutable, lazy query of one table. Its builder methods return new queries.

    Each result is of one revision of the store. Without `order_by` the order is not defined.
    """

    def __init__(self, source: QueryContext, table: type[Row], query: Query | None = None) -> None:
        self._source = source
        self._table = table
        self._definition = definition_of(table)
        self._query = query or Query()

    def where(self, *conditions: Condition | bool) -> Select[Row]:
        """Add conditions, which must all be true."""
        return self._with(
            conditions=(*self._query.conditions, *(condition(value) for value in conditions))
        )

    def order_by(self, *fields: object) -> Select[Row]:
        """Sort by fields, such as `User.name`, or `field(User.age).descending()`.

        None comes first. Rows with equal values are in the order of the primary key, descending if
        the last field is.
        """
        order = []
        for term in fields:
            is_descending = isinstance(term, Descending)
            chosen = term.field if isinstance(term, Descending) else field(term)
            info = field_of(self._definition, chosen)
            if info.kind is None:
                raise Invalid(f"{term!r} cannot sort rows: its type has no order")
            order.append((info, is_descending))
        return self._with(order=tuple(order))

    def limit(self, count: int) -> Select[Row]:
        """Return at most this number of rows."""
        return self._with(limit=_not_negative("limit", count))

    def skip(self, count: int) -> Select[Row]:
        """Skip the first `count` rows, like SQL's `OFFSET`."""
        return self._with(skip=_not_negative("skip", count))

    async def all(self) -> list[Row]:
        """Return all rows."""
        return [row async for row in self._with(is_collected=True)]

    async def first(self) -> Row | None:
        """Return the first row, or None."""
        matched = await self.limit(1).all()
        return matched[0] if matched else None

    async def one(self) -> Row:
        """Return the only row. Raises `NotFound` without one, and `Invalid` if there are more."""
        matched = await self.limit(2).all()
        if not matched:
            raise NotFound(f"there is no such {self._table.__name__}")
        if len(matched) > 1:
            raise Invalid(f"there is more than one such {self._table.__name__}")
        return matched[0]

    async def count(self) -> int:
        """Return the number of rows."""
        while True:
            execution = await self._execute()
            try:
                return await execution.count()
            except SchemaChanged:
                self._source.tables.forget(execution.table)
                if not execution.snapshot.is_read_only:
                    raise

    async def explain(self) -> Plan:
        """Return which index the query uses, if any, and whether it sorts in memory."""
        return (await self._execute()).plan()

    async def __aiter__(self) -> AsyncIterator[Row]:
        """Iterate over the rows, which are read in pages."""
        async for rows in self.pages():
            for row in rows:
                yield row

    async def pages(self) -> AsyncGenerator[list[Row]]:
        """Iterate over lists of rows as they are read, which is faster than single rows."""
        while True:
            execution = await self._execute()
            try:
                async with aclosing(execution.pages()) as pages:
                    async for rows in pages:
                        yield rows
            except SchemaChanged:
                # This comes before the first row. A transaction must begin again, too.
                self._source.tables.forget(execution.table)
                if not execution.snapshot.is_read_only:
                    raise
            except UnreadableRow:
                await self._source.tables.reopen(self._table)
                raise
            else:
                return

    async def update(self, /, **values: object) -> int:
        """Set fields of all rows of the query; return their number.

        Outside of a transaction, this is done in batches, each of which is atomic.
        """
        for name in values:
            if name not in self._definition.fields or name == self._definition.key.name:
                raise Invalid(f"{self._table.__name__}.{name} is not a field that can be changed")

        async def change(transaction: Writer, row: Row) -> None:
            await transaction.update(msgspec.structs.replace(row, **values))

        return await self._change(change)

    async def delete(self) -> int:
        """Delete all rows of the query; return their number. It uses batches, like `update`."""

        async def change(transaction: Writer, row: Row) -> None:
            await transaction.delete(self._table, self._key(row))

        return await self._change(change)

    async def _change(self, change: Callable[[Writer, Row], Awaitable[None]]) -> int:
        """Change the rows that still match when they are read again in a transaction."""
        size = max(1, _OPERATIONS_PER_BATCH // (2 + 2 * len(self._definition.indexes)))
        count = 0
        async for rows in self.pages():
            for start in range(0, len(rows), size):
                keys = [self._key(row) for row in rows[start : start + size]]

                async def batch(transaction: Writer, keys: list[Any] = keys) -> int:
                    key = getattr(self._table, self._definition.key.name)
                    query = transaction.select(self._table).where(
                        field(key).in_(keys), *self._query.conditions
                    )
                    matched = await query.all()
                    for row in matched:
                        await change(transaction, row)
                    return len(matched)

                count += await self._source.run(batch)
        return count

    def _key(self, row: Row) -> Any:  # noqa: ANN401 - any primary key
        return getattr(row, self._definition.key.name)

    async def _execute(self) -> QueryExecution[Row]:
        table = await self._source.tables.open(self._table)
        return QueryExecution(table, self._source.snapshot(), self._query)

    def _with(self, **changes: Any) -> Select[Row]:  # noqa: ANN401 - fields of a query
        return Select(self._source, self._table, msgspec.structs.replace(self._query, **changes))


def _not_negative(name: str, count: int) -> int:
    if count < 0:
        raise Invalid(f"{name} {count} is negative", field=name)
    return count
