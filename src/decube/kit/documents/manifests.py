"""Manifests as kubectl reads them: `yaml.v2` resolves scalars, and `sigs.k8s.io/yaml` makes JSON.

`22:22` and `2026-01-01` are strings, `y` is true, and `1e3` is the integer 1000. A key is resolved
too and then printed, so the key `on` is `true`.
"""

from __future__ import annotations

import math
import re
import struct
from typing import TYPE_CHECKING, Any, Final

import yaml

from decube.kit.documents.go_base64 import decode_base64
from decube.kit.documents.limits import DIGITS_MAX, shorten_for_message
from decube.kit.documents.yaml_parser import TAG, ScalarDialect
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

MANIFEST_SUFFIXES: Final = (".yaml", ".yml", ".json")
_WORDS: Final[dict[str, Any]] = {
    spelling: value
    for value, words in (
        (True, ("y", "yes", "true", "on")),
        (False, ("n", "no", "false", "off")),
        (None, ("", "~", "null")),
        (math.inf, (".inf", "+.inf")),
        (-math.inf, ("-.inf",)),
    )
    for word in words
    for spelling in (word, word.title(), word.upper())
} | dict.fromkeys((".nan", ".NaN", ".NAN"), math.nan)
_INTEGER: Final = re.compile(r"[-+]?(?:0b[01]+|0o[0-7]+|0x[0-9a-f]+|[1-9][0-9]*)", re.IGNORECASE)
_STRAY_UNDERSCORE: Final = re.compile(r"(?<![0-9])_|_(?![0-9])")
_OCTAL: Final = re.compile(r"[-+]?0[0-7]*")
_FLOAT: Final = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]++(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_TYPES: Final[dict[str, tuple[type, ...]]] = {
    f"{TAG}bool": (bool,),
    f"{TAG}int": (int,),
    f"{TAG}float": (float, int),
    f"{TAG}null": (type(None),),
}
_INT64: Final = 1 << 63
_FLOAT32_MAX: Final = 3.4028235e38
_PLAIN_EXPONENT_MAX: Final = 6


def _resolve_scalar_value(text: str, tag: str, _line: int) -> Any:  # noqa: ANN401 - any JSON
    value = _resolve_scalar(text, tag)
    if type(value) is not float:
        return value
    if not math.isfinite(value):
        raise ValueError(f"JSON has no number {text}: write it in quotes")
    # JSON has 2 for 2.0, which then fits an integer field.
    return int(value) if value.is_integer() and abs(value) < _INT64 else value


def _resolve_mapping_key(text: str, tag: str, _line: int) -> str:
    value = _resolve_scalar(text, tag)
    if type(value) is str:
        return value
    if value is None:
        raise ValueError("a key cannot be null: write it in quotes")
    return _format_float_key(value) if type(value) is float else str(value).lower()


def _resolve_scalar(text: str, tag: str) -> Any:  # noqa: ANN401 - any JSON
    if not tag:
        return _resolve_plain_scalar(text)
    if tag == f"{TAG}binary":
        return decode_base64(text).decode(errors="replace")
    if tag not in _TYPES:
        return text
    value = _resolve_plain_scalar(text)
    if type(value) not in _TYPES[tag]:
        raise ValueError(f'"{shorten_for_message(text)}" is not a valid !!{tag.removeprefix(TAG)}')
    return value


def _resolve_plain_scalar(text: str) -> Any:  # noqa: ANN401 - any JSON
    if text in _WORDS:
        return _WORDS[text]
    if text[0] not in "+-.0123456789" or len(text) > DIGITS_MAX:
        return text
    if text[0] == "." and _STRAY_UNDERSCORE.search(text):
        return text
    digits = text.replace("_", "")
    if digits.startswith(("0b+", "0b-")):  # go-yaml parses the rest with its sign.
        digits = f"{digits[2]}0b{digits[3:]}"
    base = 0 if _INTEGER.fullmatch(digits) else 8 if _OCTAL.fullmatch(digits) else None
    if base is not None and -_INT64 <= (integer := int(digits, base)) < 2 * _INT64:
        return integer
    if _FLOAT.fullmatch(digits) and math.isfinite(number := float(digits)):
        return number
    return text


def _format_float_key(number: float) -> str:
    """Return a number as `strconv.FormatFloat(number, 'g', -1, 32)` does."""
    if not abs(number) <= _FLOAT32_MAX:
        return ".nan" if math.isnan(number) else ".inf" if number > 0 else "-.inf"
    packed = struct.pack("f", number)
    forms = (f"{struct.unpack('f', packed)[0]:.{digits}e}" for digits in range(9))
    shortest = next(form for form in forms if struct.pack("f", float(form)) == packed)
    if abs(number) >= 10**_PLAIN_EXPONENT_MAX:
        return shortest
    return repr(float(shortest)).removesuffix(".0")


KUBECTL: Final = ScalarDialect(_resolve_scalar_value, _resolve_mapping_key, is_go=True)


class _KubectlYamlDumper(yaml.SafeDumper):
    """Also quotes the strings that only kubectl reads as another type, such as `y` and `1e3`."""

    def represent_text(self, text: str) -> yaml.ScalarNode:
        style = None if type(_resolve_plain_scalar(text)) is str else "'"
        if "\x85" in text:  # a line break, which only its escape keeps
            style = '"'
        return self.represent_scalar(f"{TAG}str", text, style)


_KubectlYamlDumper.add_representer(str, _KubectlYamlDumper.represent_text)


def to_yaml(value: Any, *, allow_unicode: bool) -> str:  # noqa: ANN401 - any JSON
    """Return YAML that has the same meaning for kubectl and in YAML 1.1."""
    return yaml.dump(value, Dumper=_KubectlYamlDumper, sort_keys=False, allow_unicode=allow_unicode)


def objects_in_documents(
    documents: Sequence[object], source: str, skipped: Collection[int] = ()
) -> list[tuple[str, dict[str, Any]]]:
    """Return each object of a file with its location, and lists as items. Raises `Invalid`.

    `skipped` has the indexes of documents that are not manifests.
    """
    objects = []
    for index, document in enumerate(documents):
        if index in skipped:
            continue
        location = f"{source}, document {index + 1}" if len(documents) > 1 else source
        objects += [(location, obj) for obj in _flatten_list_document(document, location)]
    return objects


def _flatten_list_document(document: object, source: str) -> Iterator[dict[str, Any]]:
    if not isinstance(document, dict):
        raise Invalid(f"{source} is not an object", field="file")
    for field in ("apiVersion", "kind"):
        if not isinstance(document.get(field), str) or not document[field]:
            raise Invalid(f"{source}: {field} is missing", field="file")
    if (items := list_items(document)) is not None:
        for obj in items:
            yield from _flatten_list_document(obj, source)
        return
    metadata = document.get("metadata")
    if not isinstance(metadata, dict) or not isinstance(metadata.get("name"), str):
        raise Invalid(f"{source}: metadata.name is missing, or not a string", field="file")
    yield document


def list_items(document: dict[str, Any]) -> list[Any] | None:
    """Return the items of a list such as a `ConfigMapList`; None for another object.

    Items without `kind` and `apiVersion`, as an API server lists them, get those of the list.
    """
    kind, items = document.get("kind"), document.get("items")
    if not isinstance(kind, str) or not kind.endswith("List") or "items" not in document:
        return None
    if not isinstance(items, list):
        return [] if items is None else None
    implied = {"apiVersion": document.get("apiVersion"), "kind": kind.removesuffix("List")}
    return [
        {**manifest, **implied}
        if isinstance(manifest, dict)
        and not manifest.get("kind")
        and not manifest.get("apiVersion")
        else manifest
        for manifest in items
    ]
