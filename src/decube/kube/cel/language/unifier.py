"""Decides whether types match, and infers type variables, like cel-go's `checker/types.go`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.types import DURATION, DYN, TIMESTAMP, Type

if TYPE_CHECKING:
    from collections.abc import Sequence

_STEPS_PER_BINDING: Final = 10
_WILDCARD_KINDS: Final = ("dyn", "error")


class TypeUnifier:
    """Infers the type variables of one expression by unification, such as the item type of `[]`."""

    def __init__(self) -> None:
        self._bindings: dict[str, Type] = {}
        self._undo_log: list[tuple[str, Type | None]] = []
        self._variable_count = 0

    def new_type_variable(self) -> Type:
        """Return a type variable without a binding."""
        self._variable_count += 1
        return Type("variable", f"_var{self._variable_count - 1}")

    def instantiate_type_parameters(self, declared: Type, variables: dict[str, Type]) -> Type:
        """Replace type parameters, such as `T` in `list(T)`, with fresh type variables.

        `variables` remembers them by name, so that each `T` of one signature gets the same
        variable.
        """
        if not declared.has_variables:
            return declared
        if declared.kind != "variable":
            parameters = tuple(
                self.instantiate_type_parameters(part, variables) for part in declared.parameters
            )
            return Type(declared.kind, declared.name, parameters)
        if declared.name not in variables:
            variables[declared.name] = self.new_type_variable()
        return variables[declared.name]

    def unify_types(self, firsts: Sequence[Type], seconds: Sequence[Type]) -> bool:
        """Unify two lists of types pairwise, and return success. A failure undoes all bindings."""
        self._undo_log.clear()
        if all(map(self._unify_type_pair, firsts, seconds, strict=False)):
            return True
        for name, previous in reversed(self._undo_log):
            if previous is None:
                del self._bindings[name]
            else:
                self._bindings[name] = previous
        return False

    def substitute_type_variables(self, source: Type, *, is_final: bool = False) -> Type:
        """Replace the type variables in `source` with the types inferred for them.

        With `is_final`, variables that are still unresolved become `dyn`.
        """
        if not source.has_variables:
            return source
        if source.kind != "variable":
            parameters = (
                self.substitute_type_variables(part, is_final=is_final)
                for part in source.parameters
            )
            return Type(source.kind, source.name, tuple(parameters))
        charge_cpu_budget(_STEPS_PER_BINDING)
        if (bound := self._bindings.get(source.name)) is not None:
            return self.substitute_type_variables(bound, is_final=is_final)
        return DYN if is_final else source

    def _unify_type_pair(self, first: Type, second: Type) -> bool:
        if second.kind == "variable":
            is_bound = second.name in self._bindings
            if (is_valid := self._bind_type_variable(second, first)) or is_bound:
                return is_valid
        if first.kind == "variable":
            return self._bind_type_variable(first, second)
        if first.kind in _WILDCARD_KINDS or second.kind in _WILDCARD_KINDS:
            return True
        if "null" in (first.kind, second.kind):
            return _is_nullable_type(first) and _is_nullable_type(second)
        return first.name == second.name and (
            first.kind == "type"
            or all(map(self._unify_type_pair, first.parameters, second.parameters, strict=False))
        )

    def _bind_type_variable(self, variable: Type, value: Type) -> bool:
        """Bind a type variable to a type, or widen its binding, like `isValidTypeSubstitution`."""
        charge_cpu_budget(_STEPS_PER_BINDING)
        bound = self._bindings.get(variable.name)
        if value in (variable, bound):
            return True
        if bound is not None:
            if not self._unify_type_pair(value, bound):
                return False
            value = most_general_type(value, bound)
        if self._type_contains_variable(variable, value):
            return bound is not None
        self._undo_log.append((variable.name, self._bindings.get(variable.name)))
        self._bindings[variable.name] = value
        return True

    def _type_contains_variable(self, variable: Type, within: Type) -> bool:
        if within.kind != "variable":
            return within.has_variables and any(
                self._type_contains_variable(variable, part) for part in within.parameters
            )
        charge_cpu_budget(_STEPS_PER_BINDING)
        bound = self._bindings.get(within.name)
        return within == variable or (
            bound is not None and self._type_contains_variable(variable, bound)
        )


def most_general_type(first: Type, second: Type) -> Type:
    """Return the less specific of two matching types, such as `dyn` for `dyn` and `int`."""
    return first if _is_equal_or_less_specific_type(first, second) else second


def _is_equal_or_less_specific_type(first: Type, second: Type) -> bool:
    if first.kind in ("dyn", "variable"):
        return True
    return first.name == second.name and (
        first.kind == "type"
        or all(
            map(_is_equal_or_less_specific_type, first.parameters, second.parameters, strict=False)
        )
    )


def _is_nullable_type(candidate: Type) -> bool:
    return candidate.kind in ("null", "struct", "opaque") or candidate in (DURATION, TIMESTAMP)
