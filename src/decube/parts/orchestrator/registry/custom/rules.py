"""Finds the rules in CEL of a schema, and the values that they are about."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.kit.document_limits import abridged
from decube.kit.offload import LARGE, offload, weigh
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.field_errors import OMITTED, FieldErrors
from decube.parts.orchestrator.registry.custom.rule_messages import Request, Rule, Subject
from decube.parts.orchestrator.registry.custom.rule_values import cel_value

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.custom.rule_process import RuleProcess
    from decube.parts.orchestrator.registry.custom.schemas import Schema

_RULES: Final = "x-kubernetes-validations"
_TEXT: Final = re.compile(r"""r?("(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*')""")
_OLD: Final = re.compile(r"\boldSelf\b")
_NEW: Final = object()
_EVALUATIONS_MAX: Final = 100_000
_REASONS: Final = {"FieldValueRequired": "required", "FieldValueForbidden": "forbidden"}


class _Place(NamedTuple):
    """A value that has rules."""

    path: str
    schema: Schema
    value: Any
    old: Any
    rules: list[Object]


async def check_rules(
    process: RuleProcess, item: Object, before: Object | None, schema: Schema, causes: FieldErrors
) -> None:
    """Add the causes why an object breaks rules. Raises `StatusError`."""
    if not schema.has_rules:
        return
    weight = LARGE + weigh(msgspec.json.encode(item))
    places, subjects = await offload(weight, _subjects, item, before, schema)
    if not places:
        return
    for fault in await process.ask(Request(subjects)):
        place = places[fault.place[0]]
        _report(place, place.rules[fault.place[1]], fault.message, fault.error, causes)


def _subjects(
    item: Object, before: Object | None, schema: Schema
) -> tuple[list[_Place], tuple[Subject, ...]]:
    """Return the values that have rules, and the same for the process. Raises `StatusError`."""
    old = _NEW if before is None else _visible(before)
    places, evaluations = [], 0
    for place in _places(_visible(item), old, schema, ""):
        places.append(place)
        evaluations += len(place.rules)
        if evaluations > _EVALUATIONS_MAX:
            text = f"the object needs more than {_EVALUATIONS_MAX} evaluations of rules: split it"
            raise StatusError("RequestEntityTooLarge", text)
    return places, tuple(
        Subject(
            tuple(_rule(rule) for rule in place.rules),
            cel_value(place.value, place.schema),
            () if place.old is _NEW else (cel_value(place.old, place.schema),),
        )
        for place in places
    )


def _visible(item: Object) -> Object:
    """Return an object with the only metadata that rules can see: its name."""
    metadata = item["metadata"]
    shown = {name: metadata[name] for name in ("name", "generateName") if name in metadata}
    return {**item, "metadata": shown}


def uses_old(expression: str) -> bool:
    """Return whether a rule compares a value with the old one."""
    return bool(_OLD.search(_TEXT.sub('""', expression)))


def _rule(rule: Object) -> Rule:
    return Rule(expression_of(rule), rule.get("messageExpression", ""))


def expression_of(rule: Object) -> str:
    """Return the expression, in which an optional old value is one of CEL's optional values."""
    text: str = rule["rule"]
    if not rule.get("optionalOldSelf"):
        return text
    wanted, place, found = "(hasOldSelf ? optional.of(oldSelf) : optional.none())", 0, []
    for literal in _TEXT.finditer(text):
        found += [_OLD.sub(wanted, text[place : literal.start()]), literal[0]]
        place = literal.end()
    return "".join([*found, _OLD.sub(wanted, text[place:])])


def _places(value: Any, old: Any, schema: Schema, path: str) -> Iterator[_Place]:  # noqa: ANN401
    """Return the values whose rules have to be checked. Unchanged values keep what they have."""
    if value is None or not schema.has_rules or (old is not _NEW and old == value):
        return
    path = abridged(path)
    rules = [
        rule
        for rule in schema.source.get(_RULES, ())
        if old is not _NEW or rule.get("optionalOldSelf") or not uses_old(rule["rule"])
    ]
    if rules:
        yield _Place(path, schema, value, old, rules)
    if isinstance(value, dict):
        before = old if isinstance(old, dict) else {}
        for name, item in value.items():
            inner = schema.of_field(name)
            if inner is not None:
                place = f"{path}.{name}" if name in schema.fields else f"{path}[{name}]"
                yield from _places(item, before.get(name, _NEW), inner, place.removeprefix("."))
    elif isinstance(value, list) and schema.items is not None:
        keys = schema.source.get("x-kubernetes-list-map-keys", ())
        known = {_key(one, keys): one for one in old} if keys and isinstance(old, list) else {}
        for number, item in enumerate(value):
            same = known.get(_key(item, keys), _NEW)
            yield from _places(item, same, schema.items, f"{path}[{number}]")


def _key(item: Any, keys: list[str]) -> tuple[str, ...]:  # noqa: ANN401 - any JSON
    return tuple(str(item.get(name)) for name in keys) if isinstance(item, dict) else ()


def _report(place: _Place, rule: Object, message: str, error: str, causes: FieldErrors) -> None:
    is_large = isinstance(place.value, (dict, list))
    field, value = place.path or "<nil>", OMITTED if is_large else place.value
    title = (rule.get("message") or rule["rule"]).strip()
    if error:
        causes.invalid(
            field, place.schema.source.get("type", ""), f"{error} evaluating rule: {title}"
        )
        return
    text = message or rule.get("message", "").strip() or f"failed rule: {title}"
    if rule.get("fieldPath"):
        field = f"{place.path}{rule['fieldPath']}".removeprefix(".")
    reason = rule.get("reason", "FieldValueInvalid")
    if reason in _REASONS:
        getattr(causes, _REASONS[reason])(field, text)
    elif reason == "FieldValueDuplicate":
        causes.duplicate(field, value if value is not OMITTED else "")
    else:
        causes.invalid(field, value, text)
