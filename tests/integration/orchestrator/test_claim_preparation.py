"""The agent's device manager with a real API server, and a DRA driver that fails on demand."""

# ruff: noqa: N802, ARG002 - the methods of the protocol
from __future__ import annotations

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any
from unittest.mock import Mock
from uuid import UUID

import grpc
import pytest
from tests.support.nodes.device_plugin import RESOURCE, CardPlugin
from tests.support.orchestrator.devices import DRIVER, new_claim, new_request, new_slice
from tests.support.orchestrator.server import Orchestrator
from tests.support.pb.devices import dra_pb2_grpc as stubs

from decube.agent.devices import activation, drivers, manager, plugins
from decube.agent.devices.activation import NodeDevices
from decube.agent.node_state.problems import NodeProblemTracker
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.kubeconfig import load_client_config
from decube.kit.clock import ManualClock, SystemClock
from decube.kit.errors import DecubeError
from decube.kit.tasks import cancel_and_wait
from decube.kube.conditions import is_condition_true
from decube.kube.kinds import NODES, RESOURCE_CLAIMS, RESOURCE_SLICES
from decube.pb.csi.registration_pb2 import PluginInfo
from decube.pb.devices import dra_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator
    from pathlib import Path

    from decube.kube.api import Pod


class Driver(stubs.DRAPluginServicer):
    """Returns one CDI device for each of the requests `a` and `b`."""

    def __init__(self, path: Path) -> None:
        self.socket = path
        self.calls: list[str] = []
        self.error = ""
        self.server = grpc.server(ThreadPoolExecutor(2))
        stubs.add_DRAPluginServicer_to_server(self, self.server)
        self.server.add_insecure_port(f"unix:{path}")
        self.server.start()

    def NodePrepareResources(
        self, request: pb.NodePrepareResourcesRequest, context: object
    ) -> pb.NodePrepareResourcesResponse:
        (claim,) = request.claims
        self.calls.append(f"prepare {claim.name}")
        devices = [
            pb.Device(request_names=[name], cdi_device_ids=[f"example.com/gpu={name}"])
            for name in ("a", "b/small")
        ]
        result = pb.NodePrepareResourceResponse(devices=devices, error=self.error)
        return pb.NodePrepareResourcesResponse(claims={claim.uid: result})

    def NodeUnprepareResources(
        self, request: pb.NodeUnprepareResourcesRequest, context: object
    ) -> pb.NodeUnprepareResourcesResponse:
        (claim,) = request.claims
        self.calls.append(f"unprepare {claim.name}")
        result = pb.NodeUnprepareResourceResponse(error=self.error)
        return pb.NodeUnprepareResourcesResponse(claims={claim.uid: result})


class Node:
    """The node `one`, of whose agent only the devices run."""

    def __init__(self, api: KubernetesClient, directory: Path) -> None:
        self.api = api
        self.directory = directory
        self.driver = Driver(directory / "dra.sock")
        self.problems = NodeProblemTracker()
        self.pods: list[Pod] = []

    @asynccontextmanager
    async def agent(self, *, has_driver: bool = True) -> AsyncIterator[NodeDevices]:
        options = Mock(data=self.directory, kubelet=self.directory)
        options.name = "one"
        devices = NodeDevices(self.api, options, self.problems, SystemClock())
        devices.list_pods = lambda: self.pods
        info = PluginInfo(type="DRAPlugin", name=DRIVER, supported_versions=["v1.DRAPlugin"])
        unregister = await devices.register_plugin(info, self.driver.socket) if has_driver else None
        task = asyncio.create_task(devices.run())
        try:
            yield devices
        finally:
            if unregister is not None:
                unregister()
            await cancel_and_wait(task)

    async def add_claim(self, name: str, device: str, *pods: Pod) -> None:
        """Create a claim as the scheduler leaves it."""
        await self.api.create(RESOURCE_CLAIMS, "default", new_claim(name, new_request("a")))
        await self.allocate(name, device, *pods)

    async def allocate(self, name: str, device: str, *pods: Pod) -> None:
        """Replace the allocation of a claim."""
        results = [{"request": "a", "driver": DRIVER, "pool": "one", "device": device}]
        # The server lacks these pods, and would release their claims if they were named as pods.
        consumers = [
            {"resource": "tasks", "name": pod["metadata"]["name"], "uid": pod["metadata"]["uid"]}
            for pod in pods
        ]
        status = {"allocation": {"devices": {"results": results}}, "reservedFor": consumers}
        for patch in (dict.fromkeys(status), status):
            await self.api.patch(RESOURCE_CLAIMS, "default", name, {"status": patch}, "status")

    def reasons(self) -> set[str]:
        return {problem.reason for problem in self.problems.messages}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Orchestrator]:
    with Orchestrator(tmp_path_factory.mktemp("server")) as running:
        running.ensure_started()
        yield running


