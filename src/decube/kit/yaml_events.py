"""The syntax of documents: turns YAML or JSON into the events of a YAML parser.

YAML is parsed by libyaml, of which Go's parser is a translation. JSON is not quite YAML: it can
have escaped surrogate pairs, tabs anywhere, long keys, and several values without a separator.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any, Final

import yaml

if TYPE_CHECKING:
    from collections.abc import Iterator

TAG: Final = "tag:yaml.org,2002:"
# PyYAML's wheels contain libyaml; a build from source may lack it.
_PARSER: Final = getattr(yaml, "CBaseLoader", yaml.BaseLoader)
_SPACE: Final = re.compile(r"[ \t\r\n]*")
_JSON_TOKEN: Final = re.compile(r'"[^"\\]*+(?:\\.[^"\\]*+)*+"|[\[\]{}\n]|[^\[\]{}\s,:"]+')
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_TAG_DIRECTIVE: Final = re.compile("%TAG[ \t](?<![^\r\n\x85\u2028\u2029]%TAG.)")


def events_of(text: str, *, is_lenient: bool = False) -> Iterator[Any]:
    """Yield the events of all documents. Raises `yaml.YAMLError` and `ValueError`.

    `is_lenient` selects PyYAML's own parser, which is 20 times slower and rejects most tabs, but
    accepts `{key:}` and a block that starts with a tab.
    """
    # Files that were concatenated keep their byte-order marks.
    text = text.removeprefix("\ufeff").replace("\n\ufeff", "\n")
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
        object_pairs_hook=_ignore, parse_int=_ignore, parse_float=_ignore, parse_constant=_reject
    )
    end = _after_space(text, 0)
    while text.startswith(("{", "["), end):
        try:
            end = _after_space(text, decoder.raw_decode(text, end)[1])
        except (ValueError, RecursionError):
            return 0
        if end == len(text) or text.startswith("\n---", end - 1):
            return end
    return 0


def _after_space(text: str, start: int) -> int:
    found = _SPACE.match(text, start)
    return found.end() if found else start


def _ignore(_: object) -> None:
    """Build no value. A call of Python code also lets other threads run."""


def _reject(name: str) -> None:
    raise ValueError(f"{name} is not JSON")


def _json_events(text: str) -> Iterator[Any]:
    """Yield the events of valid JSON."""
    line = line_start = 0
    for found in _JSON_TOKEN.finditer(text):
        token = found[0]
        if token == "\n":  # noqa: S105 - not a secret
            line, line_start = line + 1, found.end()
            continue
        mark = yaml.Mark("", found.start(), line, found.start() - line_start, None, 0)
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
