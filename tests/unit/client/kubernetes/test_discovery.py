"""Discovery documents of other API servers."""

from __future__ import annotations

from typing import Any
from unittest.mock import AsyncMock

from decube.client.kubernetes.discovery import discover_resources


async def test_a_resource_may_have_only_subresources() -> None:
    """kube-apiserver lists those of custom metrics with null verbs, which failed every command."""
    pods = {"resource": "pods", "responseKind": {"kind": ""}, "scope": "Namespaced", "verbs": None}
    versions = [{"version": "v1beta1", "resources": [pods]}]
    group = {"metadata": {"name": "custom.metrics.k8s.io"}, "versions": versions}
    api: Any = AsyncMock(call=AsyncMock(side_effect=[{"items": []}, {"items": [group]}]))
    assert [kind.verbs for kind in await discover_resources(api)] == [()]
