"""Checks the values of custom objects, in the words of Kubernetes.

A value that an update leaves as it was is not checked again: its rules can be newer than it.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

from decube.kit.document_limits import abridged
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.field_errors import FieldError, FieldErrors
from decube.parts.orchestrator.registry.custom.schema.string_formats import (
    FORMATS,
    matcher,
    plain_name,
    program_size,
)
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.custom.schema.structural import Schema

NEW: Final = object()
"""The old value of one that is new."""
_STEPS_MAX: Final = 2_000_000
"""A step is the check of one value by one schema, or as much other work."""
_CHOICES_PER_STEP: Final = 10
_BYTES_PER_STEP: Final = 500
_NAMES: Final = {str: "string", bool: "boolean", int: "integer", float: "number", list: "array"}


class Checker:
    """Checks values. `root` is the field of the whole value, "" for an object."""

    def __init__(self, causes: FieldErrors, root: str = "") -> None:
        self._causes = causes
        self._root = root
        self._steps = 0

    def check(self, value: Any, schema: Object, path: str = "", old: Any = NEW) -> None:  # noqa: ANN401
        """Add the causes why a value breaks the rules of a schema."""
        if old is not NEW and old == value and type(old) is type(value):
            return
        path, choices = abridged(path), schema.get("enum") or ()
        self._count(1 + (len(choices) + len(schema.get("required", ()))) // _CHOICES_PER_STEP)
        if fault := _type_fault(value, schema):
            wanted, found = fault
            text = f'{path} in body must be of type {wanted}: "{found}"'
            self._causes.wrong_type(self._field(path), found, text)
            if value is None:
                return
        self._check_alternatives(value, schema, path)
        if isinstance(value, str):
            self._check_text(value, schema, path)
        elif type(value) in (int, float):
            check_number(value, schema, path, self._field(path), self._causes)
        elif isinstance(value, list):
            self._check_list(value, schema, path, old)
        if choices and value not in choices:
            texts = (name if isinstance(name, str) else json.dumps(name) for name in choices)
            self._causes.unsupported(self._field(path), value, texts)
        if isinstance(value, dict):
            self._check_fields(value, schema, path, old)

    def _count(self, steps: int) -> None:
        """Limit the work, which grows with both the object and the schema. Raises `StatusError`."""
        self._steps += steps
        if self._steps > _STEPS_MAX:
            raise StatusError(
                "RequestEntityTooLarge",
                f"validating the object takes more than {_STEPS_MAX} steps: split it, or simplify "
                "the alternatives, enums and patterns of its schema",
            )

    def _field(self, path: str) -> str:
        if not self._root:
            return path.removeprefix(".") or "<nil>"
        return f"{self._root}.{path.removeprefix('.')}" if path else self._root

    def _check_text(self, value: str, schema: Object, path: str) -> None:
        field, longest = self._field(path), schema.get("maxLength")
        shortest, pattern = schema.get("minLength", 0), schema.get("pattern")
        self._count(len(value) * (program_size(pattern) if pattern else 1) // _BYTES_PER_STEP)
        if longest is not None and len(value) > longest:
            self._causes.too_long(field, longest)
        elif len(value) < shortest:
            text = f"{path} in body should be at least {shortest} chars long"
            self._causes.invalid(field, value, text)
        elif pattern and matcher(pattern)(value) is None:
            self._causes.invalid(field, value, f"{path} in body should match '{pattern}'")
        name = schema.get("format", "")
        check = FORMATS.get(plain_name(name))
        if check is not None and not check(value):
            text = f'{path} in body must be of type {name}: "{value}"'
            self._causes.wrong_type(field, value, text)

    def _check_list(self, value: list[Any], schema: Object, path: str, old: Any) -> None:  # noqa: ANN401
        items, size = schema.get("items"), len(value)
        if isinstance(items, dict):
            keys = schema.get("x-kubernetes-list-map-keys")
            before = _by_key(old, keys)
            for place, item in enumerate(value):
                same = before.get(_list_map_key(item, keys), NEW) if before else NEW
                self.check(item, items, f"{path}[{place}]", same)
        fewest, most = schema.get("minItems", 0), schema.get("maxItems")
        if size < fewest:
            text = f"{path} in body should have at least {fewest} items"
            self._causes.invalid(self._field(path), size, text)
        if most is not None and size > most:
            self._causes.too_many(self._field(path), size, most)

    def _check_fields(self, value: Object, schema: Object, path: str, old: Any) -> None:  # noqa: ANN401
        size, before = len(value), old if isinstance(old, dict) else {}
        self._count(size // _CHOICES_PER_STEP)
        fewest, most = schema.get("minProperties", 0), schema.get("maxProperties")
        if size < fewest:
            text = f"{path} in body should have at least {fewest} properties"
            self._causes.invalid(self._field(path), size, text)
        if most is not None and size > most:
            self._causes.too_many(self._field(path), size, most)
        fields, others = schema.get("properties", {}), schema.get("additionalProperties")
        for name, item in value.items():
            inner = fields.get(name, others)
            if isinstance(inner, dict):
                place = f"{path}.{name}" if path or name not in fields else name
                self.check(item, inner, place, before.get(name, NEW))
        for name in schema.get("required", ()):
            if name not in value:
                self._count(1)
                self._causes.required(self._field(f"{path}.{name}"))

    def _check_alternatives(self, value: Any, schema: Object, path: str) -> None:  # noqa: ANN401
        """Check `anyOf`, `oneOf`, `allOf` and `not`."""
        if choices := schema.get("anyOf"):
            results = self._results(value, choices, path)
            if all(results):
                self._composite(f'"{path}" must validate at least one schema (anyOf)')
                self._causes += results[0]
        if choices := schema.get("oneOf"):
            results = self._results(value, choices, path)
            number = sum(not one for one in results)
            if number != 1:
                text = f"Found {number} valid alternatives" if number else "Found none valid"
                self._composite(f'"{path}" must validate one and only one schema (oneOf). {text}')
                self._causes += [] if number else results[0]
        if choices := schema.get("allOf"):
            results = self._results(value, choices, path)
            if any(results):
                self._causes += [cause for one in results for cause in one]
                text = ". None validated" if all(results) else ""
                self._composite(f'"{path}" must validate all the schemas (allOf){text}')
        if "not" in schema and not self._results(value, [schema["not"]], path)[0]:
            self._composite(f'"{path}" must not validate the schema (not)')

    def _results(self, value: Any, choices: list[Object], path: str) -> list[list[FieldError]]:  # noqa: ANN401
        """Return the causes of each schema."""
        found: list[list[FieldError]] = []
        own = self._causes
        for schema in choices:
            self._causes = FieldErrors()
            self.check(value, schema, path)
            found.append(self._causes)
        self._causes = own
        return found

    def _composite(self, text: str) -> None:
        self._causes.invalid(self._root or "<nil>", "", text)


def _type_fault(value: Any, schema: Object) -> tuple[str, str] | None:  # noqa: ANN401
    """Return the type that a value must have, and the one that it has, if they differ."""
    is_either = schema.get("x-kubernetes-int-or-string")
    wanted = ("integer", "string") if is_either else (schema.get("type", ""),)
    name = schema.get("format", "")
    if not wanted[0] and not name:
        return None
    if value is None:
        return None if not wanted[0] or schema.get("nullable") else (",".join(wanted), "null")
    found = _NAMES.get(type(value), "object")
    if found in wanted or (found == "integer" and "number" in wanted):
        return None
    if found == "number" and "integer" in wanted and value.is_integer():
        return None
    is_number = "number" in wanted or "integer" in wanted
    if isinstance(value, (str, list)) or not name:
        return None if name and not is_number else (",".join(wanted), found)
    return name, {"integer": "int64", "number": "float64"}.get(found, "")


def _list_map_key(item: Any, names: list[str] | None) -> str:  # noqa: ANN401 - any JSON
    found = {name: item.get(name) for name in names or ()} if isinstance(item, dict) else {}
    return json.dumps(found, sort_keys=True)


def _by_key(old: Any, names: list[str] | None) -> dict[str, Any]:  # noqa: ANN401 - any JSON
    """Return the old items of a list that can be told apart."""
    if not names or not isinstance(old, list):
        return {}
    return {_list_map_key(item, names): item for item in old}


# MERGED Checks numbers of custom objects.

_INT32: Final = 1 << 31
_FLOAT_MAX: Final = 3.4028235677973366e38
_PLAIN_MAX: Final = 1e21


def check_number(value: float, schema: Object, path: str, field: str, causes: FieldErrors) -> None:
    """Check the range and the factor of a number."""
    name, kind = schema.get("format"), schema.get("type")
    is_too_large = (kind == "integer" and name == "int32" and not -_INT32 <= value < _INT32) or (
        kind == "number" and name == "float" and abs(value) > _FLOAT_MAX
    )
    if is_too_large:
        text = f"Checked value must be of type {kind} with format {name} in {path}"
        causes.invalid("<nil>", "", text)
    factor, least, most = (schema.get(one) for one in ("multipleOf", "minimum", "maximum"))
    if factor and not float(value / factor).is_integer():
        causes.invalid(field, value, f"{path} in body should be a multiple of {shown(factor)}")
    is_exclusive = schema.get("exclusiveMinimum", False)
    if least is not None and (value < least or (is_exclusive and value == least)):
        relation = "greater than" if is_exclusive else "greater than or equal to"
        causes.invalid(field, value, f"{path} in body should be {relation} {shown(least)}")
    is_exclusive = schema.get("exclusiveMaximum", False)
    if most is not None and (value > most or (is_exclusive and value == most)):
        relation = "less than" if is_exclusive else "less than or equal to"
        causes.invalid(field, value, f"{path} in body should be {relation} {shown(most)}")


def shown(number: float) -> str:
    """Return a limit as Go writes it."""
    is_plain = float(number).is_integer() and abs(number) < _PLAIN_MAX
    return str(int(number)) if is_plain else str(number)


# MERGED Checks lists with keys, and objects within custom objects.


def check_lists(value: Any, schema: Schema | None, path: str, causes: FieldErrors) -> None:  # noqa: ANN401
    """Check that the items of sets, and the keys of maps, are unique."""
    if isinstance(value, list) and schema is not None:
        relation = schema.source.get("x-kubernetes-list-type")
        if relation in ("set", "map"):
            keys = schema.source.get("x-kubernetes-list-map-keys") if relation == "map" else None
            for number, repeated in _repeated(value, keys):
                causes.duplicate(f"{path}[{number}]", repeated)
    for place, item, inner in _parts(value, schema, path):
        check_lists(item, inner, place, causes)


def _repeated(items: list[Any], keys: list[str] | None) -> Iterator[tuple[int, Any]]:
    """Return the place of the first repetition of each item, or of its keys."""
    seen: dict[str, int] = {}
    for place, item in enumerate(items):
        known = item
        if keys is not None:
            fields = item if isinstance(item, dict) else {}
            known = {name: fields[name] for name in keys if name in fields}
        text = json.dumps(known, sort_keys=True)
        seen[text] = seen.get(text, 0) + 1
        if seen[text] == 2:  # noqa: PLR2004 - the second one
            yield place, known


def check_objects(value: Any, schema: Schema | None, path: str, causes: FieldErrors) -> None:  # noqa: ANN401
    """Check the identity of objects within an object."""
    if schema is not None and schema.is_object and isinstance(value, dict):
        _check_identity(value, path, causes)
    for place, item, inner in _parts(value, schema, path):
        check_objects(item, inner, place, causes)


def _check_identity(item: Object, path: str, causes: FieldErrors) -> None:
    for name in ("apiVersion", "kind"):
        field = f"{path}.{name}"
        if name not in item:
            causes.required(field)
        elif not isinstance(item[name], str):
            causes.invalid(field, item[name], "must be a string")
        elif not item[name]:
            causes.invalid(field, "", "must not be empty")
    for key, text in (item.get("metadata", {}).get("labels") or {}).items():
        fault = formats.qualified_name(key) or formats.label_value(text)
        if fault:
            causes.invalid(f"{path}.metadata.labels", key, fault)


def _parts(value: Any, schema: Schema | None, path: str) -> Iterator[tuple[str, Any, Schema]]:  # noqa: ANN401
    """Return the parts of a value that have a schema, with their places."""
    if schema is None:
        return
    path = abridged(path)
    if isinstance(value, list) and schema.items is not None:
        for number, item in enumerate(value):
            yield f"{path}[{number}]", item, schema.items
    elif isinstance(value, dict):
        for name, item in value.items():
            inner = schema.of_field(name)
            if inner is not None:
                is_entry = name not in schema.fields
                place = f"{path}[{name}]" if is_entry else f"{path}.{name}".removeprefix(".")
                yield place, item, inner
