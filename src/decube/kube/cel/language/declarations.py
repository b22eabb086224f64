"""Declares what expressions can use: the overloads of functions, variables, and type names."""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass, field, replace
from typing import TYPE_CHECKING, ClassVar, Literal

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from decube.kube.cel.language.costs import CallArgument, CallCostEstimate
    from decube.kube.cel.language.syntax import Call, CompileIssue
    from decube.kube.cel.language.types import Type
    from decube.kube.cel.language.values import Value


def _raise_not_implemented(*_: Value) -> Value:
    raise AssertionError("the planner implements this operator")


@dataclass(frozen=True, slots=True, eq=False)
class FunctionOverload:
    """One signature of a global function or an operator, with its implementation and cost.

    The implementation gets values of the declared types, but must check the item types of lists. It
    reports failures as `EvaluationError`. If its CEL cost understates its CPU time, it also calls
    `charge_cpu_budget`.
    """

    is_member: ClassVar[bool] = False
    function: str
    parameters: Sequence[Type]
    result: Type
    implementation: Callable[..., Value] = _raise_not_implemented
    _: KW_ONLY
    cost: Callable[..., int] | None = None
    """Returns the actual cost for the operands. Without it, a call costs 1."""
    is_always_charged: bool = False
    """Whether `cost` also applies if `dyn` operands leave the choice of the overload open."""
    estimate: Callable[[Sequence[CallArgument]], CallCostEstimate] | None = None
    check_literals: Callable[[Call], CompileIssue | None] | None = None
    """Finds an error in literal operands, such as in `duration('1 day')`."""
    compile_pattern: Callable[[str], object] | None = None
    """Compiles the second operand, which is done with the expression if it is a constant."""
    mismatch: Literal["signature", "function", "plain"] = "signature"
    """What the error "no such overload" names, as in cel-go."""


class MemberOverload(FunctionOverload):
    """An overload that is called as `receiver.function(…)`. The receiver is its first parameter."""

    __slots__ = ()
    is_member = True


@dataclass(frozen=True, slots=True)
class Environment:
    """The variables, functions and types available to a CEL expression, like `cel.Env`."""

    functions: Mapping[str, tuple[FunctionOverload, ...]] = field(default_factory=dict)
    variables: Mapping[str, Type] = field(default_factory=dict)
    type_names: Mapping[str, Type] = field(default_factory=dict)
    find_struct: Callable[[str], Type | None] = lambda _: None
    """Returns the type of the struct literals with a name."""
    checks_literals: bool = True
    """Whether lists of mixed types and invalid literal operands are errors."""

    def with_functions(self, overloads: Iterable[FunctionOverload]) -> Environment:
        """Return this environment with more overloads."""
        functions = dict(self.functions)
        for overload in overloads:
            functions[overload.function] = (*functions.get(overload.function, ()), overload)
        return replace(self, functions=functions)

    def with_types(self, *types: Type) -> Environment:
        """Return this environment with more types that expressions can name."""
        return replace(self, type_names={**self.type_names, **{item.name: item for item in types}})

    def with_variables(self, variables: Mapping[str, Type]) -> Environment:
        """Return this environment with more variables."""
        return replace(self, variables={**self.variables, **variables})

    def candidate_overloads_for_call(self, call: Call) -> list[FunctionOverload]:
        """Return the overloads that the type checker found to match a call's argument types."""
        return [self.functions[call.function][position] for position in call.candidates]
