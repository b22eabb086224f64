"""Finds the values of a YAML file whose text is partly taken for syntax. Import it lazily.

`!Xk29pq` is a tag, `&Xk29pq` an anchor and `#Xk29pq` a comment, so the value is silently empty.
If some text remains, as in `3 #three` or `&count 3`, its author probably meant just that.
Messages never quote the text, which can be a password.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import yaml

from decube.kit.documents.yaml_parser import TAG, parse_yaml_events

if TYPE_CHECKING:
    from collections.abc import Iterator

_TYPES: Final = ("str", "int", "float", "bool", "null", "timestamp", "merge", "value")
_KNOWN_TAGS: Final = frozenset({None, *(TAG + name for name in _TYPES)})
_LINE_BREAK: Final = re.compile("\r\n|[\r\n\x85\u2028\u2029]")
_ATTACHED_COMMENT: Final = re.compile(r"[ \t]+#[^\s#]")


class LostText(NamedTuple):
    """A value that is not read as it was typed. If it `may_be_meant`, it is also common YAML."""

    line: int
    problem: str
    may_be_meant: bool = False


def find_lost_text(text: str, *, is_strict: bool = False) -> list[LostText]:
    """Return the problems of a text's values, by line. Syntax errors are left to its reader.

    If `is_strict`, `key: #abc` is a lost value, and not an empty field with a comment.
    """
    found: list[LostText] = []
    for is_lenient in (False, True):
        found.clear()
        try:
            events = parse_yaml_events(text, is_lenient=is_lenient)
            found.extend(_find_in_events(text, events, is_strict=is_strict))
        except yaml.YAMLError, ValueError:
            continue
        break
    return sorted(found)


def _find_in_events(text: str, events: Iterator[Any], *, is_strict: bool) -> Iterator[LostText]:
    lines = _LINE_BREAK.split(text + "\n")
    unused: dict[str, LostText] = {}
    defined: set[str] = set()
    for event in filter(_is_node, events):
        anchor, line = event.anchor or "", event.start_mark.line + 1
        if isinstance(event, yaml.AliasEvent):
            unused.pop(anchor, None)
            if anchor not in defined:
                yield LostText(line, "begins with *, which is an alias")
        elif anchor:
            defined.add(anchor)
            if isinstance(event, yaml.ScalarEvent):
                has_value = bool(event.value or event.style)
                unused[anchor] = LostText(line, "begins with &, which is an anchor", has_value)
        if isinstance(event, yaml.ScalarEvent):
            yield from _find_in_scalar(event, lines, is_strict=is_strict)
    yield from unused.values()


def _is_node(event: object) -> bool:
    return isinstance(event, yaml.NodeEvent)


def _find_in_scalar(event: Any, lines: list[str], *, is_strict: bool) -> Iterator[LostText]:  # noqa: ANN401 - an event
    line, end = event.start_mark.line + 1, event.end_mark
    has_value = bool(event.value or event.style)
    if event.tag not in _KNOWN_TAGS:
        # `!urgent restart` is a text. A manifest beside a job can have `!!binary`.
        is_tag = bool(event.style) or event.tag == f"{TAG}binary"
        yield LostText(line, "begins with !, which is a tag", may_be_meant=is_tag)
    elif event.style in ("|", ">") and not event.value:
        yield LostText(line, f"begins with {event.style}, which opens a block", may_be_meant=True)
    elif not event.style and end and _ATTACHED_COMMENT.match(lines[end.line], end.column):
        problem = "has a # after a space, which begins a comment"
        yield LostText(line, problem, may_be_meant=has_value or not is_strict)
