"""Marks the random tests, which have more examples in `make test-slow`."""

from __future__ import annotations

import pytest
from hypothesis import is_hypothesis_test


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark all tests of this folder as random, and the others that use its profile."""
    for item in items:
        if "/tests/property/" in str(item.path) or is_hypothesis_test(getattr(item, "obj", None)):
            item.add_marker(pytest.mark.effort)
