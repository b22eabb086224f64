"""The readers of JSON and YAML agree with reference parsers, and survive damaged texts."""

from __future__ import annotations

import base64
import json
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from decube.kit.documents.go_base64 import decode_base64
from decube.kit.documents.json_reader import count_values, decode_json
from decube.kit.documents.limits import DEPTH_MAX, VALUES_MAX, TooDeep, TooLarge
from decube.kit.documents.manifests import KUBECTL, to_yaml
from decube.kit.documents.yaml_reader import SCALARS, SETTINGS, TEXTS, YamlError, parse_documents

TEXTS_OF_JSON = st.text('ye1.:,"\\[]{}\t\n #é🚀', max_size=6)
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**63), 2**63 - 1) | TEXTS_OF_JSON,
    lambda inner: st.lists(inner, min_size=1, max_size=3) | st.dictionaries(TEXTS_OF_JSON, inner),
    max_leaves=10,
)
PIECES_OF_YAML = (
    *("a", "1", "0x", "1e9", ".inf", "2026-13-01", "~", ": ", "- ", "? ", ", ", "\n", "\n  ", "\t"),
    *("[", "]", "{", "}", '"', "'", "\\u", "|", "#", "\n---\n", "&a ", "*a ", "<<: ", "\0"),
    *("! ", "!!int ", "!!float ", "!!binary ", "!!timestamp ", "!!set ", "!!map "),
)


def values_in(value: Any) -> int:  # noqa: ANN401 - any JSON
    items = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return sum(1 + values_in(item) for item in items)


@seed(1)
@given(st.lists(VALUES, min_size=1, max_size=3), st.sampled_from([None, "\t"]), st.booleans())
def test_json_is_read_like_json(values: list[Any], indent: str | None, is_ascii: bool) -> None:  # noqa: FBT001
    text = json.dumps(values, indent=indent, ensure_ascii=is_ascii)
    assert decode_json(text.encode()) == (values, [])
    assert count_values(text.encode()) == values_in(values)
    assert parse_documents(text * 2, KUBECTL) == [values, values]
    assert decode_json(f'[0, {{"a": {text}, "b": 1, "\\u0061": 2}}]'.encode())[1] == ["[1].a"]


@seed(2)
@given(VALUES)
def test_printed_yaml_is_read_back(value: object) -> None:
    printed = to_yaml([value], allow_unicode=True)
    assert parse_documents(printed, KUBECTL) == parse_documents(printed) == [[value]]


@seed(3)
@given(st.lists(st.lists(st.sampled_from(PIECES_OF_YAML), max_size=8), min_size=10, max_size=10))
def test_any_text_is_read_or_rejected_in_one_line(texts: list[list[str]]) -> None:
    for text in map("".join, texts):
        with suppress(ValueError):
            decode_json(text.encode())
        for dialect in (SETTINGS, KUBECTL, SCALARS, TEXTS):
            try:
                parse_documents(text, dialect)
            except YamlError as error:
                assert len(str(error)) < 200  # noqa: PT017 - either result is right


@seed(4)
@given(st.binary(max_size=200))
def test_base64_can_have_line_breaks(content: bytes) -> None:
    """What the program base64 writes was rejected."""
    wrapped = base64.encodebytes(content).decode()
    assert decode_base64(wrapped) == decode_base64(wrapped.replace("\n", "\r\n")) == content


@pytest.mark.parametrize(("text", "position"), [("aGk", 0), ("aG k=", 2), ("aGkx=", 4), ("é", 0)])
def test_other_base64_is_rejected_as_by_go(text: str, position: int) -> None:
    with pytest.raises(ValueError, match=f"illegal base64 data at input byte {position}$"):
        decode_base64(text)


def test_json_is_repaired_as_by_go() -> None:
    content = rb'["\ud83d", "\ude80", "\ud83d\ude80", "\\ud83d", "' + b'\xff"]'
    assert decode_json(content)[0] == ["\ufffd", "\ufffd", "🚀", "\\ud83d", "\ufffd"]


def test_the_limits_of_json_are_exact_and_ignore_strings() -> None:
    assert decode_json(b"[" * DEPTH_MAX + b"]" * DEPTH_MAX)
    with pytest.raises(TooDeep):
        decode_json(b"[" * (DEPTH_MAX + 1) + b"]" * (DEPTH_MAX + 1))
    assert len(decode_json(json.dumps([0] * VALUES_MAX).encode())[0]) == VALUES_MAX
    with pytest.raises(TooLarge):
        decode_json(json.dumps([0] * (VALUES_MAX + 1)).encode())
    text = '\\"[1e300,' * VALUES_MAX + "9" * 400
    assert decode_json(json.dumps([text]).encode())[0] == [text]


@pytest.mark.parametrize(
    ("text", "reason"),
    [("9" * 301, "300 digits"), (str([1.5e300] * 2001), "exponent"), ("NaN", "malformed")],
    ids=["long", "extreme", "NaN"],
)
def test_numbers_that_are_slow_or_not_json_are_rejected(text: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        decode_json(text.encode())
