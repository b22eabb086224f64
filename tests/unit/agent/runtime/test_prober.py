"""Probes go to the current IP of their pod, and their delay counts from the container's start."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import TYPE_CHECKING, cast
from unittest.mock import AsyncMock, Mock

import pytest
from tests.unit.agent.runtime.test_plan import instance

from decube.agent.runtime.prober import Prober
from decube.agent.runtime.state import PodRuntimeState
from decube.cri.types import ContainerInstance
from decube.kit.clock import ManualClock, SystemClock
from decube.kit.errors import Internal

if TYPE_CHECKING:
    from decube.agent.events import NodeEventRecorder
    from decube.cri.client import ContainerRuntime
    from decube.kube.api import Container, Pod, Probe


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


async def probe_new_container(
    field: str, probe: Probe, runtime: Mock, labels: dict[str, str] | None = None
) -> tuple[Prober, ManualClock]:
    clock = ManualClock()
    prober = Prober(runtime, Mock(), Mock(), clock)
    container = {"name": "a", field: probe | {"exec": {"command": ["check"]}}}
    metadata = {"uid": "uid", "labels": labels or {}}
    pod = cast("Pod", {"metadata": metadata, "spec": {"containers": [container]}})
    state = PodRuntimeState([], [instance("a", started_ns=int(clock.unix_s()) * 10**9)])
    prober.sync_probes_of_pod(pod, state, "127.0.0.1")
    for _ in range(3):
        await clock.advance(0)
    return prober, clock


@pytest.mark.parametrize("field", ["livenessProbe", "startupProbe"])
@pytest.mark.parametrize(("delay_s", "threshold"), [(0, 1), (0, 3), (15, 3)])
async def test_a_new_container_has_a_period_for_each_failure(
    field: str, delay_s: int, threshold: int
) -> None:
    """It was killed a period early: with a threshold of 1, at the moment of its start."""
    probe: Probe = {"initialDelaySeconds": delay_s, "failureThreshold": threshold}
    runtime = Mock(exec_sync=AsyncMock(return_value=(1, b"")))
    prober, clock = await probe_new_container(field, probe, runtime)
    with closing(prober):
        await clock.advance(delay_s + threshold * 10 - 0.1)
        assert not prober.startup_and_liveness_result("a-0").failure
        await clock.advance(2)
        assert prober.startup_and_liveness_result("a-0").failure


async def test_the_first_readiness_probe_of_a_new_container_is_repeated_soon() -> None:
    """It came before any server could listen, so pods took a whole period to become ready."""
    runtime = Mock(exec_sync=AsyncMock(return_value=(1, b"")))
    prober, clock = await probe_new_container("readinessProbe", {"periodSeconds": 60}, runtime)
    with closing(prober):
        for duration_s in (2, 50):
            await clock.advance(duration_s)
            assert runtime.exec_sync.await_count == 2


@pytest.mark.parametrize(("failures", "ready_s"), [(2, 0.4), (15, 10)])
async def test_a_compose_service_is_probed_often_until_it_is_ready(
    failures: int, ready_s: float
) -> None:
    """Its outage during an update lasted up to a period longer than its start."""
    runtime = Mock(exec_sync=AsyncMock(side_effect=[(1, b"")] * failures + [(0, b"")] * 9))
    labels = {"decube.io/service": "db"}
    prober, clock = await probe_new_container("readinessProbe", {}, runtime, labels)
    with closing(prober):
        for duration_s in (ready_s, 8):
            await clock.advance(duration_s)
            assert runtime.exec_sync.await_count == failures + 1


@pytest.mark.parametrize("was_ready", [False, True])
async def test_a_stop_does_not_make_a_container_ready(*, was_ready: bool) -> None:
    """A pod that was deleted during its `postStart` hook was ready until it had stopped."""
    pod: Pod = {
        "metadata": {"uid": "uid"},
        "spec": {"containers": [{"name": "a"}]},
        "status": {"containerStatuses": [{"containerID": "containerd://a-0", "ready": was_ready}]},
    }
    prober = Prober(Mock(), Mock(), Mock(), ManualClock())
    state = PodRuntimeState([], [instance("a")])
    _, ready = prober.sync_probes_of_pod(pod, state, "127.0.0.1", is_stopping=True)
    assert bool(ready) is was_ready


async def test_a_probe_that_fails_across_the_pause_of_a_backup_is_repeated_after_it() -> None:
    is_ready, events = asyncio.Event(), Mock()
    prober = Prober(Mock(), events, lambda _: is_ready.set(), SystemClock())
    requests: asyncio.Queue[asyncio.StreamWriter] = asyncio.Queue()

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        requests.put_nowait(writer)

    async with await asyncio.start_server(accept, "127.0.0.1") as server, asyncio.timeout(30):
        probe: Probe = {"httpGet": {"port": server.sockets[0].getsockname()[1]}}
        container: Container = {"name": "a", "readinessProbe": probe | {"timeoutSeconds": 30}}
        pod: Pod = {
            "metadata": {"uid": "u", "namespace": "shop"},
            "spec": {"containers": [container]},
        }
        with closing(prober):
            prober.sync_probes_of_pod(pod, PodRuntimeState([], [instance("a")]), "127.0.0.1")
            with closing(await requests.get()) as first:
                async with prober.pauses.pausing("shop"):
                    first.write(b"HTTP/1.1 500 Late\r\ncontent-length: 0\r\n\r\n")
            with closing(await requests.get()) as second:
                second.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
                await is_ready.wait()
    events.record_pod_event.assert_not_called()
