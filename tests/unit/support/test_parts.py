"""`make test PART=...` reaches every test."""

from __future__ import annotations

from tests.support.parts import PARTS, TESTS, part_of


def test_each_test_file_has_a_part_and_each_part_has_files() -> None:
    files = [file for file in TESTS.rglob("test_*.py") if file.parent.name != "tidy"]
    assert [file for file in files if part_of(file) is None] == []
    assert {part_of(file) for file in files} == set(PARTS)
