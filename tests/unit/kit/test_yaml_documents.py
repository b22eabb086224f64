"""YAML is read strictly, and errors name the place."""

from __future__ import annotations

import pytest

from decube.kit.yaml_documents import YamlError, parse_document, parse_documents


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
        ("[" * 20_000, "nested too deeply"),
    ],
)
def test_an_error_names_the_cause(text: str, reason: str) -> None:
    with pytest.raises(YamlError, match=reason) as refused:
        parse_document(text)
    assert "\n" not in str(refused.value)


def test_spaces_of_web_pages_are_spaces_in_settings_and_kept_in_texts() -> None:
    """For YAML they are letters, and its error names another cause."""
    text = "a:\xa0x\nb: y\xa0z"
    assert parse_document(text) == {"a": "x", "b": "y z"}
    assert parse_documents("b: y\xa0z") == [{"b": "y\xa0z"}]
    with pytest.raises(YamlError, match="no-break spaces"):
        parse_documents(text)
