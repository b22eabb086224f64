"""Checks `allOf`, `anyOf`, `oneOf` and `not` of schemas, which can only restrict values."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.document_limits import abridged
from decube.parts.orchestrator.registry.custom.patterns import matcher

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_LISTS: Final = ("allOf", "anyOf", "oneOf")
_INT_OR_STRING: Final = [{"type": "integer"}, {"type": "string"}]
_FORBIDDEN: Final = {
    "type": "must be empty to be structural",
    "additionalProperties": "must be undefined to be structural",
    "default": "must be undefined to be structural",
    "title": "must be empty to be structural",
    "description": "must be empty to be structural",
    "nullable": "must be false to be structural",
    "x-kubernetes-preserve-unknown-fields": "must be false to be structural",
    "x-kubernetes-embedded-resource": "must be false to be structural",
    "x-kubernetes-int-or-string": "must be false to be structural",
    "x-kubernetes-list-map-keys": "must be empty to be structural",
    "x-kubernetes-list-type": "must be undefined to be structural",
    "x-kubernetes-map-type": "must be undefined to be structural",
    "x-kubernetes-validations": "must be empty to be structural",
}


def check_alternatives(
    schema: Object, described: Object, path: str, described_at: str, causes: FieldErrors
) -> None:
    """Check the alternatives of a schema. `described` has the types of the same value."""
    if pattern := schema.get("pattern"):
        try:
            matcher(pattern)
        except ValueError as error:
            text = f"must be a valid regular expression, but isn't: {error}"
            causes.invalid(f"{path}.pattern", pattern, text)
    for place, inner in _alternatives(schema, path):
        _check_nested(inner, described, place, described_at, causes)


def _alternatives(schema: Object, path: str) -> Iterator[tuple[str, Object]]:
    for name in _LISTS:
        if name == "anyOf" and schema.get(name) == _INT_OR_STRING:
            continue
        for place, inner in enumerate(schema.get(name, ())):
            is_either = place == 0 and name == "allOf" and inner.get("anyOf") == _INT_OR_STRING
            yield f"{path}.{name}[{place}]", {**inner, "anyOf": []} if is_either else inner
    if "not" in schema:
        yield f"{path}.not", schema["not"]


def _check_nested(
    schema: Object, described: Object, path: str, described_at: str, causes: FieldErrors
) -> None:
    path, described_at = abridged(path), abridged(described_at)
    for name, text in _FORBIDDEN.items():
        if schema.get(name):
            causes.forbidden(f"{path}.{name}", text)
    if isinstance(schema.get("items"), dict):
        inner, place = described.get("items"), f"{described_at}.items"
        if isinstance(inner, dict):
            _check_nested(schema["items"], inner, f"{path}.items", place, causes)
        else:
            causes.required(place, f"because it is defined in {path}.items")
    for name, one in schema.get("properties", {}).items():
        field, place = f"{path}.properties[{name}]", f"{described_at}.properties[{name}]"
        if name == "metadata":
            causes.forbidden(field, "must not be specified in a nested context")
        inner = described.get("properties", {}).get(name)
        if inner is None:
            causes.required(place, f"because it is defined in {field}")
        else:
            _check_nested(one, inner, field, place, causes)
    check_alternatives(schema, described, path, described_at, causes)
