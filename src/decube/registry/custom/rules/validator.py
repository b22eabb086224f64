"""Evaluates the CEL rules of a CRD on an object, like upstream's `cel.Validator`.

Validation *ratchets*: a rule that is false for a value that the update leaves unchanged only gives
a warning, unless it looks at `oldSelf`. All rules of an object share one cost budget.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.documents.limits import shorten_for_message
from decube.kube.cel.kubernetes.environment import (
    CALL_COST_MAX,
    COST_BUDGET,
    OUT_OF_BUDGET,
    sanitize_message_expression_result,
)
from decube.kube.cel.kubernetes.schema_values import to_cel_value
from decube.kube.cel.language.meter import CostLimitExceeded, charge_cpu_budget
from decube.kube.cel.language.values import NO_SUCH_OVERLOAD, NONE, OptionalValue
from decube.kube.field_errors import OMITTED, FieldErrorList
from decube.registry.custom.rules.correlation import CorrelatedValue, match_old_list_items_by_key
from decube.registry.custom.schema.cel_rules import VALIDATIONS, resolve_field_path

if TYPE_CHECKING:
    from decube.kube.cel.kubernetes.schema_types import CelSchemaNode
    from decube.kube.cel.language.values import Value
    from decube.kube.metadata import JsonValue, Object
    from decube.registry.custom.rules.compiler import CompiledValidationRule, RuleCompiler
    from decube.registry.custom.schema.structural import StructuralSchema

_ROOT_PATH: Final = "<nil>"
_STOPPED: Final = "no further validation rules will be run"
_STEPS_PER_VALUE: Final = 50


class _FieldUnderValidation(NamedTuple):
    """A custom resource's field to validate, with its path, schema, new and old value.

    `ratchet` holds the old and new value of the field, or of its nearest ancestor that has an old
    value. Validation ratcheting compares the two to decide whether a failed rule is only a warning.
    """

    path: str
    schema: StructuralSchema
    value: JsonValue
    old: JsonValue
    ratchet: CorrelatedValue | None


class _CelCostLimitReached(Exception):
    """Validation stopped because the CEL rules exceeded a cost limit."""


class _SelfAndOldSelfVariables(dict[str, "Value"]):
    """The CEL variables `self` and `oldSelf`, converted from JSON when a rule first reads them."""

    def __init__(
        self,
        field: _FieldUnderValidation,
        schema: CelSchemaNode,
        *,
        is_optional: bool,
        is_untyped: bool,
    ) -> None:
        self._field, self._schema = field, schema
        self._is_optional, self._is_untyped = is_optional, is_untyped

    def __missing__(self, name: str) -> Value:
        source = self._field.value if name == "self" else self._field.old
        value = to_cel_value(source, self._schema, shows_unknown=self._is_untyped)
        if name == "oldSelf" and self._is_optional:
            value = NONE if source is None else OptionalValue(value)
        elif source is None:
            raise KeyError(name)
        self[name] = value
        return value


class CelRuleValidator:
    """Evaluates a CRD's CEL rules within one cost budget, and collects errors and warnings."""

    def __init__(self, compiler: RuleCompiler) -> None:
        self._compiler = compiler
        self._budget = COST_BUDGET
        self._ratcheted = FieldErrorList()
        self._untyped: dict[str, str] = {}
        self.errors = FieldErrorList()

    @property
    def warnings(self) -> list[str]:
        """API warnings for ratcheted rule failures, and for rules that failed type checking."""
        return [*map(str, self._ratcheted.to_list()), *self._untyped.values()]

    def validate_object(self, item: Object, old: Object | None) -> None:
        """Evaluate the CRD's CEL validation rules on a new or updated custom resource."""
        root = self._compiler.root
        self._validate_within_cost_budget(
            _FieldUnderValidation(
                "", root, item, old, None if old is None else CorrelatedValue(item, old, root)
            )
        )

    def validate_schema_default(self, path: str, schema: StructuralSchema) -> None:
        """Evaluate the CEL rules on a schema's `default`, both with and without `oldSelf`."""
        error_count = len(self.errors)
        self._validate_within_cost_budget(
            _FieldUnderValidation(path, schema, schema.default, schema.default, None)
        )
        if len(self.errors) == error_count:
            self._validate_within_cost_budget(
                _FieldUnderValidation(path, schema, schema.default, None, None)
            )

    def _validate_within_cost_budget(self, field: _FieldUnderValidation) -> None:
        try:
            self._validate_field_recursively(field)
        except CostLimitExceeded:
            self._add_invalid_field_error(field, OUT_OF_BUDGET)
        except _CelCostLimitReached:
            return

    def _validate_field_recursively(self, field: _FieldUnderValidation) -> None:
        charge_cpu_budget(_STEPS_PER_VALUE)
        path, schema, value, old, _ = field
        if value is not None and schema.source.get(VALIDATIONS):
            self._evaluate_cel_rules_of_field(field)
        if isinstance(value, dict):
            old_fields = old if isinstance(old, dict) else {}
            charge_cpu_budget(len(value))
            for name, item in value.items():
                if (child := schema.field_schema(name)) is not None and child.has_cel_rules:
                    step = f".{name}" if name in schema.property_schemas else f"[{name}]"
                    # A change of version must not go unnoticed.
                    ratchet = None if not path and name in ("apiVersion", "kind") else field.ratchet
                    child_path = shorten_for_message(f"{path}{step}".removeprefix("."))
                    self._validate_field_recursively(
                        _child_field_to_validate(
                            child_path, child, item, old_fields.get(name), ratchet
                        )
                    )
        elif isinstance(value, list) and (child := schema.items) and child.has_cel_rules:
            for index, old_item in enumerate(match_old_list_items_by_key(value, old, schema)):
                self._validate_field_recursively(
                    _child_field_to_validate(
                        f"{path}[{index}]", child, value[index], old_item, field.ratchet
                    )
                )

    def _evaluate_cel_rules_of_field(self, field: _FieldUnderValidation) -> None:
        schema, rules = self._compiler.compile_rules_of_schema(field.schema)
        variables: dict[tuple[bool, bool], _SelfAndOldSelfVariables] = {}

        def self_and_old_self_variables(
            *, is_optional: bool, is_untyped: bool
        ) -> _SelfAndOldSelfVariables:
            if (key := (is_optional, is_untyped)) not in variables:
                variables[key] = _SelfAndOldSelfVariables(
                    field, schema, is_optional=is_optional, is_untyped=is_untyped
                )
            return variables[key]

        for rule in rules:
            program, compile_error = rule.condition
            is_optional = bool(rule.source.get("optionalOldSelf"))
            if program is None:
                self._add_invalid_field_error(field, f"rule compile error: {compile_error}")
                continue
            if compile_error:
                self._add_type_check_warning(field, rule)
            is_transition = "oldSelf" in program.variables
            if is_transition and field.old is None and not is_optional:
                continue
            bound = self_and_old_self_variables(
                is_optional=is_optional, is_untyped=bool(compile_error)
            )
            value, error, cost = program.evaluate(bound, CALL_COST_MAX)
            self._deduct_from_cost_budget(field, cost, OUT_OF_BUDGET)
            if error is not None:
                self._add_evaluation_error(field, rule, error)
            elif value is not True:
                bound = self_and_old_self_variables(
                    is_optional=False, is_untyped=bool(rule.message.error)
                )
                is_ratcheted = not is_transition and field.ratchet and field.ratchet.is_unchanged()
                errors = self._ratcheted if is_ratcheted else self.errors
                _add_failed_rule_error(
                    errors, field, rule.source, self._failed_rule_message(field, rule, bound)
                )

    def _failed_rule_message(
        self,
        field: _FieldUnderValidation,
        rule: CompiledValidationRule,
        variables: _SelfAndOldSelfVariables,
    ) -> str:
        """Return the error message of a failed CEL rule, preferring its `messageExpression`."""
        default = (
            rule.source.get("message", "").strip()
            or f"failed rule: {_rule_message_or_expression(rule)}"
        )
        if rule.message.program is None:
            return default
        value, error, cost = rule.message.program.evaluate(variables, CALL_COST_MAX)
        problem = "messageExpression evaluation failed due to running out of cost budget"
        self._deduct_from_cost_budget(field, cost, f"{problem}, {_STOPPED}")
        if isinstance(error, CostLimitExceeded):
            source = json.dumps(rule.source["messageExpression"], ensure_ascii=False)
            problem = f"call cost exceeds limit for messageExpression: {source}"
            self._add_invalid_field_error(field, f"{_STOPPED} due to {problem}")
            raise _CelCostLimitReached
        return sanitize_message_expression_result(value) or default

    def _deduct_from_cost_budget(
        self, field: _FieldUnderValidation, cost: int, detail: str
    ) -> None:
        self._budget -= cost
        if self._budget < 0:
            self._add_invalid_field_error(field, detail)
            raise _CelCostLimitReached

    def _add_evaluation_error(
        self, field: _FieldUnderValidation, rule: CompiledValidationRule, error: Exception
    ) -> None:
        name = _rule_message_or_expression(rule)
        if isinstance(error, CostLimitExceeded):
            self._add_invalid_field_error(
                field, f"'{error}': {_STOPPED} due to call cost exceeds limit for rule: {name}"
            )
            raise _CelCostLimitReached
        if str(error).startswith(NO_SUCH_OVERLOAD):
            problem = (
                "call arguments did not match a supported operator, function or macro signature"
            )
            self._add_invalid_field_error(field, f"'{error}': {problem} for rule: {name}")
        else:
            self._add_invalid_field_error(field, f"{error} evaluating rule: {name}")

    def _add_invalid_field_error(self, field: _FieldUnderValidation, detail: str) -> None:
        self.errors.invalid(field.path or _ROOT_PATH, field.schema.source.get("type", ""), detail)

    def _add_type_check_warning(
        self, field: _FieldUnderValidation, rule: CompiledValidationRule
    ) -> None:
        problem = rule.condition.error.partition("\n")[0]
        self._untyped.setdefault(
            problem,
            f"{field.path or _ROOT_PATH}: a rule of the CustomResourceDefinition is invalid and "
            f"runs without type checks, correct it: {problem}",
        )


