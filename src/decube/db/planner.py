"""The query planner: chooses an access path, and filters and sorts rows in memory.

The best access path that fits is used, and all conditions are checked again on the rows:

    1  the primary key equals a value, or one of several
    2  a unique field does
    3  an indexed field does
    4  an indexed field or the primary key is between two values, or starts with a prefix
    5  it is above or below a value
    6  the result has a limit, and an index has its order
    7  all rows
"""

from __future__ import annotations

from operator import ge, gt, le, lt
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from decube.db.conditions import All, AnyOf, Comparison, Condition, Field, Not, Operator
from decube.db.definition import FieldInfo
from decube.db.rows import converted
from decube.kit.errors import Invalid, require
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from decube.db.catalog import OpenTable
    from decube.db.definition import Definition
    from decube.db.ordering import KeyEncoding
    from decube.db.table import Table

    Predicate = Callable[[Any], bool]
    Order = Sequence[tuple[FieldInfo, bool]]
    """Fields, each with whether it is descending."""

ONE_ROW_EACH: Final = 1
ALL_ROWS: Final = 7
_RANGES: Final = frozenset(
    {Operator.LT, Operator.LE, Operator.GT, Operator.GE, Operator.STARTSWITH}
)
_ORDERS: Final[Mapping[Operator, Callable[[Any, Any], bool]]] = {
    Operator.LT: lt,
    Operator.LE: le,
    Operator.GT: gt,
    Operator.GE: ge,
}


class Plan(msgspec.Struct, frozen=True):
    """A query plan: a lookup by the primary key or an index on `field`, or a full scan.

    With `sorts`, it reads all that match before it returns the first one.
    """

    field: str | None
    sorts: bool

    def __str__(self) -> str:
        """Describe the plan."""
        source = "all rows" if self.field is None else f"rows by {self.field}"
        return f"{source}, sorted in memory" if self.sorts else source


class AccessPath(msgspec.Struct, frozen=True):
    """An access path: key ranges of rows or of an index. `rank` is its position in the list above.

    `covers` is whether it selects exactly the rows of the query.
    """

    field: FieldInfo
    ranges: tuple[KeyRange, ...]
    rank: int
    covers: bool = False


def choose_access_path(
    table: OpenTable[Any], conditions: tuple[Condition, ...], order: Order, *, is_limited: bool
) -> AccessPath:
    """Return the best access path for a query."""
    comparisons = list(_conjuncts(conditions))
    key = table.definition.key
    paths = [AccessPath(key, (table.keys.rows,), ALL_ROWS, covers=not conditions)]
    for field in table.definition.fields.values():
        if field is not key and field.stored not in table.definition.indexes:
            continue
        own = [
            candidate
            for candidate in comparisons
            if field_of(table.definition, candidate.field) is field
        ]
        access = _by_field(table, field, own)
        if access is not None:
            covers = len(conditions) == 1 and isinstance(conditions[0], Comparison)
            paths.append(msgspec.structs.replace(access, covers=covers))
        elif is_limited and field is not key and [column for column, _ in order] == [field]:
            paths.append(AccessPath(field, (_full_range(table, field),), 6))
    return min(paths, key=lambda candidate: (candidate.rank, not has_order(candidate, order)))


def has_order(access: AccessPath, order: Order) -> bool:
    """Return whether an access path yields rows in the query's order."""
    return not order or (len(order) == 1 and order[0][0] is access.field)


def _conjuncts(conditions: Iterable[Condition]) -> Iterator[Comparison]:
    """Return the comparisons that every row must meet."""
    for condition in conditions:
        if isinstance(condition, All):
            yield from _conjuncts(condition.parts)
        elif isinstance(condition, Comparison):
            yield condition


def _by_field(
    table: OpenTable[Any], field: FieldInfo, comparisons: list[Comparison]
) -> AccessPath | None:
    """Return the access path through one field, if a comparison restricts it."""
    is_key = field is table.definition.key
    for comparison in comparisons:
        if comparison.operator in {Operator.EQ, Operator.IN}:
            is_one = comparison.operator is Operator.EQ
            values = (comparison.value,) if is_one else comparison.value
            ranges = {_range(table, field, Operator.EQ, value) for value in values}
            ordered = tuple(sorted(ranges, key=lambda keys: keys.key))
            if is_key:
                return AccessPath(field, ordered, ONE_ROW_EACH)
            return AccessPath(
                field, ordered, 2 if table.definition.indexes[field.stored].unique else 3
            )
    ranges = {
        _range(table, field, comparison.operator, comparison.value)
        for comparison in comparisons
        if comparison.operator in _RANGES
    }
    if not ranges:
        return None
    start, end = max(keys.key for keys in ranges), min(keys.end for keys in ranges)
    is_one_sided = (
        len({start, end} & {_first_non_null(table, field), _full_range(table, field).end}) > 0
    )
    between = (KeyRange(start, end),) if start < end else ()
    return AccessPath(field, between, 5 if is_one_sided else 4)


