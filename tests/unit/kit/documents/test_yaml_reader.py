"""YAML is read strictly, and errors name the place."""

from __future__ import annotations

import pytest
import yaml

from decube.kit.documents.yaml_reader import YamlError, parse_document, parse_documents


def test_empty_documents_are_left_out() -> None:
    assert parse_documents("---\na: 1\n---\n---\nb: 2\n...\n") == [{"a": 1}, {"b": 2}]
    assert parse_document("---\na: 1\n---\n") == {"a": 1}
    assert parse_document("# nothing\n") is None


def test_a_value_can_be_used_again() -> None:
    assert parse_document("a: &x {b: 1}\nc: {<<: *x, d: 2}") == {
        "a": {"b": 1},
        "c": {"b": 1, "d": 2},
    }


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("a: 1\nb: {c: 1, c: 2}", r'the key "c" is there twice \(line 2, column 11\)'),
        ("a: 1\n---\nb: 2", "several documents"),
        ("a:\n\tb: 1", r"use spaces \(line 2, column 1\)"),
        ("```yaml\na: 1\n```", r"remove it \(line 1"),
        ("a: [*]", r"needs quotes \(line 1, column 6\)"),
        ("a: 2026-13-01", "month must be in 1..12"),
        ("? {a: 1}\n: 2", "a list or a mapping cannot be a key"),
        ("a: !!python/none x", "tag .*python/none is not supported"),
        pytest.param("[" * 20_000, "nested too deeply", id="brackets"),
        pytest.param(f"a: &a {'[' * 99}{']' * 99}\nb: {'[' * 99}*a", "too deeply", id="by alias"),
        ("a: &a [*a]", "the anchor a contains itself"),
        ("a: *b", r"the anchor b is not defined \(line 1, column 4\)"),
        ("a: !!bool maybe", "not a valid !!bool"),
        ("a: @b", "a value that begins with @ needs quotes"),
        ("%TAG ! tag:\n---\na: 1", "%TAG is not supported"),
        ('{"a": 1,\n\t"a": 2}', r'the key "a" is there twice \(line 2, column 2\)'),
    ],
)
def test_an_error_names_the_cause(text: str, reason: str) -> None:
    with pytest.raises(YamlError, match=reason) as rejected:
        parse_document(text)
    assert "\n" not in str(rejected.value)


def test_spaces_of_web_pages_are_spaces_in_settings_and_kept_in_texts() -> None:
    """For YAML they are letters, and its error names another cause."""
    text = "a:\xa0x\nb: y\xa0z"
    assert parse_document(text) == {"a": "x", "b": "y z"}
    assert parse_documents("b: y\xa0z") == [{"b": "y\xa0z"}]
    with pytest.raises(YamlError, match=r"line 1 has a no-break space \(U\+00A0\) in column 3"):
        parse_documents(text)


@pytest.mark.parametrize(
    ("text", "documents"),
    [
        ('{\n\t"a":\t"\\ud83d\\ude80"\n}', [{"a": "\U0001f680"}]),
        ('{"a": 1e3}{"a": "\\ud83d"}\n[]', [{"a": 1000.0}, {"a": "\ufffd"}, []]),
        ('{"a": "\\ud83d\\ude80"}\n---\na: 1', [{"a": "\U0001f680"}, {"a": 1}]),
        ("a:\t1\t# a comment\r\n", [{"a": 1}]),
        ("\ufeffa: 1\n---\n\ufeffa: 2", [{"a": 1}, {"a": 2}]),
    ],
)
def test_json_and_tabs_are_read(text: str, documents: list[object]) -> None:
    """PyYAML's own parser rejected these."""
    assert parse_documents(text) == documents


@pytest.mark.parametrize(
    "text",
    [
        "{a: 1, b:}",
        "a: |\n  \tb\n",
        "{a: 1, <<: [{a: 2, b: 2}, {b: 3}]}",
        "[y, no, 22:22, 1e3, 010, 1_0, 2026-01-01, !!str 1, !!binary aGk=, ~]",
    ],
)
def test_settings_mean_what_they_mean_for_pyyaml(text: str) -> None:
    assert parse_document(text) == yaml.safe_load(text)


def test_aliases_cannot_expand_without_a_limit() -> None:
    """A text of 479 bytes needed all memory."""
    levels = [f"a{n}: &a{n} [{','.join([f'*a{n - 1}'] * 10)}]" for n in range(1, 10)]
    with pytest.raises(YamlError, match="excessive aliasing"):
        parse_documents("\n".join(["a0: &a0 x", *levels]))


def test_an_alias_is_a_copy() -> None:
    found = parse_document("a: &a {b: []}\nc: *a\nd: {<<: *a}")
    found["a"]["b"].append(1)
    assert found["c"] == found["d"] == {"b": []}
