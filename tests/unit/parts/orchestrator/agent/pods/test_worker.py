"""A pod's worker reacts to its containers while a prefetch from the API server hangs."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING
from unittest.mock import AsyncMock, MagicMock, patch

from tests.unit.parts.orchestrator.agent.runtime.test_plan import HEALTHY, instance, pod, sandbox

from decube.parts.orchestrator.agent.pods.worker import PodWorker
from decube.parts.orchestrator.agent.runtime.state import PodRuntimeState

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import Pod


async def test_a_hanging_prefetch_yields_to_the_next_sync() -> None:
    async def wake_worker_and_hang(_: Pod) -> None:
        worker.wake()
        await asyncio.Event().wait()

    node = MagicMock()
    node.references.get_runtime_class_handler = AsyncMock(side_effect=wake_worker_and_hang)
    node.prober.startup_and_liveness_result.return_value = HEALTHY
    node.pod_cidrs.detect_outdated_pod_ips.return_value = False
    target: Pod = {**pod("a"), "metadata": {"uid": "u"}}
    with patch(f"{PodWorker.__module__}.PodResizer"):
        worker = PodWorker(node, target, AsyncMock(), lambda _: "", AsyncMock())
    with patch.object(worker, "_report_status"), patch.object(PodWorker, "allocated_pod", target):
        async with asyncio.timeout(10):
            await worker._sync_admitted_pod(PodRuntimeState([sandbox()], [instance("a")]))
    node.references.get_runtime_class_handler.assert_awaited_once()
