"""Parses YAML or JSON into parser events, and builds values from them within the document limits.

YAML is parsed by libyaml, of which Go's parser is a port. JSON is not quite YAML: it can have
escaped surrogate pairs, tabs anywhere, long keys, and several values without a separator.

An alias first shares the value of its anchor and only counts its size, so a "billion laughs"
document is rejected before anything is copied. Returned documents share nothing.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import yaml

from decube.kit.documents.limits import (
    DEPTH_MAX,
    EXPANSION_BYTES_MAX,
    REPEATED_MAX,
    VALUES_MAX,
    TooDeep,
    TooLarge,
    shorten_for_message,
    too_many_values_error,
)
from decube.kit.text import BYTE_ORDER_MARK

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

TAG: Final = "tag:yaml.org,2002:"
# PyYAML's wheels contain libyaml; a build from source may lack it.
_PARSER: Final = getattr(yaml, "CBaseLoader", yaml.BaseLoader)
_SPACE: Final = re.compile(r"[ \t\r\n]*")
_JSON_TOKEN: Final = re.compile(r'"[^"\\]*+(?:\\.[^"\\]*+)*+"|[\[\]{}\n]|[^\[\]{}\s,:"]+')
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_TAG_DIRECTIVE: Final = re.compile("%TAG[ \t](?<![^\r\n\x85\u2028\u2029]%TAG.)")
_VALUE_BYTES: Final = 8
"""The bytes that each value adds to the expanded size, in addition to its text."""
_EXPANSION_FACTOR_MAX: Final = 4
"""The aliases of a large file may add this multiple of its size."""
_COLLECTION_TAGS: Final = (None, "!", f"{TAG}map", f"{TAG}seq")
_NO_KEY: Final = object()
_MERGE: Final = object()


def parse_yaml_events(text: str, *, is_lenient: bool = False) -> Iterator[Any]:
    """Yield the parser events of a YAML stream. Raises `yaml.YAMLError` and `ValueError`.

    `is_lenient` selects PyYAML's own parser, which is 20 times slower and rejects most tabs, but
    accepts `{key:}` and a block that starts with a tab.
    """
    # Files that were concatenated keep their byte-order marks.
    text = text.removeprefix(BYTE_ORDER_MARK).replace(f"\n{BYTE_ORDER_MARK}", "\n")
    if end := _end_of_json(text):
        yield from _json_events(text[:end])
        text = "\n" * text.count("\n", 0, end) + text[end:]
    if "%TAG" in text and _TAG_DIRECTIVE.search(text):
        # libyaml needs quadratic time for them, and kubectl has no directives.
        raise ValueError("the directive %TAG is not supported")
    parser = yaml.BaseLoader(text) if is_lenient else _PARSER(text)
    try:
        yield from iter(parser.get_event, None)
    finally:
        parser.dispose()


def _end_of_json(text: str) -> int:
    """Return the end of the JSON values that start a text, if only YAML documents follow."""
    decoder = json.JSONDecoder(
        object_pairs_hook=_ignore_json_value,
        parse_int=_ignore_json_value,
        parse_float=_ignore_json_value,
        parse_constant=_reject_json_constant,
    )
    end = _skip_whitespace(text, 0)
    while text.startswith(("{", "["), end):
        try:
            end = _skip_whitespace(text, decoder.raw_decode(text, end)[1])
        except ValueError, RecursionError:
            return 0
        if end == len(text) or text.startswith("\n---", end - 1):
            return end
    return 0


def _skip_whitespace(text: str, start: int) -> int:
    match = _SPACE.match(text, start)
    return match.end() if match else start


def _ignore_json_value(_: object) -> None:
    """Discard a parsed JSON value. Calling Python code also lets other threads take the GIL."""


def _reject_json_constant(name: str) -> None:
    raise ValueError(f"{name} is not JSON")


def _json_events(text: str) -> Iterator[Any]:
    """Yield YAML parser events for valid JSON text."""
    line = line_start = 0
    for match in _JSON_TOKEN.finditer(text):
        token = match[0]
        if token == "\n":  # noqa: S105 - not a secret
            line, line_start = line + 1, match.end()
            continue
        mark = yaml.Mark("", match.start(), line, match.start() - line_start, None, 0)
        match token[0]:
            case "{":
                yield yaml.MappingStartEvent(None, None, implicit=True, start_mark=mark)
            case "[":
                yield yaml.SequenceStartEvent(None, None, implicit=True, start_mark=mark)
            case "}":
                yield yaml.MappingEndEvent(mark)
            case "]":
                yield yaml.SequenceEndEvent(mark)
            case '"':
                value = _SURROGATE.sub("\ufffd", json.loads(token))
                yield yaml.ScalarEvent(None, None, (False, True), value, mark, style='"')
            case first:
                # YAML 1.1 would read 1e3 as text.
                is_float = first not in "tfn" and not token.lstrip("-").isdecimal()
                tag = f"{TAG}float" if is_float else None
                yield yaml.ScalarEvent(None, tag, (True, False), token, mark)


class ScalarDialect(NamedTuple):
    """Converts YAML scalars to values. Each function gets text, tag ("" if plain) and line.

    With `is_go`, a merge key overrides the keys before it, and tags of collections are ignored.
    """

    value: Callable[[str, str, int], Any]
    key: Callable[[str, str, int], Any]
    is_go: bool = False


class DuplicateKey(NamedTuple):
    """A duplicate key of a mapping: its name, its path, and the line of its value."""

    name: str
    path: str
    line: int


class _Anchor(NamedTuple):
    """An anchored collection, with its value count, size and depth after alias expansion."""

    value: Any
    values: int
    size: int
    height: int


@dataclass(slots=True)
class _OpenCollection:
    """A list or mapping that is being read. `count` and `size` are the sums at its start."""

    value: Any
    start: Any
    count: int
    size: int
    height: int = 1
    key: Any = _NO_KEY
    key_mark: Any = None
    merged: dict[Any, Any] = field(default_factory=dict)


class DocumentBuilder:
    """Builds the documents of one YAML stream. `repeated` collects duplicate keys."""

    def __init__(self, dialect: ScalarDialect, text_size: int, *, is_request: bool) -> None:
        self.repeated: list[tuple[DuplicateKey, yaml.Mark]] = []
        self._dialect = dialect
        self._is_request = is_request
        self._expansion_left = max(EXPANSION_BYTES_MAX, _EXPANSION_FACTOR_MAX * text_size)
        self._documents: list[Any] = []
        self._open: list[_OpenCollection] = []
        self._anchors: dict[str, _Anchor | yaml.ScalarEvent | None] = {}
        self._count = self._size = 0

    def build(self, events: Iterable[Any]) -> list[Any]:
        """Return the documents that are not empty. Raises `yaml.YAMLError` and `ValueError`."""
        handlers = {
            yaml.ScalarEvent: self._handle_scalar,
            yaml.AliasEvent: self._handle_alias,
            yaml.MappingStartEvent: self._start_collection,
            yaml.SequenceStartEvent: self._start_collection,
            yaml.MappingEndEvent: self._end_collection,
            yaml.SequenceEndEvent: self._end_collection,
        }
        for event in events:
            if handler := handlers.get(type(event)):
                handler(event)
        return self._documents

    def _handle_scalar(self, event: Any) -> None:  # noqa: ANN401 - an event
        text, mark = event.value, event.start_mark
        tag = event.tag or (f"{TAG}str" if event.style else "")
        self._size += len(text) + _VALUE_BYTES
        if event.anchor is not None:
            self._anchors[event.anchor] = event
        parent = self._open[-1] if self._open else None
        is_key = parent is not None and parent.key is _NO_KEY and type(parent.value) is dict
        try:
            value = (self._dialect.key if is_key else self._dialect.value)(text, tag, mark.line + 1)
        except ValueError as error:
            raise _yaml_error(str(error), mark) from error
        if parent is not None and is_key:
            is_merge = text == "<<" and tag in ("", f"{TAG}merge")
            parent.key, parent.key_mark = _MERGE if is_merge else value, mark
        elif parent is not None or text or tag:
            self._count += 1
            self._add_to_parent(value, 0, mark)

    def _handle_alias(self, event: Any) -> None:  # noqa: ANN401 - an event
        anchor = self._anchors.get(event.anchor)
        if anchor is None:
            problem = "contains itself" if event.anchor in self._anchors else "is not defined"
            raise _yaml_error(
                f"the anchor {shorten_for_message(event.anchor)} {problem}", event.start_mark
            )
        self._expansion_left -= anchor.size if isinstance(anchor, _Anchor) else len(anchor.value)
        if self._expansion_left < 0:
            raise TooLarge(
                f"excessive aliasing: its aliases expand to more than {EXPANSION_BYTES_MAX} bytes"
            )
        if not isinstance(anchor, _Anchor):
            self._handle_scalar(anchor)
            return
        if len(self._open) + anchor.height > DEPTH_MAX:
            raise TooDeep
        self._count += anchor.values
        if self._is_request and self._count > VALUES_MAX:
            raise TooLarge(f"excessive aliasing: it expands to more than {VALUES_MAX} values")
        self._size += anchor.size
        self._add_to_parent(anchor.value, anchor.height, event.start_mark)

    def _start_collection(self, event: Any) -> None:  # noqa: ANN401 - an event
        if len(self._open) == DEPTH_MAX:
            raise TooDeep
        if event.tag not in _COLLECTION_TAGS and not self._dialect.is_go:
            raise _yaml_error(
                f"the YAML tag {shorten_for_message(event.tag)} is not supported", event.start_mark
            )
        if event.anchor is not None:
            self._anchors[event.anchor] = None
        value: Any = {} if type(event) is yaml.MappingStartEvent else []
        self._open.append(_OpenCollection(value, event, self._count, self._size))
        self._count += 1
        self._size += _VALUE_BYTES

    def _end_collection(self, _: object) -> None:
        done = self._open.pop()
        value = done.value
        if done.merged:
            value = {**done.merged, **value}
        if done.start.anchor is not None:
            count, size = self._count - done.count, self._size - done.size
            self._anchors[done.start.anchor] = _Anchor(value, count, size, done.height)
        self._add_to_parent(value, done.height, done.start.start_mark)

    def _add_to_parent(self, value: Any, height: int, mark: yaml.Mark) -> None:  # noqa: ANN401 - any value
        """Add a complete value to its parent."""
        if self._is_request and self._count > VALUES_MAX:
            raise too_many_values_error()
        if not self._open:
            if value is not None:
                self._documents.append(_deep_copy(value) if self._anchors else value)
            self._anchors.clear()
            return
        parent = self._open[-1]
        if height >= parent.height:
            parent.height = height + 1
        if type(parent.value) is list:
            parent.value.append(value)
            return
        if parent.key is _NO_KEY:
            raise _yaml_error("a list or a mapping cannot be a key", mark)
        if parent.key is _MERGE:
            self._apply_merge_key(parent, value)
        else:
            if parent.key in parent.value:
                self._record_duplicate_key(parent, mark)
            parent.value[parent.key] = value
        parent.key = _NO_KEY

    def _apply_merge_key(self, parent: _OpenCollection, value: Any) -> None:  # noqa: ANN401 - any value
        """Apply `<<: *mapping` or `<<: [*first, *second]`, where the first one has priority."""
        for source in reversed(value) if isinstance(value, list) else (value,):
            if not isinstance(source, dict):
                raise _yaml_error("the value of << is a mapping or a list of them", parent.key_mark)
            parent.merged |= source
            if self._dialect.is_go:
                for key in source:
                    parent.value.pop(key, None)

    def _record_duplicate_key(self, parent: _OpenCollection, mark: yaml.Mark) -> None:
        if len(self.repeated) < REPEATED_MAX:
            names = [
                shorten_for_message(str(step.key))
                for step in self._open
                if type(step.value) is dict
            ]
            key = DuplicateKey(names[-1], shorten_for_message(".".join(names)), mark.line + 1)
            self.repeated.append((key, parent.key_mark))


def _deep_copy(value: Any) -> Any:  # noqa: ANN401 - any value
    if type(value) is dict:
        return {key: _deep_copy(child) for key, child in value.items()}
    return [_deep_copy(child) for child in value] if type(value) is list else value


def _yaml_error(problem: str, mark: yaml.Mark) -> yaml.MarkedYAMLError:
    return yaml.MarkedYAMLError(problem=problem, problem_mark=mark)
