"""Checks the rules in CEL of definitions, and compiles them."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from decube.kit.document_limits import abridged
from decube.kit.offload import LARGE, offload
from decube.parts.orchestrator.registry.custom.rule_messages import Request, Rule, Subject
from decube.parts.orchestrator.registry.custom.rules import expression_of, uses_old

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.custom.rule_process import RuleProcess

RULES: Final = "x-kubernetes-validations"
_REASONS: Final = (
    "FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"
)  # fmt: skip
_BYTES_MAX: Final = 16 * 1024
_FIELD_PATH: Final = re.compile(r"(?:\.[A-Za-z_][\w-]*|\['[^']+'\])+")


def check_rule_fields(rules: list[Object], path: str, causes: FieldErrors) -> None:
    """Check what can be checked without compiling."""
    for number, rule in enumerate(rules):
        field, text = f"{path}.{RULES}[{number}]", rule.get("rule", "")
        message = rule.get("message", "")
        if not text.strip():
            causes.required(f"{field}.rule", "rule is not specified")
        elif len(text) > _BYTES_MAX:
            causes.too_long(f"{field}.rule", _BYTES_MAX)
        elif "\n" in text.strip() and not message.strip():
            detail = "message must be specified if rule contains line breaks"
            causes.required(f"{field}.message", detail)
        if "\n" in message.strip():
            causes.invalid(f"{field}.message", message, "must not contain line breaks")
        if rule.get("reason", _REASONS[0]) not in _REASONS:
            causes.unsupported(f"{field}.reason", rule["reason"], _REASONS)
        place = rule.get("fieldPath")
        if place and not _FIELD_PATH.fullmatch(place):
            causes.invalid(f"{field}.fieldPath", place, "must be a valid path")


async def compile_rules(process: RuleProcess, item: Object, causes: FieldErrors) -> None:
    """Add the causes why rules of a definition cannot be compiled. Raises `Refused`."""
    found = await offload(LARGE, _rules_in, item)
    for field, rule, fixed in found:
        if fixed and uses_old(rule["rule"]):
            text = (
                f"oldSelf cannot be used on the uncorrelatable portion of the schema within {fixed}"
            )
            causes.invalid(field, rule["rule"], text)
    if not found:
        return
    rules = tuple(
        Rule(expression_of(rule), rule.get("messageExpression", "")) for _, rule, _ in found
    )
    for fault in await process.ask(Request((Subject(rules),), is_new=True)):
        field, rule, _ = found[fault.place[1]]
        causes.invalid(field, rule["rule"], f"compilation failed: {fault.error}")


def _rules_in(item: Object) -> list[tuple[str, Object, str]]:
    """Return the rules of a definition with their fields, and the list without old values."""
    return [
        (f"{path}.{RULES}[{number}].rule", rule, fixed)
        for place, version in enumerate(item["spec"]["versions"])
        for path, schema, fixed in _schemas(
            version["schema"]["openAPIV3Schema"],
            f"spec.versions[{place}].schema.openAPIV3Schema",
        )
        for number, rule in enumerate(schema.get(RULES, ()))
    ]


def _schemas(schema: Any, path: str, fixed: str = "") -> Iterator[tuple[str, Object, str]]:  # noqa: ANN401
    """Return all schemas with their places, and the list whose items have no old value."""
    if not isinstance(schema, dict):
        return
    path = abridged(path)
    yield path, schema, fixed
    for name, inner in schema.get("properties", {}).items():
        is_whole = schema.get("x-kubernetes-map-type") == "atomic"
        yield from _schemas(inner, f"{path}.properties[{name}]", fixed or path * is_whole)
    is_divided = schema.get("x-kubernetes-list-type") == "map"
    yield from _schemas(schema.get("items"), f"{path}.items", fixed or path * (not is_divided))
    yield from _schemas(schema.get("additionalProperties"), f"{path}.additionalProperties", fixed)
