"""Decides whether types match, and infers type variables, like cel-go's `checker/types.go`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.cel.language.meter import spend
from decube.parts.orchestrator.cel.language.types import DURATION, DYN, TIMESTAMP, Type

if TYPE_CHECKING:
    from collections.abc import Sequence

_STEPS_PER_BINDING: Final = 10
_WILDCARD_KINDS: Final = ("dyn", "error")


class Unifier:
    """Infers the type variables of one expression by unification, such as the item type of `[]`."""

    def __init__(self) -> None:
        self._bindings: dict[str, Type] = {}
        self._undo_log: list[tuple[str, Type | None]] = []
        self._variable_count = 0

    def new_variable(self) -> Type:
        """Return a type variable without a binding."""
        self._variable_count += 1
        return Type("variable", f"_var{self._variable_count - 1}")

    def instantiate(self, declared: Type, variables: dict[str, Type]) -> Type:
        """Replace a declaration's type parameters with type variables, cached in `variables`."""
        if not declared.has_variables:
            return declared
        if declared.kind != "variable":
            parameters = tuple(self.instantiate(part, variables) for part in declared.parameters)
            return Type(declared.kind, declared.name, parameters)
        if declared.name not in variables:
            variables[declared.name] = self.new_variable()
        return variables[declared.name]

    def unify(self, firsts: Sequence[Type], seconds: Sequence[Type]) -> bool:
        """Unify two lists of types pairwise, and return success. A failure undoes all bindings."""
        self._undo_log.clear()
        if all(map(self._is_assignable, firsts, seconds)):
            return True
        for name, previous in reversed(self._undo_log):
            if previous is None:
                del self._bindings[name]
            else:
                self._bindings[name] = previous
        return False

    def substitute(self, source: Type, *, is_final: bool = False) -> Type:
        """Replace the bound variables in a type. With `is_final`, the others become `dyn`."""
        if not source.has_variables:
            return source
        if source.kind != "variable":
            parameters = (self.substitute(part, is_final=is_final) for part in source.parameters)
            return Type(source.kind, source.name, tuple(parameters))
        spend(_STEPS_PER_BINDING)
        if (bound := self._bindings.get(source.name)) is not None:
            return self.substitute(bound, is_final=is_final)
        return DYN if is_final else source

    def _is_assignable(self, first: Type, second: Type) -> bool:
        if second.kind == "variable":
            is_bound = second.name in self._bindings
            if (is_valid := self._bind(second, first)) or is_bound:
                return is_valid
        if first.kind == "variable":
            return self._bind(first, second)
        if first.kind in _WILDCARD_KINDS or second.kind in _WILDCARD_KINDS:
            return True
        if "null" in (first.kind, second.kind):
            return _is_nullable(first) and _is_nullable(second)
        return first.name == second.name and (
            first.kind == "type"
            or all(map(self._is_assignable, first.parameters, second.parameters))
        )

    def _bind(self, variable: Type, value: Type) -> bool:
        """Bind a variable, or generalize its binding, like `isValidTypeSubstitution`."""
        spend(_STEPS_PER_BINDING)
        bound = self._bindings.get(variable.name)
        if value in (variable, bound):
            return True
        if bound is not None:
            if not self._is_assignable(value, bound):
                return False
            value = most_general(value, bound)
        if self._occurs_in(variable, value):
            return bound is not None
        self._undo_log.append((variable.name, self._bindings.get(variable.name)))
        self._bindings[variable.name] = value
        return True

    def _occurs_in(self, variable: Type, within: Type) -> bool:
        if within.kind != "variable":
            return within.has_variables and any(
                self._occurs_in(variable, part) for part in within.parameters
            )
        spend(_STEPS_PER_BINDING)
        bound = self._bindings.get(within.name)
        return within == variable or (bound is not None and self._occurs_in(variable, bound))


def most_general(first: Type, second: Type) -> Type:
    """Return the less specific of two matching types, such as `dyn` for `dyn` and `int`."""
    return first if _is_at_most_as_specific(first, second) else second


def _is_at_most_as_specific(first: Type, second: Type) -> bool:
    if first.kind in ("dyn", "variable"):
        return True
    return first.name == second.name and (
        first.kind == "type"
        or all(map(_is_at_most_as_specific, first.parameters, second.parameters))
    )


def _is_nullable(candidate: Type) -> bool:
    return candidate.kind in ("null", "struct", "opaque") or candidate in (DURATION, TIMESTAMP)
