"""Label selectors: matching, and parsing from strings and from `LabelSelector` objects.

A selector is a conjunction of requirements. With the labels `{tier: web, rev: 7}`:

    tier = web, tier in (web, db), rev, !gpu, gpu != yes, gpu notin (yes), rev > 5     all match
    tier = db, gpu, gpu in (yes), gpu = yes, rev < 5                                   none matches

An absent label meets `!=`, `notin` and `!key`, and no other requirement.
https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/#label-selectors
"""

from __future__ import annotations

import re
from collections import defaultdict
from enum import Enum
from functools import cached_property, lru_cache
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Invalid
from decube.model.labels import label_key_error, label_value_error
from decube.model.names import quoted

if TYPE_CHECKING:
    from collections.abc import Mapping

_INTEGER = re.compile(r"[+-]?[0-9]+")
_SCANNED_MAX = 32
"""Selectors with more keys and values than this are matched through an index."""
_WITH_VALUES: Final = ("In", "NotIn")
# Spaces are not part of a token, or matching would be quadratic in a long run of them.
_TOKEN = re.compile(r"==|!=|[=!(),<>]|[^=!(),<> \t\r\n]+")
_SYMBOLS = frozenset({"==", "!=", "=", "!", "(", ")", ",", "<", ">"})
_REQUIREMENTS_MAX = 10_000
_INT64_MAX = 2**63 - 1
_UNSIGNED = re.compile(r"[0-9]{1,19}")
_OPERATORS = "in, notin, =, ==, !=, > or <"


class Operator(Enum):
    """The comparison of a label with the values of a requirement."""

    EXISTS = "exists"
    ABSENT = "!"
    IN = "in"
    NOT_IN = "notin"
    GREATER = ">"
    LESS = "<"


class Requirement(msgspec.Struct, frozen=True):
    """One condition on one label. `key = value` is IN with one value, `!=` NOT_IN."""

    key: str
    operator: Operator
    values: tuple[str, ...] = ()

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether labels meet the requirement."""
        value = labels.get(self.key)
        match self.operator:
            case Operator.IN:  # first, because nearly all requirements are of this kind
                return value in self.values
            case Operator.EXISTS:
                return value is not None
            case Operator.ABSENT:
                return value is None
            case Operator.NOT_IN:
                return value not in self.values
            case Operator.GREATER | Operator.LESS:
                return self._matches_number(value)

    def _matches_number(self, value: str | None) -> bool:
        if value is None or not _INTEGER.fullmatch(value):
            return False
        bound = int(self.values[0])
        return int(value) > bound if self.operator is Operator.GREATER else int(value) < bound

    def __str__(self) -> str:
        match self.operator:
            case Operator.EXISTS:
                return self.key
            case Operator.ABSENT:
                return f"!{self.key}"
            case Operator.IN | Operator.NOT_IN:
                return f"{self.key} {self.operator.value} ({','.join(self.values)})"
            case Operator.GREATER | Operator.LESS:
                return f"{self.key}{self.operator.value}{self.values[0]}"


class _LabelConstraint:
    """All requirements of a selector on one label key, merged."""

    def __init__(self) -> None:
        self.allowed: set[str] | None = None
        self.denied: set[str] = set()
        self.bounds: dict[Operator, Requirement] = {}

    def add(self, requirement: Requirement) -> None:
        operator, values = requirement.operator, requirement.values
        if operator in (Operator.IN, Operator.ABSENT):
            self.allowed = {*values} if self.allowed is None else self.allowed & {*values}
        elif operator is Operator.NOT_IN:
            self.denied.update(values)
        elif operator is not Operator.EXISTS:
            strictest = max if operator is Operator.GREATER else min
            both = (requirement, self.bounds.get(operator, requirement))
            self.bounds[operator] = strictest(both, key=lambda bound: int(bound.values[0]))

    def accepts(self, key: str, value: str) -> bool:
        return (
            (self.allowed is None or value in self.allowed)
            and value not in self.denied
            and all(bound.matches({key: value}) for bound in self.bounds.values())
        )


class _SelectorIndex:
    """Matches a long selector in time proportional to the labels, not to the selector."""

    def __init__(self, requirements: tuple[Requirement, ...]) -> None:
        self._required: set[str] = set()
        self._constraints: defaultdict[str, _LabelConstraint] = defaultdict(_LabelConstraint)
        for requirement in requirements:
            self._constraints[requirement.key].add(requirement)
            if requirement.operator not in (Operator.ABSENT, Operator.NOT_IN):
                self._required.add(requirement.key)

    def matches(self, labels: Mapping[str, str]) -> bool:
        return all(key in labels for key in self._required) and all(
            self._constraints[key].accepts(key, value)
            for key, value in labels.items()
            if key in self._constraints
        )


class Selector(msgspec.Struct, frozen=True, dict=True):
    """A label selector: a list of requirements. Without any, it matches everything."""

    requirements: tuple[Requirement, ...] = ()

    @staticmethod
    def equal_to(labels: Mapping[str, str]) -> Selector:
        """Return a selector for objects that have all of these labels and values."""
        build = _recent_selector_of_labels if len(labels) <= _SCANNED_MAX else _selector_of_labels
        return build(tuple(labels.items()))

    @property
    def is_everything(self) -> bool:
        """Whether the selector is empty, and so matches every object."""
        return not self.requirements

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether labels meet every requirement."""
        if self._only_required_labels is not None:
            return labels.items() >= self._only_required_labels
        if self._index is not None:
            return self._index.matches(labels)
        return all(requirement.matches(labels) for requirement in self.requirements)

    @cached_property
    def required_labels(self) -> tuple[tuple[str, str], ...]:
        """The sorted labels that every matching object has, by which an index can find them."""
        return tuple(
            sorted(
                (requirement.key, requirement.values[0])
                for requirement in self.requirements
                if requirement.operator is Operator.IN and len(requirement.values) == 1
            )
        )

    @cached_property
    def _only_required_labels(self) -> frozenset[tuple[str, str]] | None:
        """Most selectors have no other requirements, and then match as a subset of the labels."""
        has_others = len(self.required_labels) < len(self.requirements)
        return None if has_others else frozenset(self.required_labels)

    @cached_property
    def _index(self) -> _SelectorIndex | None:
        size = sum(1 + len(requirement.values) for requirement in self.requirements)
        return _SelectorIndex(self.requirements) if size > _SCANNED_MAX else None

    def __str__(self) -> str:
        return ",".join(map(str, self.requirements))


