"""Compiles a CRD's CEL validation rules, typing `self` by the schema node that has the rule."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kube.cel.kubernetes.environment import BASE_ENVIRONMENT, UNTYPED_ENVIRONMENT
from decube.kube.cel.kubernetes.schema_types import CelSchemaNode
from decube.kube.cel.language.program import Program, TypeCheckedExpression, parse_and_type_check
from decube.kube.cel.language.syntax import CompileError
from decube.kube.cel.language.types import BOOL, DYN, STRING, optional_type_of
from decube.kube.cel.language.values import EvaluationError
from decube.registry.custom.schema.cel_rules import VALIDATIONS

if TYPE_CHECKING:
    from decube.kube.metadata import Object
    from decube.registry.custom.schema.structural import StructuralSchema

_FIELDS: Final = {
    "rule": (BOOL, "compilation", "cel expression must evaluate to a bool", "program"),
    "messageExpression": (
        STRING,
        "messageExpression compilation",
        "messageExpression must evaluate to a string",
        "messageExpression",
    ),
}
"""The result type of each field of a rule that holds an expression, and the words of its errors."""


class InvalidRuleExpression(Exception):
    """The `rule` or `messageExpression` of a validation rule does not compile."""


def compile_expression(
    rule: Object, field: str, schema: CelSchemaNode | None
) -> tuple[TypeCheckedExpression, Program]:
    """Compile a validation rule's `rule` or `messageExpression`. Raises `InvalidRuleExpression`.

    Like `compileRule`. Without a schema, `self` is `dyn`, and the result may have any type.
    """
    result_type, compilation, wrong_result, program = _FIELDS[field]
    self_type = DYN if schema is None else schema.type
    if self_type is None:
        raise InvalidRuleExpression("compilation failed: rules need a schema with a type")
    old_type = optional_type_of(self_type) if rule.get("optionalOldSelf") else self_type
    environment = UNTYPED_ENVIRONMENT if schema is None else BASE_ENVIRONMENT
    try:
        checked = parse_and_type_check(
            rule[field], environment.with_variables({"self": self_type, "oldSelf": old_type})
        )
        if schema is not None and checked.root.type != result_type:
            raise InvalidRuleExpression(wrong_result)
        return checked, Program(checked)
    except CompileError as error:
        raise InvalidRuleExpression(f"{compilation} failed: {error}") from error
    except EvaluationError as error:
        raise InvalidRuleExpression(f"{program} instantiation failed: {error}") from error


class CompiledRuleExpression(NamedTuple):
    """The compiled `rule` or `messageExpression` of a CRD validation rule.

    If `error` is set, `program` was compiled without type checks, or is None if that failed too.
    """

    program: Program | None
    error: str = ""


class CompiledValidationRule(NamedTuple):
    """A compiled entry of `x-kubernetes-validations`."""

    source: Object
    condition: CompiledRuleExpression
    message: CompiledRuleExpression


class RuleCompiler:
    """Compiles the CEL validation rules of one CRD version on first use, and caches them."""

    def __init__(self, root: StructuralSchema) -> None:
        self.root = root
        self._compiled: dict[
            StructuralSchema, tuple[CelSchemaNode, list[CompiledValidationRule]]
        ] = {}

    def compile_rules_of_schema(
        self, schema: StructuralSchema
    ) -> tuple[CelSchemaNode, list[CompiledValidationRule]]:
        """Return a schema node's CEL type information and its compiled validation rules."""
        if schema not in self._compiled:
            node = CelSchemaNode(schema.source, is_root=schema is self.root)
            self._compiled[schema] = (
                node,
                [
                    CompiledValidationRule(
                        rule,
                        *(_compile_with_untyped_fallback(rule, field, node) for field in _FIELDS),
                    )
                    for rule in schema.source[VALIDATIONS]
                ],
            )
        return self._compiled[schema]


def _compile_with_untyped_fallback(
    rule: Object, field: str, schema: CelSchemaNode
) -> CompiledRuleExpression:
    """Compile a CEL expression of a stored CRD, retrying without type checks if that fails."""
    if not rule.get(field):
        return CompiledRuleExpression(None)
    try:
        return CompiledRuleExpression(compile_expression(rule, field, schema)[1])
    except InvalidRuleExpression as error:
        try:
            return CompiledRuleExpression(compile_expression(rule, field, None)[1], str(error))
        except InvalidRuleExpression:
            return CompiledRuleExpression(None, str(error))
