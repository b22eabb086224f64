"""The JSONPaths of printer columns."""

from __future__ import annotations

import pytest

from decube.registry.custom.json_path import evaluate_json_path


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        (".a[].b", [1]),
        (".a[-1:].b", [2]),
        (".a[:1].*", [1]),
        (".a[?(.b==2)].b", [2]),
        (".a[?(@.b==c)]", []),
    ],
)
def test_paths_that_kubernetes_accepts_are_evaluated(path: str, expected: list[int]) -> None:
    """CRDs with these were rejected."""
    assert evaluate_json_path({"a": [{"b": 1}, {"b": 2}]}, path) == expected
