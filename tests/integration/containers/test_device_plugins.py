"""Pods get the devices of a device plugin, each device one pod at a time, also across restarts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import grpc
import pytest
from tests.support.nodes.agent import Agent, Cluster
from tests.support.nodes.containerd import IMAGE, Containerd
from tests.support.nodes.device_plugin import RESOURCE, CardPlugin
from tests.support.pb.devices.pod_resources_pb2_grpc import PodResourcesListerStub
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.kube.conditions import find_condition
from decube.kube.kinds import NODES, PODS
from decube.pb.devices import pod_resources_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator

SHOW_CARDS = 'echo "$CARDS" $(ls /dev | grep card-) $(ls /cards | grep kubelet)'


@pytest.fixture(scope="module")
def cluster(containerd: Containerd, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with containerd.network.entered(), Cluster(tmp_path_factory.mktemp("cluster")) as running:
        running.ensure_started()
        running.agents.append(Agent(running, containerd, "one", "127.0.0.1"))
        running.agents[0].start()
        yield running
        running.agents[0].stop()


@pytest.fixture
def plugin(cluster: Cluster, containerd: Containerd) -> Iterator[CardPlugin]:
    running = CardPlugin(containerd.directory / "kubelet")
    running.start()
    wait_for_cards(cluster, capacity="3", allocatable="3")
    yield running
    running.stop()
    cluster.delete_pods(*cluster.objects.list(PODS))


def wait_for_cards(cluster: Cluster, **counts: str) -> None:
    def has_them(node: dict[str, Any]) -> bool:
        return all(node["status"][field].get(RESOURCE) == counts[field] for field in counts)

    cluster.objects.wait_for(NODES, "one", has_them, f"the node has the cards {counts}")


def wait_for_degraded(cluster: Cluster, text: str) -> None:
    def has_it(node: dict[str, Any]) -> bool:
        condition = find_condition(node["status"]["conditions"], "DevicesDegraded")
        return condition.get("status") == "True" and text in condition["message"]

    cluster.objects.wait_for(NODES, "one", has_it, f"DevicesDegraded says {text}")


def container(name: str, cards: int, then: str = "exec sleep 999", **more: str) -> dict[str, Any]:
    command, resources = ["sh", "-c", f"{SHOW_CARDS}; {then}"], {"limits": {RESOURCE: str(cards)}}
    return {"name": name, "image": IMAGE, "command": command, "resources": resources, **more}


def run_pod(cluster: Cluster, name: str, cards: int, **spec: object) -> None:
    cluster.run_pod(name, containers=[container("main", cards)], **spec)


def output_of(cluster: Cluster, pod: str, name: str = "main") -> str:
    cluster.wait_for_ready_pods(pod)
    path = f"{PODS.path('default', pod, 'log')}?container={name}"
    wait_until(lambda: cluster.objects.read(path), f"{name} has written its devices")
    return cluster.objects.read(path).strip()


def cards_of(cluster: Cluster, pod: str, name: str = "main") -> str:
    return output_of(cluster, pod, name).split()[0]


def wait_for_restart(cluster: Cluster, name: str) -> None:
    cluster.wait_for_status(
        name,
        lambda status: all(
            item["restartCount"] and item["ready"] for item in status["containerStatuses"]
        ),
        f"{name} has restarted",
    )


def test_pods_get_different_devices_and_wait_for_free_ones(
    cluster: Cluster, plugin: CardPlugin
) -> None:
    run_pod(cluster, "first", 2)
    assert output_of(cluster, "first") == "bc card-b card-c kubelet.sock"
    run_pod(cluster, "second", 1)
    assert cards_of(cluster, "second") == "a"
    assert plugin.pre_started == [["b", "c"], ["a"]]
    with grpc.insecure_channel(f"unix:{plugin.directory.parent}/pod-resources/kubelet.sock") as to:
        stub = PodResourcesListerStub(to)
        listed = stub.List(pb.ListPodResourcesRequest(), timeout=60).pod_resources
        assert len(stub.GetAllocatableResources(pb.AllocatableResourcesRequest()).devices) == 3
        with pytest.raises(grpc.RpcError, match="default/none is not on this node"):
            stub.Get(pb.GetPodResourcesRequest(pod_namespace="default", pod_name="none"))
    assert {
        pod.name: [id_ for item in pod.containers[0].devices for id_ in item.device_ids]
        for pod in listed
    } == {"first": ["c", "b"], "second": ["a"]}
    run_pod(cluster, "bound", 1, nodeName="one")
    assert cluster.wait_for_phase("bound", "Failed")["reason"] == f"OutOf{RESOURCE}"
    run_pod(cluster, "third", 1)
    cluster.wait_for_event("third", f"FailedScheduling: .*Insufficient {RESOURCE}")
    cluster.delete_pods("second")
    assert cards_of(cluster, "third") == "a"


@pytest.mark.usefixtures("plugin")
def test_only_init_containers_share_devices_and_a_finished_pod_frees_them(cluster: Cluster) -> None:
    init = [container("init", 2, "true"), container("sidecar", 1, restartPolicy="Always")]
    cluster.run_pod(
        "job", initContainers=init, containers=[container("main", 2, "true")], restartPolicy="Never"
    )
    cluster.wait_for_phase("job", "Succeeded")
    log = f"{PODS.path('default', 'job', 'log')}?container="
    cards = [cluster.objects.read(log + name).split()[0] for name in ("init", "sidecar", "main")]
    assert cards == ["bc", "b", "ac"]
    run_pod(cluster, "next", 3)
    assert cards_of(cluster, "next") == "abc"


def test_allocations_survive_restarts_of_the_agent_the_plugin_and_the_machine(
    cluster: Cluster, plugin: CardPlugin, containerd: Containerd
) -> None:
    agent = cluster.agents[0]
    plugin.set_health("c", "Unhealthy")
    wait_for_cards(cluster, allocatable="2")
    run_pod(cluster, "old", 1)
    assert cards_of(cluster, "old") == "b"
    agent.kill()
    plugin.stop()
    agent.start()
    wait_for_cards(cluster, capacity="3", allocatable="0")
    plugin.start()
    run_pod(cluster, "new", 1)
    assert cards_of(cluster, "new") == "a"

    agent.kill()
    plugin.stop()
    containerd.remove_pods()
    agent.start()
    cluster.wait_for_event(
        "old", f"FailedAllocateDevices: .*plugin of {RESOURCE} is not registered"
    )
    plugin.health["c"] = "Healthy"  # It would be the plugin's choice.
    plugin.start()
    for name, card in (("old", "b"), ("new", "a")):
        wait_for_restart(cluster, name)
        assert cards_of(cluster, name) == card


def test_a_device_that_fails_in_a_reboot_is_replaced(
    cluster: Cluster, plugin: CardPlugin, containerd: Containerd
) -> None:
    run_pod(cluster, "web", 1)
    assert cards_of(cluster, "web") == "c"
    cluster.agents[0].kill()
    plugin.stop()
    containerd.remove_pods()
    cluster.agents[0].start()
    plugin.health["c"] = "Unhealthy"
    plugin.start()
    wait_for_restart(cluster, "web")
    assert cards_of(cluster, "web") == "b"


def test_a_pod_deleted_by_force_keeps_its_devices_until_it_has_stopped(
    cluster: Cluster, plugin: CardPlugin
) -> None:
    until_told = container("main", 3, "until [ -e /cards/stop ]; do sleep 0.1; done")
    cluster.run_pod("old", containers=[until_told], terminationGracePeriodSeconds=600)
    cluster.wait_for_ready_pods("old")
    cluster.kubectl("delete", "pod", "old", "--force", "--wait=false")
    run_pod(cluster, "new", 3)
    cluster.wait_for_event("new", "FailedAllocateDevices: .*other pods have 3")
    (plugin.directory / "stop").touch()
    assert cards_of(cluster, "new") == "abc"


def test_failures_reach_the_node_the_pod_and_why(cluster: Cluster, plugin: CardPlugin) -> None:
    plugin.allocate_error = "the card is on fire"
    run_pod(cluster, "web", 1)
    cluster.wait_for_event("web", "FailedAllocateDevices: .*Allocate .* the card is on fire")
    cluster.wait_for_status("web", lambda status: "on fire" in str(status), "it says why")
    why = logged_in(cluster, "view", "default")("why", "pod/web")
    assert "decube manual devices" in why.stdout
    plugin.allocate_error = ""
    cluster.wait_for_ready_pods("web")
    plugin.set_health("c", "Unhealthy")
    wait_for_cards(cluster, capacity="3", allocatable="2")
    wait_for_degraded(cluster, f"{RESOURCE}: unhealthy are c")
    health = [{"name": RESOURCE, "resources": [{"resourceID": "c", "health": "Unhealthy"}]}]
    cluster.wait_for_status(
        "web",
        lambda status: status["containerStatuses"][0].get("allocatedResourcesStatus") == health,
        "its device is unhealthy",
    )


def test_a_container_never_starts_without_its_cdi_devices(
    cluster: Cluster, plugin: CardPlugin
) -> None:
    """Version 1.6 of containerd ignores the names, and later ones cannot resolve this one."""
    plugin.cdi_names = ["example.com/card=unknown"]
    run_pod(cluster, "web", 1)
    cluster.wait_for_event("web", "Failed: .*(the runtime lacks CDI|unresolvable CDI devices)")


def test_an_unreadable_checkpoint_stops_allocations_until_its_pod_is_deleted(
    cluster: Cluster, plugin: CardPlugin
) -> None:
    agent = cluster.agents[0]
    run_pod(cluster, "old", 1)
    cluster.wait_for_ready_pods("old")
    agent.stop()
    plugin.stop()
    (checkpoint,) = agent.directory.glob("data/pods/*/devices.json")
    checkpoint.write_text("{")
    agent.start()
    plugin.start()
    run_pod(cluster, "new", 1)
    wait_for_degraded(cluster, str(checkpoint))
    cluster.wait_for_event("new", "FailedAllocateDevices: .*delete the pod with the uid")
    cluster.delete_pods("old")
    assert cards_of(cluster, "new") == "c"


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"version": "v1alpha"}, "only version v1beta1"),
        ({"resource_name": "cpu"}, "no name of an extended resource"),
        ({"resource_name": "example.com/a card"}, "no name of an extended resource"),
        ({"endpoint": "../card.sock"}, "must be a socket in"),
    ],
)
def test_an_invalid_registration_is_rejected(
    plugin: CardPlugin, fields: dict[str, str], reason: str
) -> None:
    with pytest.raises(grpc.RpcError, match=reason):
        plugin.register(**fields)
