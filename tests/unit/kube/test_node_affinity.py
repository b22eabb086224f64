"""Node selectors match like Kubernetes' own."""

from __future__ import annotations

import pytest

from decube.kube.node_affinity import NodeSelectorTermMatcher


@pytest.mark.parametrize(("bound", "matches"), [("7", True), ("8", False), ("7.5", False)])
def test_only_integers_are_compared(bound: str, *, matches: bool) -> None:
    """Another bound raised `ValueError`, so that the pod's other terms were not tried."""
    matcher = NodeSelectorTermMatcher(
        {"matchExpressions": [{"key": "gpu", "operator": "Gt", "values": [bound]}]}
    )
    assert matcher.matches("node", {"gpu": "8"}) == matches