EVERYTHING = Selector()


def _selector_of_labels(labels: tuple[tuple[str, str], ...]) -> Selector:
    return Selector(tuple(Requirement(key, Operator.IN, (value,)) for key, value in sorted(labels)))


# A controller needs the same selector for each reconciliation of an object.
_recent_selector_of_labels: Final = lru_cache(64)(_selector_of_labels)


_EXPRESSION_OPERATORS: Final = {
    "In": Operator.IN,
    "NotIn": Operator.NOT_IN,
    "Exists": Operator.EXISTS,
    "DoesNotExist": Operator.ABSENT,
}


class LabelExpression(msgspec.Struct, frozen=True, omit_defaults=True):
    """A condition on one label. `operator` is In, NotIn, Exists or DoesNotExist."""

    key: str
    operator: str
    values: tuple[str, ...] = ()


class LabelSelector(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """Kubernetes' `metav1.LabelSelector`. An empty one selects everything."""

    match_labels: dict[str, str] = {}
    match_expressions: tuple[LabelExpression, ...] = ()

    def selector(self, field: str = "labelSelector") -> Selector:
        """Convert this `LabelSelector` to a `Selector`. Raises `Invalid` for `field`."""
        of_labels = Selector.equal_to(self.match_labels)
        if not self.match_expressions:
            return of_labels
        requirements = list(of_labels.requirements)
        for index, expression in enumerate(self.match_expressions):
            path = f"{field}.matchExpressions[{index}]"
            operator = _EXPRESSION_OPERATORS.get(expression.operator)
            if operator is None:
                supported = ", ".join(_EXPRESSION_OPERATORS)
                raise Invalid(
                    f"{path}.operator {expression.operator!a} is not one of {supported}",
                    field=f"{path}.operator",
                )
            if bool(expression.values) != (expression.operator in _WITH_VALUES):
                rule = "needs" if operator in (Operator.IN, Operator.NOT_IN) else "has no"
                raise Invalid(
                    f"{path}: {expression.operator} {rule} values", field=f"{path}.values"
                )
            requirements.append(Requirement(expression.key, operator, expression.values))
        return Selector(tuple(requirements))


def read_selector(value: object, field: str = "labelSelector") -> Selector:
    """Convert a `LabelSelector` in JSON form to a `Selector`. Raises `Invalid`."""
    try:
        return msgspec.convert(value, LabelSelector).selector(field)
    except msgspec.ValidationError as error:
        raise Invalid(f"{field} is invalid: {error}", field=field) from error


def parse_selector(text: str, field: str = "label_selector") -> Selector:
    """Parse a selector; "" selects everything. Raises `Invalid` with `position` and reason."""
    return _SelectorParser(text, field).selector()


class _SelectorToken(msgspec.Struct, frozen=True):
    """A symbol or a word with its position; `text` is "" at the end."""

    text: str
    position: int

    @property
    def is_identifier(self) -> bool:
        return bool(self.text) and self.text not in _SYMBOLS


class _SelectorParser:
    """A recursive descent parser that accepts the same selectors as Kubernetes' `labels.Parse`."""

    def __init__(self, text: str, field: str) -> None:
        self._text = text
        self._field = field
        self._tokens = [_SelectorToken(m[0], m.start()) for m in _TOKEN.finditer(text)]
        self._tokens.append(_SelectorToken("", len(text)))
        self._position = 0

    def selector(self) -> Selector:
        requirements: list[Requirement] = []
        if not self._peek_token().text:
            return Selector()
        while True:
            requirements.append(self._parse_requirement())
            token = self._next_token()
            if not token.text:
                return Selector(tuple(requirements))
            if token.text != ",":
                raise self._unexpected_token(token, "',' or the end")
            if len(requirements) == _REQUIREMENTS_MAX:
                raise self._error(token, f"at most {_REQUIREMENTS_MAX} requirements are allowed")

    def _parse_requirement(self) -> Requirement:
        if self._peek_token().text == "!":
            self._next_token()
            return Requirement(self._parse_label_key(), Operator.ABSENT)
        key = self._parse_label_key()
        if self._peek_token().text in ("", ","):
            return Requirement(key, Operator.EXISTS)
        token = self._next_token()
        match token.text:
            case "=" | "==":
                return Requirement(key, Operator.IN, (self._parse_exact_value(),))
            case "!=":
                return Requirement(key, Operator.NOT_IN, (self._parse_exact_value(),))
            case ">" | "<":
                return Requirement(key, Operator(token.text), (self._parse_integer(),))
            case "in" | "notin":
                return Requirement(key, Operator(token.text), self._parse_value_set())
        raise self._unexpected_token(token, _OPERATORS)

    def _parse_label_key(self) -> str:
        token = self._next_token()
        if not token.is_identifier:
            raise self._unexpected_token(token, "a label key")
        if error := label_key_error(token.text):
            raise self._error(token, f"label key {quoted(token.text)} {error}")
        return token.text

    def _parse_exact_value(self) -> str:
        if self._peek_token().text in ("", ","):
            return ""
        return self._parse_label_value()

    def _parse_label_value(self) -> str:
        token = self._next_token()
        if not token.is_identifier:
            raise self._unexpected_token(token, "a label value")
        if error := label_value_error(token.text):
            raise self._error(token, f"{quoted(token.text)} {error}")
        return token.text

    def _parse_integer(self) -> str:
        token = self._next_token()
        if (
            not _UNSIGNED.fullmatch(token.text)
            or not -_INT64_MAX - 1 <= int(token.text) <= _INT64_MAX
        ):
            raise self._unexpected_token(token, "an integer of 64 bits")
        return token.text

    def _parse_value_set(self) -> tuple[str, ...]:
        opening = self._next_token()
        if opening.text != "(":
            raise self._unexpected_token(opening, "'('")
        values: set[str] = set()
        while True:
            values.add(self._parse_label_value() if self._peek_token().is_identifier else "")
            token = self._next_token()
            if token.text == ")":
                return tuple(sorted(values))
            if token.text != ",":
                raise self._unexpected_token(token, "',' or ')'")

    def _peek_token(self) -> _SelectorToken:
        return self._tokens[self._position]

    def _next_token(self) -> _SelectorToken:
        token = self._tokens[self._position]
        if token.text:
            self._position += 1
        return token

    def _unexpected_token(self, actual: _SelectorToken, expected: str) -> Invalid:
        description = quoted(actual.text) if actual.text else "the end"
        return self._error(actual, f"found {description}, expected {expected}")

    def _error(self, token: _SelectorToken, reason: str) -> Invalid:
        return Invalid(
            f"{self._field} {quoted(self._text)}: at character {token.position + 1}: {reason}",
            field=self._field,
            position=token.position,
        )
