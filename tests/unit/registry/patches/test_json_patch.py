"""JSON patches have Kubernetes' extensions of the standard."""

from __future__ import annotations

import pytest

from decube.kube.errors import StatusError
from decube.registry.patches.json_patch import apply_json_patch


def test_a_missing_field_tests_as_null() -> None:
    """The patch with which kube-rs adds the first finalizer was rejected."""
    patch = [
        {"op": "test", "path": "/finalizers", "value": None},
        {"op": "add", "path": "/finalizers", "value": ["a"]},
    ]
    assert apply_json_patch({}, patch) == {"finalizers": ["a"]}
    with pytest.raises(StatusError, match="testing path"):
        apply_json_patch({"finalizers": ["b"]}, patch)


@pytest.mark.parametrize(
    ("operation", "expected"), [("add", [1, 2, 3]), ("replace", [1, 3]), ("remove", [1])]
)
def test_a_negative_index_counts_from_the_end(operation: str, expected: list[int]) -> None:
    assert apply_json_patch([1, 2], [{"op": operation, "path": "/-1", "value": 3}]) == expected
    with pytest.raises(StatusError):
        apply_json_patch([1, 2], [{"op": operation, "path": "/-4", "value": 3}])


def test_an_omitted_value_is_null() -> None:
    assert apply_json_patch({"a": 1}, [{"op": "replace", "path": "/a"}]) == {"a": None}
