"""Strategic merge patches."""

from __future__ import annotations

from typing import Any

import pytest

from decube.kube.errors import StatusError
from decube.registry.patches.strategic_merge import apply_strategic_merge_patch

SPEC = "core/v1.PodSpec"


def containers(*names: str) -> list[dict[str, Any]]:
    return [{"name": name, "image": "1"} for name in names]


def patched(patch: dict[str, Any]) -> list[str]:
    """Return the names and images of `a`, `b` and `c` after a patch."""
    result = apply_strategic_merge_patch({"containers": containers("a", "b", "c")}, patch, SPEC)[
        "containers"
    ]
    return [f"{container['name']}{container.get('image', '')}" for container in result]


@pytest.mark.parametrize(
    ("patch", "expected"),
    [
        ({"containers": [{"name": "b", "image": "2"}]}, ["a1", "b2", "c1"]),
        ({"containers": [{"name": "b", "$patch": "delete"}]}, ["a1", "c1"]),
        ({"containers": [{"name": "a"}, {"name": "a", "$patch": "delete"}]}, ["a", "b1", "c1"]),
        ({"containers": [{"name": "d"}]}, ["d", "a1", "b1", "c1"]),
        ({"containers": [{"name": "c"}, {"name": "d"}, {"name": "a"}]}, ["b1", "c1", "d", "a1"]),
        ({"containers": [{"name": "d"}, {"$patch": "replace"}]}, ["d"]),
        ({"containers": [{"name": "b", "image": None}]}, ["a1", "b", "c1"]),
        (
            {"$setElementOrder/containers": [{"name": "c"}, {"name": "a"}]},
            ["b1", "c1", "a1"],
        ),
        (
            {
                "$setElementOrder/containers": [{"name": "d"}, {"name": "a"}],
                "containers": [{"name": "d"}],
            },
            ["d", "a1", "b1", "c1"],
        ),
    ],
)
def test_lists_are_merged_by_their_key(patch: dict[str, Any], expected: list[str]) -> None:
    assert patched(patch) == expected


def test_strings_are_added_and_removed() -> None:
    metadata = {"finalizers": ["a", "b"]}
    patch = {"finalizers": ["c", "a"], "$deleteFromPrimitiveList/finalizers": ["b"]}
    result = apply_strategic_merge_patch(metadata, patch, "meta/v1.ObjectMeta")
    assert result == {"finalizers": ["c", "a"]}


def test_other_fields_of_a_union_are_removed() -> None:
    patch = {"$retainKeys": ["type"], "type": "Recreate"}
    strategy = {"type": "RollingUpdate", "rollingUpdate": {}}
    assert apply_strategic_merge_patch(strategy, patch, "apps/v1.DeploymentStrategy") == {
        "type": "Recreate"
    }


def test_an_item_without_its_key_is_rejected() -> None:
    with pytest.raises(StatusError, match="merge key: name"):
        patched({"containers": [{"image": "2"}]})


@pytest.mark.parametrize("name", ["a", "new"])
def test_a_new_list_keeps_items_with_the_same_key(name: str) -> None:
    """A DNS server lost its TCP port."""
    ports = [{"containerPort": 53, "protocol": protocol} for protocol in ("TCP", "UDP")]
    patch = {"containers": [{"name": name, "ports": ports}]}
    result = apply_strategic_merge_patch({"containers": containers("a")}, patch, SPEC)
    assert result["containers"][0]["ports"] == ports


def test_directives_for_missing_fields_add_no_empty_objects() -> None:
    patch = {"os": {"$patch": "delete"}, "tolerations": [{"$patch": "replace"}, {"key": "a"}]}
    assert apply_strategic_merge_patch({}, patch, SPEC) == {"tolerations": [{"key": "a"}]}


def test_the_selector_of_a_disruption_budget_is_replaced() -> None:
    """It kept the old labels after `kubectl apply`, and so protected no pods."""
    old, new = ({"selector": {"matchLabels": {name: "a"}}} for name in ("old", "new"))
    assert apply_strategic_merge_patch(old, new, "policy/v1.PodDisruptionBudgetSpec") == new
