"""The one reader of YAML and JSON documents: files, standard input and YAML request bodies.

A dialect decides what an unquoted scalar means: `SETTINGS` follows YAML 1.1, `manifests.KUBECTL`
follows Go. Duplicate keys are rejected or reported, where YAML libraries silently use the last.
Errors are one line with the position. Import this module lazily: it takes 10 ms.
"""

from __future__ import annotations

import re
from typing import Any, Final, Self

import yaml

from decube.kit.documents.limits import DIGITS_MAX, TooDeep, TooLarge, shorten_for_message
from decube.kit.documents.yaml_parser import (
    TAG,
    DocumentBuilder,
    DuplicateKey,
    ScalarDialect,
    parse_yaml_events,
)

_OTHER_SPACES: Final = re.compile(r"[^\S \t\n\r\x85\u2028\u2029]")
_LINE_BREAK: Final = re.compile("\r\n|[\r\n\x85\u2028\u2029]")
_ONLY_LENIENT: Final = (
    "found unexpected ':'",
    "found a tab character where an indentation space is expected",
)
"""libyaml's errors for documents that PyYAML's own parser accepts."""
_LENIENT_CHARACTERS_MAX: Final = 256 * 1024
_NULLS: Final = frozenset({"", "~", "null", "Null", "NULL"})
_YAML_1_1: Final = yaml.SafeLoader("")


class YamlError(ValueError):
    """A document is not valid YAML. The message has the reason and the position."""

    @property
    def position(self) -> str:
        """` (line L, column C)` or "". Unlike the reason, it never quotes a secret."""
        return "".join(re.findall(r" \(line \d+, column \d+\)", str(self))[-1:])


class Scalar(str):  # noqa: SLOT000 - it has attributes
    """A scalar as it was typed, with its tag ("" if it is plain) and its line."""

    tag: str
    line: int

    def __new__(cls, text: str, tag: str, line: int) -> Self:
        """Return a scalar."""
        scalar = super().__new__(cls, text)
        scalar.tag, scalar.line = tag, line
        return scalar

    @property
    def is_null(self) -> bool:
        """Whether YAML reads it as null."""
        return self.tag == f"{TAG}null" or (not self.tag and self in _NULLS)

    def resolved(self) -> Any:  # noqa: ANN401 - what YAML holds
        """Return the value in the dialect `SETTINGS`. Raises `ValueError`."""
        return _resolve_setting_scalar(str(self), self.tag, self.line)


def _resolve_setting_scalar(text: str, tag: str, _line: int) -> Any:  # noqa: ANN401 - what YAML holds
    if tag in ("", "!") and len(text) <= DIGITS_MAX:
        tag = _YAML_1_1.resolve(yaml.ScalarNode, text, (True, False))
    if tag in ("", "!", f"{TAG}str", f"{TAG}merge", f"{TAG}value"):
        return text
    construct = _YAML_1_1.yaml_constructors.get(tag)
    if construct is None or tag.endswith(("map", "seq", "set", "pairs")):
        raise ValueError(f"the YAML tag {shorten_for_message(tag)} is not supported")
    try:
        if len(text) <= DIGITS_MAX or tag == f"{TAG}binary":
            return construct(_YAML_1_1, yaml.ScalarNode(tag, text))
    except LookupError, AttributeError, OverflowError, yaml.YAMLError:
        pass  # PyYAML does not check that a text fits its explicit tag
    raise ValueError(f'"{shorten_for_message(text)}" is not a valid !!{tag.removeprefix(TAG)}')


def _scalar_or_null(text: str, tag: str, line: int) -> Scalar | None:
    scalar = Scalar(text, tag, line)
    return None if scalar.is_null else scalar


SETTINGS: Final = ScalarDialect(_resolve_setting_scalar, _resolve_setting_scalar)
"""YAML 1.1: `yes` is true, `22:22` a number, and `2026-01-01` a date."""
TEXTS: Final = ScalarDialect(Scalar, Scalar)
"""Every key and value stays a string, a `Scalar`: `1.10` is not a number."""
SCALARS: Final = ScalarDialect(_scalar_or_null, Scalar)
"""Keys and values are `Scalar`, and null is None: for callers that know the types of fields."""


