"""What an agent reports when it gets no podCIDR, no watches, or no connection to logind."""

from __future__ import annotations

import asyncio
import json
from contextlib import closing
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.network.http_server import responding, send

from decube.agent.events import NodeEventRecorder
from decube.agent.network.cni_config import CniPaths, build_cni_config
from decube.agent.network.pod_cidrs import PodCidrTracker
from decube.agent.node_shutdown import NodeShutdownManager
from decube.agent.node_state.problems import NodeProblemTracker
from decube.agent.pods.manager import PodManager
from decube.agent.references import PodReferencedObjectReader
from decube.agent.volumes.pod_directories import PodDirectoryStore
from decube.agent.volumes.projected_manager import ProjectedVolumeManager
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.informer import Informer, SharedInformer
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.client.rest import RestClient
from decube.kit.clock import SystemClock
from decube.kit.tasks import wait_for_any
from decube.kube.kinds import NODES, SERVICES

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path

METADATA = {"name": "one", "resourceVersion": "1"}


@pytest.fixture
def events() -> asyncio.Queue[dict[str, Any]]:
    return asyncio.Queue()


@pytest.fixture
async def api(events: asyncio.Queue[dict[str, Any]]) -> AsyncIterator[KubernetesClient]:
    loop = asyncio.get_running_loop()

    def respond(request: BaseHTTPRequestHandler) -> None:
        if "watch=" in request.path:
            send(request, b'{"kind": "Status", "reason": "Forbidden", "message": "no"}', 403)
            return
        if request.command == "POST":
            event = json.loads(request.rfile.read(int(request.headers["Content-Length"])))
            loop.call_soon_threadsafe(events.put_nowait, event)
        body = {"metadata": METADATA, "items": [{"metadata": METADATA, "spec": {}}]}
        send(request, json.dumps(body).encode(), 200)

    with responding(respond) as address:
        destination = RestClient(f"http://{address}", 30).destination
        with closing(KubernetesClient(ClientConfig(destination, "", ""))) as client:
            yield client


async def test_a_node_that_had_pod_cidrs_soon_reports_that_it_has_none(
    api: KubernetesClient, tmp_path: Path
) -> None:
    cni, problems = CniPaths(tmp_path, tmp_path), NodeProblemTracker()
    cni.config_file.write_text(build_cni_config(cni, ["10.240.1.0/24"], 0).content)
    nodes, tracker = SharedInformer(Informer(api, NODES)), PodCidrTracker(cni, problems)
    async with asyncio.timeout(25):  # A new node waits longer.
        await wait_for_any(nodes.run(), tracker.run(nodes), problems.changed.wait())
    assert [problem.reason for problem in problems.messages] == ["NoPodCIDR"]


async def test_a_rejected_watch_is_a_warning_of_the_pod(
    api: KubernetesClient, events: asyncio.Queue[dict[str, Any]], tmp_path: Path
) -> None:
    clock = SystemClock()
    recorder = NodeEventRecorder(api, clock, "one")
    references = PodReferencedObjectReader(api, SharedInformer(Informer(api, SERVICES)), {}, clock)
    volumes = ProjectedVolumeManager(api, PodDirectoryStore(tmp_path), references, recorder, clock)
    volumes.track_pod(
        {
            "metadata": {"namespace": "shop", "name": "web", "uid": "1"},
            "spec": {
                "containers": [{"volumeMounts": [{"name": "settings"}]}],
                "volumes": [{"name": "settings", "configMap": {"name": "one"}}],
            },
        }
    )
    first_event = asyncio.ensure_future(events.get())
    async with asyncio.timeout(30):
        await wait_for_any(volumes.run(), recorder.run(), first_event)
    event = first_event.result()
    assert (event["type"], event["reason"]) == ("Warning", "FailedWatch")
    assert 'volume "settings" follows changes only every 10 minutes' in event["message"]


@pytest.fixture
def dead_bus(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the system bus a file on which nothing listens."""
    (tmp_path / "bus").touch()
    monkeypatch.setenv("DBUS_SYSTEM_BUS_ADDRESS", f"unix:path={tmp_path}/bus")


def shutdown_manager(
    api: KubernetesClient, recorder: NodeEventRecorder, grace_period_s: float
) -> NodeShutdownManager:
    unused: Any = SimpleNamespace(name="one", devices=SimpleNamespace())  # Only pods need more.
    pods = PodManager(api, unused, (), dict)
    return NodeShutdownManager(pods, unused, recorder, grace_period_s, lambda: False)


@pytest.mark.usefixtures("dead_bus")
async def test_a_dead_system_bus_is_a_warning_of_the_node(
    api: KubernetesClient, events: asyncio.Queue[dict[str, Any]]
) -> None:
    recorder = NodeEventRecorder(api, SystemClock(), "one")
    first_event = asyncio.ensure_future(events.get())
    async with asyncio.timeout(30):
        await wait_for_any(shutdown_manager(api, recorder, 45).run(), recorder.run(), first_event)
    event = first_event.result()
    assert (event["type"], event["reason"]) == ("Warning", "GracefulShutdownDegraded")
    assert event["involvedObject"]["kind"] == "Node"
    assert event["message"].startswith("pods will not stop gracefully at a shutdown: ")


@pytest.mark.usefixtures("dead_bus")
async def test_a_shutdown_grace_period_of_zero_needs_no_bus(api: KubernetesClient) -> None:
    manager = shutdown_manager(api, NodeEventRecorder(api, SystemClock(), "one"), 0)
    async with asyncio.timeout(5):  # With a grace period, it would retry until it is cancelled.
        await manager.run()
