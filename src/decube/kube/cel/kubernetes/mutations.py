"""The literals `Object{…}` and `JSONPatch{…}` of MutatingAdmissionPolicies, and their JSON."""

from __future__ import annotations

import base64
import math
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from decube.kube.cel.language.costs import estimate_string_copy_cost, runtime_string_traversal_cost
from decube.kube.cel.language.declarations import Environment, FunctionOverload
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.types import DYN, STRING, Type, struct_type
from decube.kube.cel.language.values import (
    Duration,
    EvaluationError,
    StructValue,
    Timestamp,
    Uint,
    type_of,
)
from decube.kube.cel.libraries.times import format_duration_as_seconds, format_timestamp

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.kube.cel.language.values import Value
    from decube.kube.metadata import JsonValue

OBJECT: Final = struct_type("Object", lambda _: DYN)
JSON_PATCH: Final = struct_type(
    "JSONPatch", {"op": STRING, "path": STRING, "from": STRING, "value": DYN}.get
)
_STEPS_PER_VALUE: Final = 100
"""High enough that a result cannot be much larger than an object may be."""
_STEPS_PER_CHARACTER: Final = 4
_ENCODERS: Final[Mapping[type, Callable[[Value], JsonValue]]] = {
    bytes: lambda data: base64.b64encode(data).decode(),
    Duration: format_duration_as_seconds,
    Timestamp: format_timestamp,
    Uint: int,
}
_ESCAPE_KEY: Final = FunctionOverload(
    "jsonpatch.escapeKey",
    [STRING],
    STRING,
    lambda key: key.replace("~", "~0").replace("/", "~1"),
    cost=runtime_string_traversal_cost,
    estimate=estimate_string_copy_cost,
)


def with_mutation_types(environment: Environment) -> Environment:
    """Return a CEL environment extended with `Object`, `JSONPatch` and `jsonpatch.escapeKey`."""
    return replace(
        environment.with_functions([_ESCAPE_KEY]), find_struct=_resolve_mutation_type_name
    )


def _resolve_mutation_type_name(name: str) -> Type | None:
    if name.partition(".")[0] == OBJECT.name:
        return struct_type(name, OBJECT.find_field)
    return JSON_PATCH if name == JSON_PATCH.name else None


def mutation_result_to_json(value: Value, type_name: str = "") -> JsonValue:
    """Convert the CEL result of a MutatingAdmissionPolicy to JSON. Raises `EvaluationError`.

    A nested struct literal must be named after its field path, as in `Object{spec: Object.spec{}}`.
    """
    charge_cpu_budget(_STEPS_PER_VALUE)
    if isinstance(value, StructValue):
        name = value.cel_type.name
        if type_name and name != type_name:
            raise EvaluationError(
                f'type mismatch: unexpected type name "{name}", expected "{type_name}", which '
                "matches field name path from root Object type"
            )
        is_patch = value.cel_type == JSON_PATCH
        return {
            key: mutation_result_to_json(value[key], "" if is_patch else f"{name}.{key}")
            for key in value
        }
    if isinstance(value, dict):
        if any(type(key) is not str for key in value):
            raise EvaluationError("the keys of a map in an object must be strings")
        return {
            mutation_result_to_json(key): mutation_result_to_json(value[key], type_name)
            for key in value
        }
    if isinstance(value, list):
        return [mutation_result_to_json(item, type_name) for item in value]
    charge_cpu_budget(_STEPS_PER_CHARACTER * len(value) if type(value) in (str, bytes) else 0)
    if type(value) is float and math.isfinite(value):
        return int(value) if value.is_integer() else value
    if value is None or type(value) in (str, int, bool):
        return value
    if type(value) not in _ENCODERS:
        raise EvaluationError(f"a value of type {type_of(value).name} has no form in JSON")
    return _ENCODERS[type(value)](value)