@pytest.fixture
async def node(
    server: Orchestrator, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Node]:
    monkeypatch.setattr(manager, "_SYNC_INTERVAL_S", 0.05)
    monkeypatch.setattr(drivers, "_PROBE_INTERVAL_S", 0.05)
    api = KubernetesClient(load_client_config(server.kubeconfig))
    running = Node(api, tmp_path_factory.mktemp("n"))
    yield running
    running.driver.server.stop(0).wait()
    api.close()


def new_pod(number: int, claim: str, request: str = "") -> Pod:
    reference = {"name": "gpu"} | ({"request": request} if request else {})
    container: Any = {"name": "main", "resources": {"claims": [reference]}}
    return {
        "metadata": {"namespace": "default", "name": f"pod-{number}", "uid": str(UUID(int=number))},
        "spec": {
            "resourceClaims": [{"name": "gpu", "resourceClaimName": claim}],
            "containers": [container],
        },
    }


async def cdi_names(devices: NodeDevices, pod: Pod) -> tuple[str, ...]:
    return (await devices.prepare_container(pod, pod["spec"]["containers"][0])).cdi_names


async def eventually(holds: Callable[[], object]) -> None:
    async with asyncio.timeout(60):
        while not holds():  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(0.02)


async def test_a_shared_claim_is_unprepared_after_its_last_pod_also_by_the_next_agent(
    node: Node,
) -> None:
    first, second = new_pod(1, "shared"), new_pod(2, "shared", "b")
    await node.add_claim("shared", "gpu-0", first, second)
    async with node.agent() as devices:
        await asyncio.gather(devices.prepare_claims(first), devices.prepare_claims(second))
        assert await cdi_names(devices, first) == ("example.com/gpu=a", "example.com/gpu=b/small")
    async with node.agent() as devices:
        await devices.release(first)
        assert await cdi_names(devices, second) == ("example.com/gpu=b/small",)
        assert node.driver.calls == ["prepare shared"]
        await devices.prepare_claims(second)  # A new sandbox, as after a reboot.
        await devices.release(second)
    assert node.driver.calls == ["prepare shared", "prepare shared", "unprepare shared"]
    assert not list(node.directory.glob("pods/*/*"))


async def test_a_device_waits_until_its_old_claim_is_unprepared(node: Node) -> None:
    old, new = new_pod(1, "old"), new_pod(2, "new")
    await node.add_claim("old", "gpu-0", old)
    await node.add_claim("new", "gpu-0", new)
    async with node.agent() as devices:
        await devices.prepare_claims(old)
        node.driver.error = "it is busy"
        with pytest.raises(DecubeError, match="cannot unprepare the ResourceClaim old: it is busy"):
            await devices.release(old)
        await eventually(lambda: node.reasons() == {"DevicesNotReleased"})
        with pytest.raises(DecubeError, match=f"default/pod-1 still has the device {DRIVER}/one"):
            await devices.prepare_claims(new)
        node.driver.error = ""
        await devices.release(old)
        await devices.prepare_claims(new)
        await eventually(lambda: not node.reasons())


async def test_a_claim_with_another_device_waits_until_its_old_one_is_unprepared(
    node: Node,
) -> None:
    """The next pod of the claim got the old device, which the scheduler regards as free."""
    old, new = new_pod(1, "moved"), new_pod(2, "moved")
    await node.add_claim("moved", "gpu-0", old)
    async with node.agent() as devices:
        await devices.prepare_claims(old)
        await node.allocate("moved", "gpu-1", new)
        with pytest.raises(DecubeError, match="default/pod-1 still has the earlier devices"):
            await devices.prepare_claims(new)
        await devices.release(old)
        await devices.prepare_claims(new)
        await node.allocate("moved", "gpu-2", new)
        await devices.prepare_claims(new)  # A new sandbox.
    assert node.driver.calls == [*["prepare moved", "unprepare moved"] * 2, "prepare moved"]


async def test_only_a_claim_that_the_driver_has_seen_must_be_unprepared(node: Node) -> None:
    pod = new_pod(1, "failing")
    await node.add_claim("failing", "gpu-0", pod)
    async with node.agent(has_driver=False) as devices:
        with pytest.raises(DecubeError, match="is not allocated and reserved for this pod"):
            await devices.prepare_claims(new_pod(2, "failing"))
        with pytest.raises(DecubeError, match=f"driver {DRIVER} is not registered"):
            await devices.prepare_claims(pod)
        assert not devices.has_devices(pod)
    async with node.agent() as devices:
        node.driver.error = "it is half done"
        with pytest.raises(DecubeError, match="it is half done"):
            await devices.prepare_claims(pod)
        node.driver.error = ""
        await devices.release(pod)
    assert node.driver.calls == ["prepare failing", "unprepare failing"]


