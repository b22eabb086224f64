"""The scheduler and the controllers allocate and release devices, and never give one out twice."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.control_plane import ControlPlane, control_plane, new_control_plane
from tests.support.orchestrator.devices import (
    DRIVER,
    new_claim,
    new_object,
    new_pod,
    new_request,
    new_slice,
    new_template,
)
from tests.support.orchestrator.sample_objects import kind_named
from tests.support.store.backends import embedded

from decube.kube.devices.claims import (
    IMPLICIT_RESOURCE_PREFIX,
    allocated_devices_of,
    consumers_of,
    extended_claim_name,
)
from decube.kube.errors import StatusError
from decube.kube.kinds import PODS
from decube.kube.metadata import new_controller_reference
from decube.registry.options import DeleteOptions, WriteOptions
from decube.scheduler.pod_info import GROUP_LABEL, GROUP_SIZE_LABEL

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kube.metadata import Object

RESOURCE = "example.com/gpu"


@pytest.fixture
async def plane(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ControlPlane]:
    monkeypatch.setattr("decube.scheduler.queue._INITIAL_BACKOFF_S", 0.05)
    async with new_control_plane() as running:
        await add_class_and_template(running)
        yield running


async def add_class_and_template(plane: ControlPlane) -> None:
    selectors = [{"cel": {"expression": f'device.driver == "{DRIVER}"'}}]
    spec = {"selectors": selectors, "extendedResourceName": RESOURCE}
    await plane.create(new_object("DeviceClass", "gpu", spec))
    await plane.create(new_template("one"))


async def update(plane: ControlPlane, kind: str, name: str, section: str, **fields: object) -> None:
    found = kind_named(kind)
    await plane.registry.update(
        found,
        ("default" if found.is_namespaced else "", name),
        lambda old: old | {section: old[section] | fields},
        WriteOptions(subresource="status" if section == "status" else ""),
    )


async def add_node(plane: ControlPlane, name: str, *devices: Object | str, **more: str) -> None:
    status = {
        "allocatable": {"cpu": "8", "pods": "110", **more},
        "conditions": [{"type": "Ready", "status": "True"}],
    }
    await plane.create({"kind": "Node", "metadata": {"name": name}, "status": status})
    await update(plane, "Node", name, "spec", taints=[])
    if devices:
        await plane.create(new_slice(name, *devices))


def nodes(plane: ControlPlane) -> dict[str, str]:
    pods = (pod for pod in plane.all("Pod") if "nodeName" in pod["spec"])
    return {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in pods}


def allocated(plane: ControlPlane) -> list[str]:
    results = (item for claim in plane.all("ResourceClaim") for item in allocated_devices_of(claim))
    return sorted(f"{item['pool']}/{item['device']}" for item in results)


async def waits(plane: ControlPlane, text: str) -> None:
    await plane.until(
        lambda: any(text in message for message in plane.events("Pod", "FailedScheduling")), text
    )


async def remove(plane: ControlPlane, name: str) -> None:
    await plane.registry.delete(PODS, "default", name, DeleteOptions(grace_period_seconds=0))


def with_limit(pod: Object, count: int) -> Object:
    pod["spec"]["containers"][0]["resources"]["limits"] = {RESOURCE: str(count)}
    return pod


async def test_a_device_passes_from_an_ended_pod_to_a_waiting_one(plane: ControlPlane) -> None:
    await add_node(plane, "empty")
    await add_node(plane, "a", "one")
    await plane.create(new_pod("first", "template/one"))
    await plane.until(lambda: nodes(plane) == {"first": "a"}, "the first pod is bound")
    await plane.create(new_pod("second", "template/one"))
    await waits(plane, "2 cannot allocate all claims")
    await update(plane, "Pod", "first", "status", phase="Succeeded")
    await plane.until(lambda: nodes(plane).get("second") == "a", "the second pod is bound")
    await plane.until(lambda: len(plane.all("ResourceClaim")) == 1, "the first claim is deleted")
    await remove(plane, "second")
    await plane.until(lambda: not plane.all("ResourceClaim"), "the second claim is deleted")


async def test_a_shared_claim_stays_until_its_last_pod_is_gone(plane: ControlPlane) -> None:
    for node in "ab":
        await add_node(plane, node, "one")
    for name in "xyz":
        await plane.create(new_pod(name, "shared"))
    await waits(plane, '"shared" not found')
    await plane.create(new_claim("shared"))
    await plane.until(lambda: len(nodes(plane)) == 3, "all pods are bound")
    (node,) = set(nodes(plane).values())
    await plane.create(new_pod("direct", "shared", nodeName=node))
    await plane.until(lambda: len(consumers_of(plane.all("ResourceClaim")[0])) == 4, "reserved")
    await plane.delete("ResourceClaim", "shared")
    for name in "xyz":
        await remove(plane, name)
    await plane.until(lambda: len(consumers_of(plane.all("ResourceClaim")[0])) == 1, "one is left")
    assert allocated(plane) == [f"{node}/one"]
    await remove(plane, "direct")
    await plane.until(lambda: not plane.all("ResourceClaim"), "the claim is deleted")


async def test_a_claim_is_not_reserved_for_a_pod_on_another_node(plane: ControlPlane) -> None:
    """A driver that ignores the pool's name would prepare that node's device of the same name."""
    await add_node(plane, "a", "one")
    await add_node(plane, "b")
    await plane.create(new_claim("shared"))
    await plane.create(new_pod("first", "shared"))
    await plane.until(lambda: nodes(plane), "the pod is bound")
    await plane.create(new_pod("elsewhere", "shared", nodeName="b"))
    await plane.create(new_pod("here", "shared", nodeName="a"))

    def consumers() -> list[str]:
        return [item["name"] for item in consumers_of(plane.all("ResourceClaim")[0])]

    await plane.until(lambda: "here" in consumers(), "the claim is reserved")
    assert consumers() == ["first", "here"]


async def test_a_claim_is_reserved_once_the_node_has_its_labels(plane: ControlPlane) -> None:
    for node in "ab":
        await add_node(plane, node)
    await update(plane, "Node", "a", "metadata", labels={"rack": "1"})
    in_rack = {"matchExpressions": [{"key": "rack", "operator": "Exists"}]}
    devices = new_slice("rack", "one", nodeSelector={"nodeSelectorTerms": [in_rack]})
    del devices["spec"]["nodeName"]
    for item in (devices, new_claim("shared"), new_pod("first", "shared")):
        await plane.create(item)
    await plane.until(lambda: nodes(plane), "the pod is bound")
    await plane.create(new_pod("early", "shared", nodeName="b"))
    await plane.create(new_pod("later", "shared", nodeName="a"))
    await plane.until(lambda: len(consumers_of(plane.all("ResourceClaim")[0])) == 2, "two have it")
    await update(plane, "Node", "b", "metadata", labels={"rack": "1"})
    await plane.until(lambda: len(consumers_of(plane.all("ResourceClaim")[0])) == 3, "all have it")


async def test_a_pod_waits_for_its_template(plane: ControlPlane) -> None:
    await add_node(plane, "a", "one")
    await plane.create(new_pod("early", "template/late"))
    await plane.until(lambda: plane.events("Pod", "FailedResourceClaimCreation"), "an event")
    await plane.create(new_template("late"))
    await plane.until(lambda: nodes(plane), "the pod is bound")
    assert len(plane.all("ResourceClaim")) == 1


async def test_allocations_survive_restarts_in_the_middle_of_scheduling() -> None:
    async with embedded() as store:
        async with control_plane(store) as plane:
            await plane.create({"kind": "Namespace", "metadata": {"name": "default"}})
            await plane.until(lambda: plane.all("ServiceAccount"), "the default service account")
            await add_class_and_template(plane)
            for node in "abc":
                await add_node(plane, node, *"wxyz")
        for batch in range(5):
            async with control_plane(store) as plane:
                for index in range(4):
                    await plane.create(new_pod(f"pod-{batch}-{index}", "template/one"))
        async with control_plane(store) as plane:
            await plane.until(lambda: len(nodes(plane)) == 12, "all devices are in use")
            await plane.until(lambda: len(plane.all("ResourceClaim")) == 20, "one claim each")
            await waits(plane, "cannot allocate all claims")
            assert allocated(plane) == [f"{node}/{device}" for node in "abc" for device in "wxyz"]


async def test_a_pod_gives_up_devices_that_fail_to_attach(plane: ControlPlane) -> None:
    slow = {"name": "one", "bindingConditions": ["Attached"], "bindingFailureConditions": ["Lost"]}
    await add_node(plane, "a", slow)
    await plane.create(new_claim("claim"))
    await plane.create(new_pod("pod", "claim"))

    async def report(node: str, condition: str) -> None:
        await plane.until(lambda: allocated(plane) == [f"{node}/one"], "the device is allocated")
        assert not nodes(plane)
        fields = {"status": "True", "reason": "Test", "lastTransitionTime": "2020-01-01T00:00:00Z"}
        device = {"driver": DRIVER, "pool": node, "device": "one"}
        reports = [device | {"conditions": [{"type": condition, **fields}]}]
        if node == "a":
            await plane.delete("ResourceSlice", "a")
        await update(plane, "ResourceClaim", "claim", "status", devices=reports)

    await report("a", "Lost")
    await add_node(plane, "b", slow)
    await report("b", "Attached")
    await plane.until(lambda: nodes(plane) == {"pod": "b"}, "the pod is bound")


async def test_preemption_frees_cpus_but_no_devices(plane: ControlPlane) -> None:
    await add_node(plane, "a", "one", cpu="1")
    await add_node(plane, "b", cpu="1")
    await plane.create(new_pod("holder", "template/one"))
    await plane.until(lambda: nodes(plane), "the device is in use")
    await plane.create(new_pod("filler"))
    await plane.until(lambda: len(nodes(plane)) == 2, "both nodes are full")
    await plane.create({"kind": "PriorityClass", "metadata": {"name": "high"}, "value": 10})
    await plane.create(new_pod("urgent", "template/one", priorityClassName="high"))
    await waits(plane, "2 Preemption is not helpful")
    await plane.create(new_slice("b", "one"))
    await plane.until(lambda: plane.events("Pod", "Preempted"), "a pod is preempted")
    await remove(plane, "filler")
    await plane.until(lambda: nodes(plane) == {"holder": "a", "urgent": "b"}, "the pod is bound")


async def test_a_gang_takes_all_its_devices_or_none(plane: ControlPlane) -> None:
    await add_node(plane, "a", "one")
    for name in "xy":
        pod = new_pod(name, "template/one")
        pod["metadata"]["labels"] = {GROUP_LABEL: "gang", GROUP_SIZE_LABEL: "2"}
        await plane.create(pod)
    await waits(plane, "cannot allocate all claims")
    assert not allocated(plane)
    await add_node(plane, "b", "one")
    await plane.until(lambda: sorted(nodes(plane).values()) == ["a", "b"], "both pods are bound")


async def test_the_pods_of_a_gang_share_a_budget_of_work(
    plane: ControlPlane, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("decube.scheduler.algorithm._GANG_DEVICE_STEPS", 10)
    await add_node(plane, "a", "one", "two")
    for name in "xy":
        pod = new_pod(name, "template/one")
        pod["metadata"]["labels"] = {GROUP_LABEL: "gang", GROUP_SIZE_LABEL: "2"}
        await plane.create(pod)
    await waits(plane, "timed out trying to allocate devices")
    assert not allocated(plane)
    monkeypatch.setattr("decube.scheduler.algorithm._GANG_DEVICE_STEPS", 1_000)
    await plane.until(lambda: len(nodes(plane)) == 2, "both pods are bound")


async def test_an_extended_resource_comes_from_a_plugin_or_a_class(plane: ControlPlane) -> None:
    await add_node(plane, "plugin", **{RESOURCE: "2"})
    await add_node(plane, "driver", "one", "two")
    for name in "xyz":
        await plane.create(with_limit(new_pod(name), 2))
    await waits(plane, f"1 Insufficient {RESOURCE}, 1 cannot allocate all claims")
    await plane.until(
        lambda: sorted(nodes(plane).values()) == ["driver", "plugin"], "two are bound"
    )
    (claim,) = plane.all("ResourceClaim")
    (pod,) = plane.all("Pod", consumers_of(claim)[0]["name"])
    mapping = {
        "containerName": "main",
        "resourceName": RESOURCE,
        "requestName": "container-0-request-1",
    }
    assert pod["status"]["extendedResourceClaimStatus"] == {
        "requestMappings": [mapping],
        "resourceClaimName": claim["metadata"]["name"],
    }
    await remove(plane, pod["metadata"]["name"])
    await plane.until(lambda: len(nodes(plane)) == len(plane.all("Pod")) == 2, "the third is bound")


async def test_the_quota_of_a_class_limits_its_extended_resource(plane: ControlPlane) -> None:
    await add_node(plane, "a", "one", "two")
    hard = {"gpu.deviceclass.resource.k8s.io/devices": "1"}
    metadata = {"name": "devices", "namespace": "default"}
    await plane.create({"kind": "ResourceQuota", "metadata": metadata, "spec": {"hard": hard}})
    await plane.until(
        lambda: any(quota["status"] for quota in plane.all("ResourceQuota")), "the usage"
    )
    await plane.create(with_limit(new_pod("large"), 2))
    await waits(plane, "exceeded quota")
    await plane.create(with_limit(new_pod("small"), 1))
    await plane.until(lambda: nodes(plane) == {"small": "a"}, "the small pod is bound")


async def test_the_quota_of_an_extended_resource_counts_each_device_once(
    plane: ControlPlane,
) -> None:
    """Explicit claims were not counted, so a team could take more devices than its quota."""

    async def until_used(count: int) -> None:
        used = dict.fromkeys(hard, str(count))
        await plane.until(
            lambda: any(item["status"].get("used") == used for item in plane.all("ResourceQuota")),
            f"{count} devices are used",
        )

    await add_node(plane, "a", "one", "two", "three", "four")
    hard = {f"requests.{RESOURCE}": "3", f"requests.{IMPLICIT_RESOURCE_PREFIX}gpu": "9"}
    metadata = {"name": "devices", "namespace": "default"}
    await plane.create({"kind": "ResourceQuota", "metadata": metadata, "spec": {"hard": hard}})
    await until_used(0)
    await plane.create(with_limit(new_pod("extended"), 2))
    await plane.until(lambda: nodes(plane) == {"extended": "a"}, "the pod is bound")
    await plane.create(new_claim("fits"))
    with pytest.raises(StatusError, match=f"exceeded quota: devices, .*requests.{RESOURCE}=1"):
        await plane.create(new_claim("exceeds"))
    await until_used(3)
    await remove(plane, "extended")
    await until_used(1)


async def test_claims_do_not_use_the_quota_of_a_patched_resource_without_a_driver(
    plane: ControlPlane,
) -> None:
    """As in 039e062e, which stored classes and claims, but gave them no effect."""
    await add_node(plane, "patched", **{RESOURCE: "1"})
    await plane.create(new_claim("left-over"))
    metadata, hard = {"name": "devices", "namespace": "default"}, {f"requests.{RESOURCE}": "1"}
    await plane.create({"kind": "ResourceQuota", "metadata": metadata, "spec": {"hard": hard}})
    await plane.until(
        lambda: any(quota["status"] for quota in plane.all("ResourceQuota")), "the usage"
    )
    await plane.create(with_limit(new_pod("user"), 1))
    await plane.create(new_claim("another"))
    await plane.until(lambda: nodes(plane) == {"user": "patched"}, "the pod is bound")
    await remove(plane, "user")
    await plane.delete("Node", "patched")
    await plane.until(lambda: not plane.all("Node"), "the node is gone")
    with pytest.raises(StatusError, match="exceeded quota"):  # As while a driver restarts.
        await plane.create(new_claim("large", new_request(count=2)))


async def test_a_claim_is_charged_if_its_owner_has_the_devices_of_a_plugin(
    plane: ControlPlane,
) -> None:
    """With the name of the pod's generated claim, it passed as the devices that the pod has."""
    await add_node(plane, "plugin", **{RESOURCE: "1"})
    await add_node(plane, "driver", "one")
    metadata, hard = {"name": "devices", "namespace": "default"}, {f"requests.{RESOURCE}": "1"}
    await plane.create({"kind": "ResourceQuota", "metadata": metadata, "spec": {"hard": hard}})
    await plane.until(
        lambda: any(quota["status"] for quota in plane.all("ResourceQuota")), "the usage"
    )
    await plane.create(with_limit(new_pod("owner", nodeName="plugin"), 1))
    await plane.until(lambda: nodes(plane), "the pod is seen")
    (pod,) = plane.all("Pod")
    claim = new_claim(extended_claim_name("owner", pod["metadata"]["uid"]))
    claim["metadata"]["ownerReferences"] = [new_controller_reference(pod)]
    with pytest.raises(StatusError, match="exceeded quota"):
        await plane.create(claim)