def _full_range(table: OpenTable[Any], field: FieldInfo) -> KeyRange:
    """Return the full key range of a field: all rows for the primary key, else its index."""
    is_key = field is table.definition.key
    return table.keys.rows if is_key else KeyRange.prefix(table.keys.index(field.stored))


def _first_non_null(table: OpenTable[Any], field: FieldInfo) -> bytes:
    """Return the first possible key of a value that is not None."""
    start = _full_range(table, field).key
    return start if field is table.definition.key else start + b"\1"


def _range(table: OpenTable[Any], field: FieldInfo, operator: Operator, value: Any) -> KeyRange:  # noqa: ANN401
    """Return the keys of the rows, or the index entries, that meet a comparison."""
    require(field.kind is not None, "an index has an order")
    kind, whole = cast("KeyEncoding", field.kind), _full_range(table, field)
    is_key = field is table.definition.key
    if operator is Operator.STARTSWITH:
        return KeyRange.prefix(whole.key + (kind.encode(value) if is_key else kind.prefix(value)))
    plain = field.plain(converted(table.definition, field, value))
    if is_key:
        # A primary key is the end of its key: the next possible key has one more byte.
        equal = KeyRange(whole.key + kind.encode(plain), whole.key + kind.encode(plain) + b"\0")
    else:
        equal = KeyRange.prefix(whole.key + kind.entry(plain))
    match operator:
        case Operator.LT:
            return KeyRange(_first_non_null(table, field), equal.key)
        case Operator.LE:
            return KeyRange(_first_non_null(table, field), equal.end)
        case Operator.GT:
            return KeyRange(equal.end, whole.end)
        case Operator.GE:
            return KeyRange(equal.key, whole.end)
        case _:
            return equal


def field_of(definition: Definition[Any], field: Field[Any]) -> FieldInfo:
    """Return the `FieldInfo` of a field. Raises `Invalid` if it belongs to another table."""
    if not issubclass(definition.row_type, field.table):
        raise Invalid(f"{field!r} is not a field of {definition.row_type.__name__}")
    return definition.fields[field.name]


def predicate(definition: Definition[Any], condition: Condition) -> Predicate:
    """Compile a condition to a row predicate. Raises `Invalid` for a value of a wrong type."""
    match condition:
        case All():
            checks = [predicate(definition, part) for part in condition.parts]
            return lambda row: all(check(row) for check in checks)
        case AnyOf():
            checks = [predicate(definition, part) for part in condition.parts]
            return lambda row: any(check(row) for check in checks)
        case Not():
            check = predicate(definition, condition.part)
            return lambda row: not check(row)
        case Comparison():
            info = field_of(definition, condition.field)
            matches, name = _comparison(definition, info, condition), info.name
            return lambda row: matches(getattr(row, name))
    raise Invalid(f"{condition!r} is not a condition")


def _comparison(
    definition: Definition[Any], field: FieldInfo, condition: Comparison
) -> Callable[[Any], bool]:
    """Compile a comparison to a predicate on the field's value."""
    value, rank, title = condition.value, field.rank, repr(condition.field)
    match condition.operator:
        case Operator.EQ | Operator.NE | Operator.IN:
            values = value if condition.operator is Operator.IN else (value,)
            ranked = [_ranked(field, converted(definition, field, operand)) for operand in values]
            # Values without an order, such as lists, cannot be in a set.
            accepted = ranked if field.kind is None else frozenset(ranked)
            is_negated = condition.operator is Operator.NE
            return lambda actual: (_ranked(field, actual) in accepted) is not is_negated
        case Operator.STARTSWITH:
            if field.kind is None or type(value) is not field.kind.type or field.kind.ends:
                raise Invalid(
                    f"{title}.startswith({value!r}) needs a string or bytes on both sides"
                )
            return lambda actual: actual is not None and field.plain(actual).startswith(value)
        case Operator.CONTAINS:
            if field.kind is not None and (type(value) is not field.kind.type or field.kind.ends):
                raise Invalid(f"{title}.contains({value!r}) needs a string, a list or a dict")
            return lambda actual: actual is not None and value in field.plain(actual)
        case _:
            if field.kind is None or value is None:
                raise Invalid(f"{title} {condition.operator.value} {value!r} has no order")
            compare = _ORDERS[condition.operator]
            bound = rank(converted(definition, field, value))
            return lambda actual: actual is not None and compare(rank(actual), bound)


def _ranked(field: FieldInfo, value: Any) -> Any:  # noqa: ANN401 - any value of the field
    return None if value is None else field.rank(value)


def sort[Row: Table](rows: list[Row], definition: Definition[Row], order: Order) -> None:
    """Sort rows, breaking ties by primary key in the direction of the last field."""
    last = (definition.key, bool(order) and order[-1][1])
    for field, is_descending in reversed([*order, last]):
        rows.sort(key=_sort_key(field), reverse=is_descending)


def _sort_key(field: FieldInfo) -> Callable[[Any], tuple[bool, Any]]:
    name, rank = field.name, field.rank

    def key(row: Any) -> tuple[bool, Any]:  # noqa: ANN401 - a row
        value = getattr(row, name)
        return (False, None) if value is None else (True, rank(value))

    return key