def parse_documents(
    text: str,
    dialect: ScalarDialect = SETTINGS,
    *,
    repeated: list[DuplicateKey] | None = None,
    is_request: bool = False,
) -> list[Any]:
    """Parse the non-empty documents of a YAML stream. Raises `YamlError`.

    With `repeated`, duplicate keys are added to this list instead of rejected; the last one wins.
    With `is_request`, the number of values is limited, and `TooLarge` is raised beyond it.
    """
    try:
        documents, keys = _build_documents(text, dialect, is_request=is_request)
    except yaml.YAMLError as error:
        reason = _format_yaml_error(error, text)
        if not text.isascii() and (space := _OTHER_SPACES.search(text)):
            lines = _LINE_BREAK.split(text[: space.end()])
            reason += (
                f"; line {len(lines)} has a no-break space (U+{ord(space[0]):04X}) in column "
                f"{len(lines[-1])}, which is a letter in YAML: use plain spaces"
            )
        raise YamlError(reason) from error
    except ValueError as error:
        if is_request and isinstance(error, TooLarge):
            raise
        raise YamlError(str(error)) from error
    if repeated is not None:
        repeated += [key for key, _ in keys]
    elif keys:
        key, mark = keys[0]
        raise YamlError(f'the key "{key.name}" is there twice {_format_position(mark)}')
    return documents


def parse_document(
    text: str, dialect: ScalarDialect = SETTINGS, *, repeated: list[DuplicateKey] | None = None
) -> Any:  # noqa: ANN401 - what YAML holds
    """Parse a configuration file with one document; None if it is empty. Raises `YamlError`.

    Unicode spaces, as pasted from web pages, count as plain spaces.
    """
    documents = parse_documents(_OTHER_SPACES.sub(" ", text), dialect, repeated=repeated)
    if len(documents) > 1:
        raise YamlError("it has several documents: remove the separators ---")
    return documents[0] if documents else None


def _build_documents(
    text: str, dialect: ScalarDialect, *, is_request: bool
) -> tuple[list[Any], list[tuple[DuplicateKey, yaml.Mark]]]:
    builder = DocumentBuilder(dialect, len(text), is_request=is_request)
    try:
        return builder.build(parse_yaml_events(text)), builder.repeated
    except yaml.MarkedYAMLError as error:
        if error.problem not in _ONLY_LENIENT or len(text) > _LENIENT_CHARACTERS_MAX:
            raise
    builder = DocumentBuilder(dialect, len(text), is_request=is_request)
    return builder.build(parse_yaml_events(text, is_lenient=True)), builder.repeated


def _format_yaml_error(error: yaml.YAMLError, text: str) -> str:
    """Return a one-line message with the position of a YAML error."""
    mark = getattr(error, "problem_mark", None)
    problem = getattr(error, "problem", None) or str(error).partition("\n")[0]
    if mark is None:
        return problem
    character = _character_at(text, mark)
    if "alias" in (getattr(error, "context", None) or ""):
        problem = "a value that begins with * needs quotes"
    elif "maximum nesting depth" in problem:  # libyaml reads ahead up to a limit of its own.
        problem = str(TooDeep())
    elif character == "\t":
        problem = "a tab is used for indentation: use spaces"
    elif character == "`":
        problem = "a line with ``` is not YAML: remove it"
    elif "cannot start any token" in problem and character:
        problem = f"a value that begins with {character} needs quotes"
    return f"{problem} {_format_position(mark)}"


def _character_at(text: str, mark: yaml.Mark) -> str:
    start = 0
    for _, match in zip(range(mark.line), _LINE_BREAK.finditer(text), strict=False):
        start = match.end()
    return text[start + mark.column : start + mark.column + 1]


def _format_position(mark: yaml.Mark) -> str:
    return f"(line {mark.line + 1}, column {mark.column + 1})"
