"""The cache of valid strings changes no result, and cannot fill the memory."""

from __future__ import annotations

import sys

from decube.kube.validation import formats


def test_a_string_that_is_valid_in_one_format_stays_invalid_in_another() -> None:
    for _ in range(2):
        assert formats.qualified_name_error("example.com/name") == ""
        assert formats.label_value("example.com/name").startswith("a valid label must")


def test_invalid_strings_are_not_kept() -> None:
    key = "a".ljust(1_000_000, "b")
    references = sys.getrefcount(key)
    assert formats.qualified_name_error(key) == "name part must be no more than 63 bytes"
    assert sys.getrefcount(key) == references


def test_valid_strings_are_dropped_when_many_others_follow() -> None:
    key = "first".ljust(20, "t")
    references = sys.getrefcount(key)
    assert formats.qualified_name_error(key) == ""
    assert not any(formats.qualified_name_error(f"key-{number}") for number in range(5000))
    assert sys.getrefcount(key) == references
