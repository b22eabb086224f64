"""Finds the rules in CEL of a schema, and the values that they are about."""

from __future__ import annotations

import base64
import re
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.kit.document_limits import abridged
from decube.kit.offload import LARGE, offload, weigh
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.field_errors import OMITTED, FieldErrors
from decube.parts.orchestrator.registry.cel.protocol import (
    DURATION,
    MOMENT,
    Request,
    Rule,
    Subject,
    time_of,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cel.evaluator import CelEvaluator
    from decube.parts.orchestrator.registry.custom.schema.structural import Schema

_RULES: Final = "x-kubernetes-validations"
_TEXT: Final = re.compile(r"""r?("(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*')""")
_OLD: Final = re.compile(r"\boldSelf\b")
_NEW: Final = object()
_EVALUATIONS_MAX: Final = 100_000
_ERROR_METHODS: Final = {"FieldValueRequired": "required", "FieldValueForbidden": "forbidden"}


class _Place(NamedTuple):
    """A value that has rules."""

    path: str
    schema: Schema
    value: Any
    old: Any
    rules: list[Object]


async def check_rules(
    process: CelEvaluator, item: Object, before: Object | None, schema: Schema, causes: FieldErrors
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
    if reason in _ERROR_METHODS:
        getattr(causes, _ERROR_METHODS[reason])(field, text)
    elif reason == "FieldValueDuplicate":
        causes.duplicate(field, value if value is not OMITTED else "")
    else:
        causes.invalid(field, value, text)


# MERGED Values as rules in CEL see them.

_WORDS: Final = frozenset(
    {
        "true", "false", "null", "in", "as", "break", "const", "continue", "else", "for",
        "function", "if", "import", "let", "loop", "package", "namespace", "return", "var",
        "void", "while",
    }
)  # fmt: skip
_START: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND: Final = timedelta(microseconds=1)
_MARKS: Final = {"__": "__underscores__", ".": "__dot__", "-": "__dash__", "/": "__slash__"}
_PART: Final = re.compile(r"(\d+(?:\.\d*)?|\.\d+)(ns|us|µs|μs|ms|s|m|h)")
_UNITS_S: Final = {
    "ns": 1e-9, "us": 1e-6, "µs": 1e-6, "μs": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "h": 3600
}  # fmt: skip


def cel_value(value: Any, schema: Schema | None) -> Any:  # noqa: ANN401 - any JSON
    """Return a value with the types of CEL, and with names that can be identifiers."""
    if schema is None:
        return value
    if isinstance(value, dict):
        return {
            escaped(name) if name in schema.fields else name: cel_value(one, schema.of_field(name))
            for name, one in value.items()
        }
    if isinstance(value, list):
        return [cel_value(one, schema.items) for one in value]
    if isinstance(value, str):
        return _read_text(value, schema.source.get("format"))
    is_number = schema.source.get("type") == "number" and type(value) is int
    return float(value) if is_number else value


def escaped(name: str) -> str:
    """Return the name of a field as rules write it."""
    if name in _WORDS:
        return f"__{name}__"
    return re.sub(r"__|[.\-/]", lambda found: _MARKS[found[0]], name)


def _read_text(text: str, form: str | None) -> Any:  # noqa: ANN401 - by the format
    """Return a text that is a moment, a duration or bytes as such."""
    try:
        if form in ("date-time", "datetime", "date"):
            moment = datetime.fromisoformat(text if "T" in text else f"{text}T00:00:00+00:00")
            return time_of(MOMENT, (moment - _START) // _MICROSECOND * 1000)
        if form == "byte":
            return base64.b64decode(text)
    except ValueError:
        return text
    if form == "duration":
        found = sum(float(number) * _UNITS_S[unit] for number, unit in _PART.findall(text))
        return time_of(DURATION, round((-found if text.startswith("-") else found) * 1e9))
    return text


# MERGED Checks the rules in CEL of definitions, and compiles them.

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


async def compile_rules(process: CelEvaluator, item: Object, causes: FieldErrors) -> None:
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