async def test_a_no_execute_taint_evicts_the_pods_that_do_not_tolerate_it(
    plane: ControlPlane,
) -> None:
    await add_node(plane, "a", *"xyz")
    tolerant = {"key": "broken", "operator": "Exists"}
    tolerations = {"none": [], "brief": [tolerant | {"tolerationSeconds": 1}], "ever": [tolerant]}
    for name, items in tolerations.items():
        await plane.create(new_claim(name, new_request(tolerations=items)))
        await plane.create(new_pod(name, name))
    await plane.until(lambda: len(nodes(plane)) == 3, "all pods are bound")
    spec = {"deviceSelector": {"pool": "a"}, "taint": {"key": "broken", "effect": "NoExecute"}}
    await plane.create(new_object("DeviceTaintRule", "broken", spec))

    def remaining() -> list[str]:
        pods = (pod["metadata"] for pod in plane.all("Pod"))
        return [pod["name"] for pod in pods if "deletionTimestamp" not in pod]

    await plane.until(lambda: remaining() == ["ever"], "two pods are evicted")
    assert len(allocated(plane)) == 3, "their containers may still run"


async def test_only_the_slices_of_its_own_node_evict_a_pod(plane: ControlPlane) -> None:
    """A node could evict the pods of all others, by naming their pools."""
    for node in "ab":
        await add_node(plane, node, "one")
        await plane.create(new_pod(node, "template/one"))
    await plane.until(lambda: len(nodes(plane)) == 2, "both pods are bound")
    broken = [{"name": "one", "taints": [{"key": "broken", "effect": "NoExecute"}]}]
    for node, devices in (("a", broken), ("b", [])):
        pool = {"name": node, "generation": 2, "resourceSliceCount": 1}
        await plane.create(new_slice("other", *devices, name=f"like-{node}", pool=pool))
    await update(plane, "ResourceSlice", "b", "spec", devices=broken)

    def evicted() -> list[str]:
        pods = (pod for pod in plane.all("Pod") if "deletionTimestamp" in pod["metadata"])
        return [pod["spec"]["nodeName"] for pod in pods]

    await plane.until(evicted, "a pod is evicted")
    assert evicted() == ["b"]
