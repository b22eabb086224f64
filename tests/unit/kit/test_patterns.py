"""The cache of compiled regular expressions."""

from collections import OrderedDict

lazy import pytest

from decube.kit import patterns
from decube.kit.patterns import cached_pattern, compile_pattern


def test_a_full_cache_drops_only_the_least_recently_used(monkeypatch: pytest.MonkeyPatch) -> None:
    """It dropped all patterns, also those in constant use."""
    monkeypatch.setattr(patterns, "_PATTERNS_MAX", 3)
    monkeypatch.setattr(patterns, "_cache", OrderedDict())
    for pattern in "abcad":
        compile_pattern(pattern)
    assert [pattern for pattern in "abcd" if cached_pattern(pattern)] == ["a", "c", "d"]
