"""Probes go to the current IP of their pod, and their delay counts from the container's start."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, cast
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.parts.orchestrator.agent.runtime.test_plan import instance

from decube.containers.types import ContainerInstance
from decube.kit.clock import SystemClock
from decube.kit.errors import Internal
from decube.parts.orchestrator.agent.runtime.prober import Prober
from decube.parts.orchestrator.agent.runtime.state import PodRuntimeState

if TYPE_CHECKING:
    from decube.containers.client import ContainerRuntime
    from decube.parts.orchestrator.agent.events import NodeEventRecorder
    from decube.parts.orchestrator.model.api import Container, Pod, Probe


@pytest.mark.parametrize("elapsed_delay_s", [0, 600])
async def test_probes_follow_the_address_of_the_node(elapsed_delay_s: int) -> None:
    """After a change by DHCP, liveness probes killed the containers on the host network."""
    is_ready = asyncio.Event()
    runtime, events = cast("ContainerRuntime", None), cast("NodeEventRecorder", None)
    prober = Prober(runtime, events, lambda _: is_ready.set(), SystemClock())
    running = ContainerInstance(
        id="a0", sandbox_id="p", name="a", attempt=0, state="running", annotations={}, started_ns=1
    )
    state = PodRuntimeState([], [running])
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1") as server:
        port = server.sockets[0].getsockname()[1]
        container: Container = {
            "name": "a",
            "readinessProbe": {
                "tcpSocket": {"port": port},
                "timeoutSeconds": 30,
                "initialDelaySeconds": elapsed_delay_s,
            },
        }
        pod: Pod = {"metadata": {"uid": "uid"}, "spec": {"containers": [container]}}
        prober.sync_probes_of_pod(pod, state, "127.0.0.2")
        prober.sync_probes_of_pod(pod, state, "127.0.0.1")
        try:
            await asyncio.wait_for(is_ready.wait(), 30)
        finally:
            prober.close()


@pytest.mark.parametrize("probe", [{"exec": {"command": ["curl"]}}, {"tcpSocket": {"port": "no"}}])
async def test_a_probe_that_cannot_run_restarts_nothing(probe: Probe) -> None:
    has_event = asyncio.Event()
    runtime = Mock(exec_sync=AsyncMock(side_effect=Internal("executable file not found")))
    events = Mock(record_pod_event=lambda *_, **__: has_event.set())
    prober = Prober(runtime, events, Mock(), SystemClock())
    container: Container = {"name": "a", "livenessProbe": probe | {"failureThreshold": 1}}
    pod: Pod = {"metadata": {"uid": "uid"}, "spec": {"containers": [container]}}
    prober.sync_probes_of_pod(pod, PodRuntimeState([], [instance("a")]), "127.0.0.1")
    try:
        await asyncio.wait_for(has_event.wait(), 30)
        assert not prober.startup_and_liveness_result("a-0").failure
    finally:
        prober.close()


@pytest.mark.parametrize("field", ["livenessProbe", "startupProbe"])
async def test_a_container_that_failed_its_probe_is_not_probed_while_it_stops(field: str) -> None:
    """The runtime's errors about the stopping container buried the event with the failure."""
    has_failed = asyncio.Event()
    runtime = Mock(exec_sync=AsyncMock(return_value=(1, b"")))
    prober = Prober(runtime, Mock(), lambda _: has_failed.set(), SystemClock())
    probe = {"exec": {"command": ["false"]}, "failureThreshold": 2, "periodSeconds": 0}
    pod = {"metadata": {"uid": "uid"}, "spec": {"containers": [{"name": "a", field: probe}]}}
    prober.sync_probes_of_pod(cast("Pod", pod), PodRuntimeState([], [instance("a")]), "127.0.0.1")
    try:
        await asyncio.wait_for(has_failed.wait(), 30)
        for _ in range(10):
            await asyncio.sleep(0)
        assert prober.startup_and_liveness_result("a-0").failure
        assert runtime.exec_sync.await_count == 2
    finally:
        prober.close()
