"""Conditions of queries, made by comparing the fields of a table class.

A condition is data: `planner` looks for an index that fits, and `predicate` checks rows.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, Any, NoReturn, cast

from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Iterable


class Operator(Enum):
    """The relation between a field and a value."""

    EQ = "=="
    NE = "!="
    LT = "<"
    LE = "<="
    GT = ">"
    GE = ">="
    IN = "in"
    STARTSWITH = "starts with"
    CONTAINS = "contains"


class Condition:
    """A condition for rows. Combine conditions with `&` and `|`, and negate one with `not_`."""

    __slots__ = ()

    def __and__(self, other: Condition | bool) -> Condition:
        return All((self, condition(other)))

    def __or__(self, other: Condition | bool) -> Condition:
        return AnyOf((self, condition(other)))

    __rand__ = __and__
    __ror__ = __or__

    def __bool__(self) -> NoReturn:
        """Reject `and`, `or`, `not`, `in` and `a < field < b`, which cannot be overloaded."""
        raise TypeError(
            "a condition has no truth value: write (a) & (b), (a) | (b), not_(a) or "
            "field(User.name).in_(values)"
        )


class Comparison(Condition):
    """A condition that compares a field with a value."""

    __slots__ = ("field", "operator", "value")

    def __init__(self, field: Field[Any], operator: Operator, value: Any) -> None:  # noqa: ANN401
        self.field = field
        self.operator = operator
        self.value = value

    def __repr__(self) -> str:
        return f"({self.field!r} {self.operator.value} {self.value!r})"


class All(Condition):
    """The conjunction (`&`) of conditions."""

    __slots__ = ("parts",)

    def __init__(self, parts: tuple[Condition, ...]) -> None:
        self.parts = parts

    def __repr__(self) -> str:
        return f"({' & '.join(map(repr, self.parts))})"


class AnyOf(Condition):
    """The disjunction (`|`) of conditions."""

    __slots__ = ("parts",)

    def __init__(self, parts: tuple[Condition, ...]) -> None:
        self.parts = parts

    def __repr__(self) -> str:
        return f"({' | '.join(map(repr, self.parts))})"


class Not(Condition):
    """The negation of a condition."""

    __slots__ = ("part",)

    def __init__(self, part: Condition) -> None:
        self.part = part

    def __repr__(self) -> str:
        return f"not_({self.part!r})"


class Descending[T]:
    """A field in descending order, for `order_by`."""

    __slots__ = ("field",)

    def __init__(self, field: Field[T]) -> None:
        self.field = field


class Field[T]:
    """A column of a table class, for use in `where` and `order_by`.

    None is equal to None and before all values in an order; `<`, `<=`, `>` and `>=` exclude it.
    """

    __slots__ = ("name", "table")
    __hash__ = object.__hash__

    def __init__(self, table: type, name: str) -> None:
        self.table = table
        self.name = name

    def __repr__(self) -> str:
        return f"{self.table.__name__}.{self.name}"

    def __eq__(self, value: object) -> Condition:  # type: ignore[override]
        return Comparison(self, Operator.EQ, value)

    def __ne__(self, value: object) -> Condition:  # type: ignore[override]
        return Comparison(self, Operator.NE, value)

    def __lt__(self, value: T) -> Condition:
        return Comparison(self, Operator.LT, value)

    def __le__(self, value: T) -> Condition:
        return Comparison(self, Operator.LE, value)

    def __gt__(self, value: T) -> Condition:
        return Comparison(self, Operator.GT, value)

    def __ge__(self, value: T) -> Condition:
        return Comparison(self, Operator.GE, value)

    def in_(self, values: Iterable[T]) -> Condition:
        """Select rows whose value is one of these."""
        if isinstance(values, str | bytes):
            raise Invalid(f"{self!r}.in_ takes a list of values, not one string")
        return Comparison(self, Operator.IN, tuple(values))

    def startswith(self, prefix: str | bytes) -> Condition:
        """Select rows whose string or bytes start with a prefix."""
        return Comparison(self, Operator.STARTSWITH, prefix)

    def contains(self, part: object) -> Condition:
        """Select rows whose string, list or dict contains a substring, element or key."""
        return Comparison(self, Operator.CONTAINS, part)

    def descending(self) -> Descending[T]:
        """Return the field in descending order."""
        return Descending(self)


def field[T](value: T | None) -> Field[T]:
    """Return a field with its methods, and with comparisons of optional fields, for type checkers.

    `field(User.age) > 3`, `field(User.name).in_(["Ada", "Alan"])`, `field(User.age).descending()`
    """
    if not isinstance(value, Field):
        raise Invalid(
            f"{value!r} is not a field: write field(User.name), with the class of the row"
        )
    return cast("Field[T]", value)


def not_(value: Condition | bool) -> Condition:  # noqa: FBT001 - what type checkers see
    """Negate a condition."""
    return Not(condition(value))


def condition(value: object) -> Condition:
    """Convert a value to a `Condition`: a bare boolean field means `field == True`."""
    if isinstance(value, Condition):
        return value
    if isinstance(value, Field):
        return Comparison(value, Operator.EQ, value=True)
    raise Invalid(f"{value!r} is not a condition: compare a field of the class, as in User.age > 3")
