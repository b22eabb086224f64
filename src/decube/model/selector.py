"""Label selectors, and whether labels match them. `selector_text` parses them.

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
from functools import cached_property
from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    from collections.abc import Mapping

_INTEGER = re.compile(r"[+-]?[0-9]+")
_SCANNED_MAX = 32
"""The keys and values of a selector that needs no index."""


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


class _Constraint:
    """All requirements on one key together."""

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


class _Index:
    """Matches in a time that depends on the labels, however long the selector is."""

    def __init__(self, requirements: tuple[Requirement, ...]) -> None:
        self._required: set[str] = set()
        self._constraints: defaultdict[str, _Constraint] = defaultdict(_Constraint)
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
    """A list of requirements. Without any, it matches everything."""

    requirements: tuple[Requirement, ...] = ()

    @classmethod
    def equal_to(cls, labels: Mapping[str, str]) -> Selector:
        """Select objects that have all of these labels and values."""
        return cls(tuple(Requirement(k, Operator.IN, (v,)) for k, v in sorted(labels.items())))

    @property
    def is_everything(self) -> bool:
        """Whether it matches all labels."""
        return not self.requirements

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether labels meet every requirement."""
        if self._index is not None:
            return self._index.matches(labels)
        return all(requirement.matches(labels) for requirement in self.requirements)

    @cached_property
    def _index(self) -> _Index | None:
        size = sum(1 + len(requirement.values) for requirement in self.requirements)
        return _Index(self.requirements) if size > _SCANNED_MAX else None

    def __str__(self) -> str:
        return ",".join(map(str, self.requirements))


EVERYTHING = Selector()
