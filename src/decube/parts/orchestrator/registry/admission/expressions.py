"""Expressions in CEL about a request: `object.metadata.name != variables.reserved`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.parts.orchestrator.registry.cel.object_literals import OBJECT, PATCHES, Wanted
from decube.parts.orchestrator.registry.cel.protocol import Evaluation, Result

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.admission.attributes import AdmissionAttributes
    from decube.parts.orchestrator.registry.cel.evaluator import CelEvaluator

_FIELDS: Final = (
    ("matchConditions", "expression"),
    ("variables", "expression"),
    ("validations", "expression"),
    ("validations", "messageExpression"),
    ("auditAnnotations", "valueExpression"),
)
_MUTATIONS: Final[Mapping[str, Wanted]] = {
    "applyConfiguration": OBJECT,
    "jsonPatch": PATCHES,
}
_SHOWN: Final = ("object", "oldObject", "options")


def data_of(request: AdmissionAttributes, kind: ResourceKind) -> dict[str, Any]:
    """Return the variables that expressions about a request have."""
    content = request.content("", kind)
    return {
        "object": content["object"],
        "oldObject": content["oldObject"],
        "request": {name: value for name, value in content.items() if name not in _SHOWN},
        "params": None,
        "namespaceObject": None,
        "variables": {},
    }


async def excluded_by(
    process: CelEvaluator, conditions: Sequence[Object], data: dict[str, Any]
) -> tuple[bool, str]:
    """Return whether a match condition is false, and the errors if none is."""
    if not conditions:
        return False, ""
    expressions = tuple(one["expression"] for one in conditions)
    found = await process.evaluate(Evaluation(expressions, data))
    if any(result.value is False for result in found):
        return True, ""
    return False, ", ".join(error for one in found if (error := _error_of(one)))


def _error_of(result: Result) -> str:
    if result.error or result.value is True:
        return result.error
    return "the value of a match condition is true or false"


class Expression(NamedTuple):
    """An expression with its field, and the type that it must have if it changes objects."""

    field: str
    text: str
    wanted: Wanted = ""


async def check_expressions(
    process: CelEvaluator, expressions: Sequence[Expression], causes: FieldErrors
) -> None:
    """Add the causes why expressions cannot be compiled."""
    for wanted in dict.fromkeys(one.wanted for one in expressions):
        group = [one for one in expressions if one.wanted == wanted]
        texts = tuple(one.text for one in group)
        found = await process.evaluate(Evaluation(texts, is_new=True, wanted=wanted))
        for one, result in zip(group, found, strict=True):
            if result.error:
                causes.invalid(one.field, one.text, result.error)


def expressions_in(item: Object) -> list[Expression]:
    """Return the expressions of a configuration or policy."""
    spec = item.get("spec") or {}
    places = [
        (f"webhooks[{number}].matchConditions", hook.get("matchConditions"), "expression")
        for number, hook in enumerate(item.get("webhooks") or ())
    ] + [(f"spec.{name}", spec.get(name), field) for name, field in _FIELDS]
    checks = [
        Expression(f"{at}[{number}].{field}", one[field])
        for at, found, field in places
        for number, one in enumerate(found or ())
        if one.get(field)
    ]
    return checks + [
        Expression(f"spec.mutations[{number}].{name}.expression", one[name]["expression"], wanted)
        for number, one in enumerate(spec.get("mutations") or ())
        for name, wanted in _MUTATIONS.items()
        if one.get(name)
    ]
