"""A pod that asks for devices which do not exist was told to wait, or to look at the CPU load."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.diagnosis import Json, Stored, condition, evaluator_of, stored

from decube.kube import kinds
from decube.kube.metadata import key_of

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind

GPU = "example.com/gpu"
NO_GPU = f"2 Insufficient {GPU}"
TAINT = {"key": "gpu", "effect": "NoSchedule"}


async def explain(objects: list[Stored], hidden: ResourceKind | None = None) -> str:
    """Return the root cause of the first object, and the next step."""
    kind, obj = objects[0]
    async with evaluator_of(objects) as evaluator:
        found = await evaluator.diagnose(kind, *key_of(obj), lambda read, *_: read is not hidden)
    return f"{found.causes[-1].message}; {found.next_step}"


def pending(reasons: str, count: int = 0, **spec: object) -> Stored:
    container = {"name": "main", "resources": {"requests": {GPU: str(count)} if count else {}}}
    status = condition("PodScheduled", "False", f"0/2 nodes are available: {reasons}.")
    return stored(kinds.PODS, "train", spec={"containers": [container], **spec}, status=status)


def node(capacity: int, healthy: int, *taints: Json) -> Stored:
    status = {"capacity": {GPU: str(capacity)}, "allocatable": {GPU: str(healthy)}}
    return stored(kinds.NODES, "one", spec={"taints": list(taints)}, status=status)


def selecting(expression: str) -> Json:
    return {"selectors": [{"cel": {"expression": expression}}]}


def published(name: str, driver: str = "gpu", count: int = 2, **nodes: object) -> Stored:
    attributes = {"model": {"string": "small"}} if driver == "gpu" else {}
    devices = [{"name": f"card-{index}", "attributes": attributes} for index in range(count)]
    spec = {"driver": driver, "devices": devices, **(nodes or {"nodeName": name})}
    return stored(kinds.RESOURCE_SLICES, name, spec=spec)


def claiming(*requests: Json) -> list[Stored]:
    """Return a pod with a claim for each request, and their class."""
    names = [f"claim-{index}" for index in range(len(requests))]
    sources = [{"name": name, "resourceClaimName": name} for name in names]
    claims = (
        stored(kinds.RESOURCE_CLAIMS, name, spec={"devices": {"requests": [{"name": "a", **item}]}})
        for name, item in zip(names, requests, strict=True)
    )
    return [
        pending("2 cannot allocate all claims", resourceClaims=sources),
        stored(kinds.DEVICE_CLASSES, "gpu", spec=selecting('device.driver == "gpu"')),
        *claims,
    ]


def exactly(count: int, model: str = "small") -> Json:
    selectors = selecting(f'device.attributes["gpu"].model == "{model}"')
    return {"exactly": {"deviceClassName": "gpu", "count": count, **selectors}}


@pytest.mark.parametrize(
    ("objects", "expected"),
    [
        (claiming(exactly(2)), "2 of the class gpu; wait for a pod"),
        (claiming(exactly(3)), "no node has more than 2 for the request a; ask for fewer"),
        (claiming(exactly(1), exactly(3)), "no node has more than 2"),
        ([*claiming(exactly(3)), published("shared", allNodes=True)], "wait for a pod"),
        (claiming(exactly(1, "large")), "no device of the class matches the selectors"),
        (
            claiming({"firstAvailable": [exactly(count)["exactly"] for count in (3, 1)]}),
            "3 of the class gpu or 1 of the class gpu; wait for a pod",
        ),
    ],
)
async def test_a_claim_is_compared_with_the_devices(objects: list[Stored], expected: str) -> None:
    slices = [published("one"), published("two"), published("other", "network", 8)]
    assert expected in await explain([*objects, *slices])


async def test_a_class_without_devices_is_named() -> None:
    objects = [*claiming(exactly(1)), published("other", "network")]
    assert "no published device belongs to the class gpu" in await explain(objects)


@pytest.mark.parametrize("hidden", [kinds.RESOURCE_SLICES, kinds.DEVICE_CLASSES])
async def test_devices_are_counted_only_for_those_who_may_read_them(hidden: ResourceKind) -> None:
    assert "wait for a pod" in await explain([*claiming(exactly(3)), published("one")], hidden)


async def test_selectors_are_not_evaluated_on_thousands_of_devices() -> None:
    slices = [published(f"node-{index}", count=128) for index in range(32)]
    assert "wait for a pod" in await explain([*claiming(exactly(1, "large")), *slices])


@pytest.mark.parametrize(
    ("objects", "expected"),
    [
        ([pending(NO_GPU, 1)], f"no node has {GPU}: correct the name, or install"),
        ([pending(NO_GPU, 3), node(2, 2)], f"no node has more than 2 of {GPU}: ask for fewer"),
        ([pending(NO_GPU, 2), node(2, 1)], "are healthy: run `decube why node/one`"),
        ([pending(NO_GPU, 2), node(2, 2)], f"wait for a pod with {GPU} to end"),
        ([pending(f"1 Insufficient cpu, {NO_GPU}", 1), node(2, 2)], "lower its requests"),
        (
            [pending(f"{NO_GPU}, 1 node(s) had untolerated taint(s)", 1), node(2, 2, TAINT)],
            "add a toleration for gpu",
        ),
        ([pending(NO_GPU, 1, tolerations=[TAINT]), node(2, 2, TAINT)], "wait for a pod"),
    ],
)
async def test_a_plugins_resource_is_compared_with_the_nodes(
    objects: list[Stored], expected: str
) -> None:
    assert expected in await explain(objects)


async def test_nodes_are_compared_only_for_those_who_may_read_them() -> None:
    assert "wait for a pod" in await explain([pending(NO_GPU, 3), node(2, 2)], kinds.NODES)


async def test_a_node_with_failing_devices_leads_to_their_plugin() -> None:
    conditions = (condition("Ready", "True"), condition("DevicesDegraded", "True"))
    status = {"conditions": [each["conditions"][0] for each in conditions]}
    assert "plugin or driver" in await explain([stored(kinds.NODES, "one", status=status)])
