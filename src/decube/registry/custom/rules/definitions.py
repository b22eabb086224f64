"""Compiles the rules of a new or changed CRD, and rejects those that could cost too much.

The estimated cost of a rule is that of one evaluation, times the number of values that it can apply
to. Without `maxItems`, `maxProperties` and `maxLength`, only the size of a request limits these.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.documents.limits import shorten_for_message
from decube.kube.cel.kubernetes.schema_types import REQUEST_BYTES_MAX, CelSchemaNode
from decube.kube.cel.language.costs import UNBOUNDED
from decube.kube.cel.language.meter import CostLimitExceeded
from decube.kube.field_errors import FieldErrorList
from decube.registry.custom.rules.compiler import (
    InvalidRuleExpression,
    RuleCompiler,
    compile_expression,
)
from decube.registry.custom.rules.validator import CelRuleValidator
from decube.registry.custom.schema.cel_rules import VALIDATIONS

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.metadata import Object
    from decube.registry.custom.schema.structural import StructuralSchema

_EXPRESSION_COST_MAX: Final = 10_000_000
_SCHEMA_COST_MAX: Final = 100_000_000
_NAMED_CONTRIBUTORS_MAX: Final = 4
_PRECISE_FACTOR_MAX: Final = 1.5
_SHOWN_FACTOR_MAX: Final = 100


class _SubschemaWithPath(NamedTuple):
    """A node of a CRD's schema, with its path and maximum cardinality (None: unbounded)."""

    path: str
    schema: StructuralSchema
    count_max: int | None
    uncorrelatable_path: str
    """The path of the first list above it whose items have no old values, or ""."""


def find_cel_rule_errors(root: StructuralSchema, path: str) -> FieldErrorList:
    """Return the errors of a CRD schema's CEL rules, and of the defaults that violate them."""
    checker = _CelRuleChecker(root)
    parts = list(_subschemas_with_cel_rules(_SubschemaWithPath(path, root, 1, "")))
    try:
        for part in parts:
            checker.compile_and_check_cel_rules(part)
    except CostLimitExceeded:
        checker.errors.forbidden(path, "the rules are too long to compile: shorten or remove some")
    checker.check_total_cost_limit(path)
    if checker.errors:
        return checker.errors
    validator = CelRuleValidator(RuleCompiler(root))
    for part in parts:
        if part.schema.default is not None and ".additionalProperties" not in part.path:
            validator.validate_schema_default(f"{part.path}.default", part.schema)
    return validator.errors


def _subschemas_with_cel_rules(part: _SubschemaWithPath) -> Iterator[_SubschemaWithPath]:
    """Yield each schema node that has CEL validation rules, or a descendant with such rules."""
    path, schema, count_max, uncorrelatable = part
    if not schema.has_cel_rules:
        return
    yield part
    source, path = schema.source, shorten_for_message(path)
    if schema.items is not None or schema.is_map:
        size_max = source.get("maxProperties" if schema.is_map else "maxItems")
        count_max = None if count_max is None or size_max is None else count_max * max(0, size_max)
    children = {f"properties[{name}]": child for name, child in schema.property_schemas.items()}
    if schema.additional_properties is not None:
        children["additionalProperties"] = schema.additional_properties
    if schema.items is not None:
        children["items"] = schema.items
        if source.get("x-kubernetes-list-type") != "map":
            uncorrelatable = uncorrelatable or path
    for step, child in children.items():
        yield from _subschemas_with_cel_rules(
            _SubschemaWithPath(f"{path}.{step}", child, count_max, uncorrelatable)
        )


class _CelRuleChecker:
    """Compiles the CEL rules of a CRD's schema, and checks their estimated cost against limits."""

    def __init__(self, root: StructuralSchema) -> None:
        self._root = root
        self._costs: dict[str, int] = {}
        self.errors = FieldErrorList()

    def compile_and_check_cel_rules(self, part: _SubschemaWithPath) -> None:
        if not (rules := part.schema.source.get(VALIDATIONS)):
            return
        schema = CelSchemaNode(part.schema.source, is_root=part.schema is self._root)
        count_max = part.count_max
        if count_max is None:
            count_max = REQUEST_BYTES_MAX // (schema.min_serialized_size() + 1)
        for index, rule in enumerate(rules):
            path = f"{part.path}.{VALIDATIONS}[{index}]"
            variables = self._compile_and_check_cost(rule, "rule", path, schema, count_max)
            if variables is not None and rule.get("messageExpression"):
                self._compile_and_check_cost(rule, "messageExpression", path, schema, 1)
            if "oldSelf" not in (variables or ()):
                if (value := rule.get("optionalOldSelf")) is not None:
                    detail = "may not be set if oldSelf is not used in rule"
                    self.errors.invalid(f"{path}.optionalOldSelf", value, detail)
            elif part.uncorrelatable_path:
                detail = "oldSelf cannot be used on the uncorrelatable portion of the schema within"
                self.errors.invalid(
                    f"{path}.rule", rule["rule"], f"{detail} {part.uncorrelatable_path}"
                )

    def _compile_and_check_cost(
        self, rule: Object, field: str, rule_path: str, schema: CelSchemaNode, count_max: int
    ) -> frozenset[str] | None:
        """Compile a CEL expression and check its estimated cost against the limit.

        Returns the names of the variables that it uses, or None if it does not compile.
        """
        path = f"{rule_path}.{field}"
        try:
            checked, program = compile_expression(rule, field, schema)
        except InvalidRuleExpression as error:
            self.errors.invalid(path, _rule_with_go_field_names(rule), str(error))
            return None
        cost = min(checked.estimate_cost(schema.estimate_field_size) * count_max, UNBOUNDED)
        self._costs[path] = cost
        if cost > _EXPRESSION_COST_MAX:
            self.errors.forbidden(
                path,
                _cost_budget_exceeded_message(
                    f"estimated {field} cost", cost / _EXPRESSION_COST_MAX
                ),
            )
        return program.variables

    def check_total_cost_limit(self, path: str) -> None:
        total = sum(self._costs.values())
        if total <= _SCHEMA_COST_MAX:
            return
        scope = "for entire OpenAPIv3 schema"
        by_cost = sorted(self._costs.items(), key=lambda entry: -entry[1])
        for rule_path, cost in by_cost[:_NAMED_CONTRIBUTORS_MAX]:
            if cost >= _SCHEMA_COST_MAX // 100:
                detail = f"contributed to estimated rule cost total exceeding cost limit {scope}"
                self.errors.forbidden(rule_path, detail)
        name = f"{VALIDATIONS} estimated rule cost total {scope}"
        self.errors.forbidden(path, _cost_budget_exceeded_message(name, total / _SCHEMA_COST_MAX))


def _cost_budget_exceeded_message(name: str, factor: float) -> str:
    shown = f"{factor:f}x" if factor < _PRECISE_FACTOR_MAX else f"{factor:.1f}x"
    if factor > _SHOWN_FACTOR_MAX:
        shown = "more than 100x"
    return (
        f"{name} exceeds budget by factor of {shown} "
        "(try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, "
        "maps, and strings are declared)"
    )


def _rule_with_go_field_names(rule: Object) -> Object:
    """Rename a CEL rule's keys to Go's field names, to match upstream's error messages."""
    defaults = {
        "rule": "",
        "message": "",
        "messageExpression": "",
        "reason": None,
        "fieldPath": "",
        "optionalOldSelf": None,
    }
    return {
        name[0].upper() + name[1:]: rule.get(name, default) for name, default in defaults.items()
    }