async def prepare_and_damage(node: Node, claim: str, damaged: Pod, *others: Pod) -> None:
    node.pods = [damaged, *others]
    await node.add_claim(claim, "gpu-0", *node.pods)
    async with node.agent() as devices:
        for pod in node.pods:
            await devices.prepare_claims(pod)
    (node.directory / "pods" / damaged["metadata"]["uid"] / "devices.json").write_text("{")


async def test_the_claim_of_an_unreadable_checkpoint_is_unprepared_after_its_last_pod(
    node: Node,
) -> None:
    """It was unprepared while the pod with that checkpoint still ran, or else never."""
    damaged, other = new_pod(1, "damaged"), new_pod(2, "damaged")
    await prepare_and_damage(node, "damaged", damaged, other)
    async with node.agent() as devices:
        await devices.release(other)
        assert node.driver.calls == ["prepare damaged"]
        # The server deletes a generated claim as soon as its pod has a final phase.
        await node.api.delete(RESOURCE_CLAIMS, "default", "damaged")
        await devices.release(damaged)
    assert node.driver.calls == ["prepare damaged", "unprepare damaged"]
    assert not list(node.directory.glob("pods/*/*"))


async def test_the_claim_of_an_unreadable_checkpoint_is_read_while_its_pod_runs(node: Node) -> None:
    pod = new_pod(1, "early")
    await prepare_and_damage(node, "early", pod)
    async with node.agent() as devices:
        await eventually(lambda: devices._manager and devices._manager.checkpoints.pods)
        await node.api.delete(RESOURCE_CLAIMS, "default", "early")
        await devices.release(pod)
    assert node.driver.calls == ["prepare early", "unprepare early"]


@pytest.mark.parametrize("state", ["allocated", "released", "deleted"])
async def test_a_pod_that_has_ended_with_an_unreadable_checkpoint_is_released(
    node: Node, state: str
) -> None:
    pod = new_pod(1, state)
    await prepare_and_damage(node, state, pod)
    node.pods = []
    if state == "released":
        patch = {"status": {"allocation": None, "reservedFor": None}}
        await node.api.patch(RESOURCE_CLAIMS, "default", state, patch, "status")
    elif state == "deleted":
        await node.api.delete(RESOURCE_CLAIMS, "default", state)
    async with node.agent() as devices:
        await devices.release(pod)
        assert not devices.has_devices(pod)
    assert node.driver.calls[1:] == ([] if state == "deleted" else [f"unprepare {state}"])


@pytest.mark.parametrize("restarts_agent", [False, True])
async def test_only_this_nodes_slices_of_a_killed_driver_are_deleted(
    node: Node, monkeypatch: pytest.MonkeyPatch, *, restarts_agent: bool
) -> None:
    monkeypatch.setattr(drivers, "SLICES_KEPT_S", 0.2)
    await node.api.call("DELETE", RESOURCE_SLICES.path())
    for item in (
        new_slice("one"),
        new_slice("two"),
        new_slice("one", name="x", driver="x.example"),
    ):
        await node.api.create(RESOURCE_SLICES, "", item)
    checkpoint = node.directory / "devices.json"
    async with node.agent():
        assert checkpoint.exists()
        if not restarts_agent:
            node.driver.server.stop(0).wait()  # It stays registered.
            await eventually(lambda: not checkpoint.exists())
    async with node.agent(has_driver=False):
        await eventually(lambda: not checkpoint.exists())
    slices, _ = await node.api.list(RESOURCE_SLICES, {})
    assert [item["metadata"]["name"] for item in slices] == ["two", "x"]