def _child_field_to_validate(
    path: str,
    schema: StructuralSchema,
    value: JsonValue,
    old: JsonValue,
    parent: CorrelatedValue | None,
) -> _FieldUnderValidation:
    has_own_ratchet = parent is not None and old is not None
    return _FieldUnderValidation(
        path, schema, value, old, CorrelatedValue(value, old, schema) if has_own_ratchet else parent
    )


def _rule_message_or_expression(rule: CompiledValidationRule) -> str:
    return str(rule.source.get("message") or rule.source["rule"]).strip()


def _add_failed_rule_error(
    errors: FieldErrorList, field: _FieldUnderValidation, rule: Object, detail: str
) -> None:
    """Add the field error for a failed CEL rule, using the rule's `reason` and `fieldPath`."""
    suffix = resolve_field_path(rule.get("fieldPath", ""), field.schema.source)
    path = ".".join(filter(None, (field.path, suffix))) or _ROOT_PATH
    value = OMITTED if isinstance(field.value, (dict, list)) else field.value
    match rule.get("reason"):
        case "FieldValueRequired":
            errors.required(path, detail)
        case "FieldValueForbidden":
            errors.forbidden(path, detail)
        case "FieldValueDuplicate":
            errors.duplicate(path, value)
        case _:
            errors.invalid(path, value, detail)
