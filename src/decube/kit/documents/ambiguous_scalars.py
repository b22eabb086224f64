"""Unquoted scalars that kubectl reads as something else than the text that they probably are.

Manifests that were written for `decube apply` have values such as `y` and `089`, and keys such as
`on` and `1.10`, as text. `DEFERRED` keeps both readings, and `settle` then chooses:

| | the text | kubectl's reading |
|---|---|---|
| value | the schema wants a string; without a schema, the live object has the text | otherwise |
| key | otherwise | the schema or the live object has only that key |

So applying an unchanged file never changes an object, whichever reading has created it.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self

from decube.kit.documents.manifests import KUBECTL
from decube.kit.documents.yaml_parser import ScalarDialect

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

Schema = dict[str, Any]
ALL_STRINGS: Final[Schema] = {"type": "string"}
"""The schema of a document that has only strings, at any depth."""
ALL_STRINGS["items"] = ALL_STRINGS["additionalProperties"] = ALL_STRINGS

_UNAMBIGUOUS: Final = re.compile(
    r"(?i:yes|no|true|false|on|off|null|~|)"
    r"|[-+]?(?:0b[01_]+|0o?[0-7_]+|0x[0-9a-fA-F_]+|0|[1-9][0-9_]*)"
    r"|[-+]?(?:\.[0-9]+|[0-9]+\.[0-9]*|[0-9]+(?=[eE]))(?:[eE][-+]?[0-9]+)?"
)
"""The values that no release has read as text."""
_VALUES_OF_A_SCHEMA: Final = ("default", "enum", "example")


class AmbiguousScalar(str):  # noqa: SLOT000 - it has attributes
    """A scalar as it was typed, with kubectl's reading and its line."""

    resolved: Any
    line: int

    def __new__(cls, text: str, resolved: object, line: int) -> Self:
        """Return a scalar."""
        scalar = super().__new__(cls, text)
        scalar.resolved, scalar.line = resolved, line
        return scalar


def _read_value(text: str, tag: str, line: int) -> object:
    value = KUBECTL.value(text, tag, line)
    is_clear = tag or isinstance(value, str) or _UNAMBIGUOUS.fullmatch(text)
    return value if is_clear else AmbiguousScalar(text, value, line)


def _read_key(text: str, tag: str, line: int) -> object:
    if not tag and text in ("~", "null", "Null", "NULL"):  # which kubectl rejects
        return AmbiguousScalar(text, None, line)
    key = KUBECTL.key(text, tag, line)
    return key if tag or key == text else AmbiguousScalar(text, key, line)


DEFERRED: Final = ScalarDialect(_read_value, _read_key, is_go=True)
"""`KUBECTL`, except that ambiguous keys and values are `AmbiguousScalar`."""


def has_ambiguous_scalars(value: object) -> bool:
    """Return whether a document needs `settle`."""
    if isinstance(value, dict):
        return any(map(has_ambiguous_scalars, (*value, *value.values())))
    if isinstance(value, list):
        return any(map(has_ambiguous_scalars, value))
    return isinstance(value, AmbiguousScalar)


class ScalarSettler(NamedTuple):
    """Chooses the readings. `schemas` resolves references; `warn` gets a line and a message.

    Messages never contain a value, which can be a secret.
    """

    schemas: Mapping[str, Schema]
    warn: Callable[[int, str], None]

    def settle(self, value: Any, schema: object, live: object = None, path: str = "") -> Any:  # noqa: ANN401 - any JSON
        """Return a value without `AmbiguousScalar`, given its schema and its stored version."""
        known = self._dereference(schema)
        if isinstance(value, dict):
            return self._settle_mapping(value, known, _mapping_or_empty(live), path)
        if isinstance(value, list):
            stored = dict(enumerate(live)) if isinstance(live, list) else {}
            return [
                self.settle(element, known.get("items"), stored.get(index), f"{path}[{index}]")
                for index, element in enumerate(value)
            ]
        if not isinstance(value, AmbiguousScalar):
            return value
        types = [option.get("type") for option in _with_options(known, "oneOf")]
        if known.get("x-kubernetes-int-or-string"):
            types = ["integer", "string"]
        is_boolean = isinstance(value.resolved, bool)
        if any(name in types for name in (("boolean",) if is_boolean else ("integer", "number"))):
            return value.resolved
        reading = "a boolean" if is_boolean else "a number"
        if "string" in types or live == value:
            self.warn(value.line, f"{path} is read as text, but kubectl reads {reading}")
            return str(value)
        self.warn(value.line, f"{path} is read as {reading}, not as text")
        return value.resolved

    def _settle_mapping(
        self, mapping: dict[str, Any], schema: Schema, live: dict[str, Any], path: str
    ) -> dict[str, Any]:
        properties = _mapping_or_empty(schema.get("properties"))
        settled = {}
        for written, value in mapping.items():
            key = self._settle_key(written, properties, live)
            inner = properties.get(key, schema.get("additionalProperties"))
            if (
                key in _VALUES_OF_A_SCHEMA
                and "enum" in properties
                and mapping.get("type") == "string"
            ):
                inner = ALL_STRINGS  # in a CustomResourceDefinition
            settled[key] = self.settle(value, inner, live.get(key), f"{path}.{key}".lstrip("."))
        return settled

    def _settle_key(self, key: str, properties: Schema, live: dict[str, Any]) -> str:
        if not isinstance(key, AmbiguousScalar):
            return key
        if any(key.resolved in names and key not in names for names in (properties, live)):
            self.warn(key.line, f'the key {key} is read as "{key.resolved}", as by kubectl')
            return str(key.resolved)
        theirs = "rejects it" if key.resolved is None else f'reads "{key.resolved}"'
        self.warn(key.line, f"the key {key} is read as text, but kubectl {theirs}")
        return str(key)

    def _dereference(self, schema: object) -> Schema:
        """Follow a reference, which Kubernetes wraps in `allOf`. An unknown schema is empty."""
        for option in _with_options(_mapping_or_empty(schema), "allOf"):
            if reference := option.get("$ref"):
                return self.schemas.get(str(reference).rpartition("/")[2], {})
        return _mapping_or_empty(schema)


def _with_options(schema: Schema, keyword: str) -> list[Schema]:
    options = schema.get(keyword)
    return [schema, *map(_mapping_or_empty, options if isinstance(options, list) else ())]


def _mapping_or_empty(value: object) -> dict[str, Any]:
    """Tolerate a malformed schema in the user's files: the server names what is wrong with it."""
    return value if isinstance(value, dict) else {}