async def test_a_resource_without_a_plugin_is_forgotten_when_no_pod_waits_for_it(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If it were forgotten sooner, the pod would start without a device."""
    await node.api.create(NODES, "", {"metadata": {"name": "one"}})
    container: Any = {"name": "main", "resources": {"limits": {RESOURCE: "1"}}}
    node.pods = [{"metadata": {"uid": "u"}, "spec": {"containers": [container]}}]
    plugin = CardPlugin(node.directory)
    async with node.agent(has_driver=False) as devices:
        await eventually((plugin.directory / "kubelet.sock").exists)
        await asyncio.to_thread(plugin.start)
        await eventually(lambda: devices.counts() == {RESOURCE: (3, 3, 3)})
        plugin.stop()
        await eventually(lambda: devices.counts() == {RESOURCE: (3, 0, 3)})
        monkeypatch.setattr(plugins, "CAPACITY_KEPT_S", 0)
        await eventually(lambda: devices.counts() == {RESOURCE: (0, 0, 0)})
        with pytest.raises(DecubeError, match="is not registered"):
            await devices.allocate(node.pods[0])
        node.pods = []
        await eventually(lambda: not devices.counts())


async def test_the_sockets_of_a_running_kubelet_are_left_alone(node: Node) -> None:
    plugin = CardPlugin(node.directory)
    async with node.agent(has_driver=False) as first:
        await eventually((plugin.directory / "kubelet.sock").exists)
        async with node.agent(has_driver=False) as second:
            await asyncio.to_thread(plugin.start)
            await eventually(first.counts)
            plugin.stop()
            assert not second.counts()


@pytest.mark.parametrize("had_plugins", [False, True])
async def test_a_stopped_kubelet_keeps_its_plugins_until_its_checkpoint_is_removed(
    node: Node, monkeypatch: pytest.MonkeyPatch, *, had_plugins: bool
) -> None:
    """The agent took the socket during a restart of k3s, and gave out the devices of its pods.

    A node that never had devices stays healthy, as it was with 039e062e.
    """
    monkeypatch.setattr(activation, "_LISTEN_RETRY_S", 0.05)
    if had_plugins:
        (node.directory / "devices.json").write_text(f'{{"capacities": {{"{RESOURCE}": 3}}}}')
    checkpoint = node.directory / "device-plugins/kubelet_internal_checkpoint"
    checkpoint.parent.mkdir()
    checkpoint.touch()
    listens = checkpoint.with_name("kubelet.sock").exists
    async with node.agent(has_driver=False) as devices:
        await eventually((node.directory / "pod-resources/kubelet.sock").exists)
        assert (listens(), node.reasons()) == (False, {"KubeletHasDevices"})
        assert (
            is_condition_true(node.problems.build_node_conditions(), "DevicesDegraded")
            is had_plugins
        )
        # It would fail to connect, if it did not leave this plugin to the kubelet.
        info = PluginInfo(type="DevicePlugin", name=RESOURCE, supported_versions=["v1beta1"])
        await devices.register_plugin(info, node.directory / "dead.sock")
        checkpoint.unlink()
        await eventually(lambda: listens() and not node.reasons())


async def test_an_agent_without_the_kubelets_directory_stays_healthy(node: Node) -> None:
    options = Mock(data=node.directory, kubelet=node.directory / "a-file")
    options.kubelet.touch()
    clock, conditions = ManualClock(), node.problems.build_node_conditions()
    task = asyncio.create_task(NodeDevices(node.api, options, node.problems, clock).run())
    for _ in range(3):
        await clock.advance(10)
    assert not task.done()
    await cancel_and_wait(task)
    assert node.problems.build_node_conditions() == conditions


async def test_a_kubelet_that_takes_the_socket_gets_the_plugins(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(activation, "_LISTEN_RETRY_S", 0.05)
    plugin = CardPlugin(node.directory)
    path = plugin.directory / "kubelet.sock"
    async with node.agent(has_driver=False) as devices:
        await eventually(path.exists)
        await asyncio.to_thread(plugin.start)
        try:
            await eventually(lambda: devices.counts() == {RESOURCE: (3, 3, 3)})
            with socket.socket(socket.AF_UNIX) as kubelet:
                path.unlink()
                kubelet.bind(str(path))
                kubelet.listen()
                await eventually(lambda: devices.counts() == {RESOURCE: (3, 0, 3)})
            await eventually(lambda: not (plugin.directory / "card.sock").exists())
            plugin.stop()
            await asyncio.to_thread(plugin.start)
            await eventually(lambda: devices.counts() == {RESOURCE: (3, 3, 3)})
        finally:
            plugin.stop()


async def test_the_registration_loop_does_not_wait_for_a_dead_plugin(node: Node) -> None:
    """It held up the CSI drivers for ten seconds in each round. This clock ends no wait."""
    options = Mock(data=node.directory, kubelet=node.directory)
    devices = NodeDevices(node.api, options, node.problems, ManualClock())
    info = PluginInfo(type="DevicePlugin", name=RESOURCE, supported_versions=["v1beta1"])
    with pytest.raises(DecubeError):
        await asyncio.wait_for(devices.register_plugin(info, node.directory / "dead.sock"), 8)
