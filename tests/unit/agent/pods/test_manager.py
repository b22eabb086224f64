"""An agent admits the pods that the scheduler has placed correctly."""

from __future__ import annotations

from typing import TYPE_CHECKING
from unittest.mock import AsyncMock, Mock

import pytest

from decube.agent.pods.manager import PodManager

if TYPE_CHECKING:
    from decube.kube.api import Pod

LICENCE = "example.com/licence"


@pytest.mark.parametrize(("stored", "reason"), [("2", None), ("1", f"OutOf{LICENCE}")])
async def test_a_stale_node_does_not_reject_a_pod(stored: str, reason: str | None) -> None:
    """A pod that waited for an extended resource failed if it arrived before the changed Node."""
    pod: Pod = {
        "metadata": {"name": "a", "uid": "u"},
        "spec": {"containers": [{"name": "a", "resources": {"requests": {LICENCE: "2"}}}]},
        "status": {"conditions": [{"type": "PodScheduled", "status": "True"}]},
    }
    api = AsyncMock()
    api.get.return_value = {"status": {"allocatable": {LICENCE: stored}}}
    manager = PodManager(api, Mock(devices=Mock(counts=dict)), (), lambda: {LICENCE: "1"})
    rejection, _ = await manager._admit_pod(Mock(pod=pod, allocated_pod=pod, is_static=False))
    assert (rejection and rejection.reason) == reason
