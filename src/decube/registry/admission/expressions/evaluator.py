"""Evaluates the CEL expressions of an admission policy or webhook, within CEL cost budgets."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.cel.execution import run_with_cpu_budget
from decube.kube.cel.kubernetes.environment import (
    CALL_COST_MAX,
    COST_BUDGET,
    OUT_OF_BUDGET,
    sanitize_message_expression_result,
)
from decube.kube.cel.kubernetes.mutations import mutation_result_to_json
from decube.kube.cel.language.meter import CostLimitExceeded
from decube.kube.cel.language.types import DYN, struct_type
from decube.kube.cel.language.values import EvaluationError, MapWithCustomOperators, type_of
from decube.registry.admission.expressions.authorization import cel_authorizer_variables
from decube.registry.admission.expressions.compiler import AdmissionExpressionCompiler, Role

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from decube.access.guard import Guard
    from decube.kube.api import MatchCondition
    from decube.kube.cel.language.program import Program
    from decube.kube.cel.language.values import Value
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import AnyObject
    from decube.registry.admission.attributes import AdmissionAttributes

_MATCH_CONDITIONS_BUDGET: Final = 2_500_000
_NOT_IN_REQUEST: Final = ("object", "oldObject")


class ExpressionResult(NamedTuple):
    """The result of evaluating a CEL expression: a value or an error message."""

    value: Value = None
    error: str = ""


class ExpressionEvaluator:
    """Evaluates the CEL expressions of one admission policy or webhook, compiling them lazily."""

    def __init__(
        self,
        owner: str,
        guard: Guard,
        variables: Sequence[tuple[str, str]] = (),
        *,
        has_params: bool = False,
    ) -> None:
        self._guard = guard
        self._compiler = AdmissionExpressionCompiler(owner, variables, DYN if has_params else None)

    def cel_variables_for_request(
        self,
        attributes: AdmissionAttributes,
        kind: ResourceKind,
        params: AnyObject | None = None,
        namespace: AnyObject | None = None,
    ) -> dict[str, Value]:
        """Return the CEL variables, such as `object` and `request`, for an admission request."""
        request = attributes.to_admission_request("", kind)
        user = {name: value for name, value in request["userInfo"].items() if value}
        fields = {name: value for name, value in request.items() if name not in _NOT_IN_REQUEST}
        return {
            "object": request["object"],
            "oldObject": request["oldObject"],
            "request": {**fields, "uid": "", "userInfo": user},
            "params": params,
            "namespaceObject": namespace,
            **cel_authorizer_variables(attributes, self._guard),
        }

    async def evaluate(
        self, sources: Sequence[str], role: Role, inputs: Mapping[str, Value]
    ) -> list[ExpressionResult]:
        """Evaluate CEL expressions within one cost budget; if it is exceeded, all of them fail.

        An invalid result of a `messageExpression` is returned as "". The result of a mutation
        expression is converted to JSON.
        """
        if not sources:
            return []
        try:
            return await run_with_cpu_budget(
                partial(self._evaluate_within_cost_budget, sources, role, inputs)
            )
        except CostLimitExceeded:
            return [ExpressionResult(error=OUT_OF_BUDGET)] * len(sources)

    async def evaluate_match_conditions(
        self, conditions: Sequence[MatchCondition], inputs: Mapping[str, Value]
    ) -> tuple[bool, str]:
        """Evaluate `matchConditions`. Return whether all are true, and any evaluation errors.

        If one condition is false, the errors of the others are dropped.
        """
        sources = [condition["expression"] for condition in conditions]
        results = await self.evaluate(sources, "matchCondition", inputs)
        if any(result.value is False for result in results):
            return False, ""
        errors = list(dict.fromkeys(result.error for result in results if result.error))
        return not errors, f"[{', '.join(errors)}]" if len(errors) > 1 else "".join(errors)

    def _evaluate_within_cost_budget(
        self, sources: Sequence[str], role: Role, inputs: Mapping[str, Value]
    ) -> list[ExpressionResult]:
        budget = _MATCH_CONDITIONS_BUDGET if role == "matchCondition" else COST_BUDGET
        activation = _LazyPolicyVariables(
            self._compiler.compiled_policy_variables(), inputs, budget
        )
        results = []
        for source in sources:
            program = self._compiler.get_or_compile_program(source, role)
            if isinstance(program, str):
                results.append(ExpressionResult(error=f"compilation error: {program}"))
                continue
            value, error = activation.evaluate(program)
            if error:
                results.append(
                    ExpressionResult(error=f"expression '{source}' resulted in error: {error}")
                )
            else:
                results.append(_cel_value_to_expression_result(value, role))
        return results


def _cel_value_to_expression_result(value: Value, role: Role) -> ExpressionResult:
    if role == "message":
        return ExpressionResult(sanitize_message_expression_result(value))
    if role == "matchCondition" and type(value) is not bool:
        return ExpressionResult(error=f"must evaluate to bool but got {type_of(value).name}")
    if role not in ("applyConfiguration", "jsonPatch"):
        return ExpressionResult(value)
    try:
        return ExpressionResult(mutation_result_to_json(value))
    except (EvaluationError, RecursionError) as error:
        return ExpressionResult(error=str(error))


class _LazyPolicyVariables(MapWithCustomOperators):
    """A policy's CEL `variables` map: evaluates each variable lazily, within a cost budget."""

    cel_type = struct_type("kubernetes.variables")

    def __init__(
        self, programs: Mapping[str, Program | str], inputs: Mapping[str, Value], budget: int
    ) -> None:
        self._programs = programs
        self._inputs = inputs
        self._budget = budget
        self._errors: dict[str, str] = {}

    def evaluate(self, program: Program) -> tuple[Value, str]:
        """Run a CEL program and return its value and error. Raises `CostLimitExceeded`."""
        value, error, cost = program.evaluate({**self._inputs, "variables": self}, CALL_COST_MAX)
        self._budget -= cost
        if self._budget < 0:
            raise CostLimitExceeded
        return value, "" if error is None else str(error)

    def __missing__(self, name: str) -> Value:
        program = self._programs[name]
        if isinstance(program, str):
            raise EvaluationError(f'composited variable "{name}" fails to compile: {program}')
        if name not in self._errors:
            self._errors[name] = "it refers to itself"
            value, self._errors[name] = self.evaluate(program)
            if not self._errors[name]:
                self[name] = value
                return value
        raise EvaluationError(
            f'composited variable "{name}" fails to evaluate: {self._errors[name]}'
        )

    def __len__(self) -> int:
        return len(self._programs)

    def __iter__(self) -> Iterator[str]:
        return iter(self._programs)
