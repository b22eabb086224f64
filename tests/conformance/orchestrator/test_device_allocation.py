"""Random claims get the same devices as from a real kube-scheduler, and are released alike.

Each pod is pinned to a node, because schedulers break ties at random. A node has one slice, because
1.34 tries slices in any order. Its format of partitionable devices is not today's.
"""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from random import Random  # noqa: TID251 - seeded
from typing import TYPE_CHECKING, Protocol

import httpx2
import pytest
from tests.support.effort import tries
from tests.support.orchestrator.api_servers import Request
from tests.support.orchestrator.control_plane import new_control_plane
from tests.support.orchestrator.devices import DRIVER, new_claim, new_object, new_pod, new_slice
from tests.support.orchestrator.sample_objects import kind_named
from tests.support.tools import require
from tests.support.waiting import WAIT_S_MAX
from tools.kubernetes_cluster import ControlPlane

from decube.kube.conditions import find_condition
from decube.kube.devices.claims import ADMIN_ACCESS_LABEL, allocated_devices_of, consumers_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.kube.metadata import Object

NODES = [f"node-{index}" for index in range(12)]
SHARED_NODES = NODES[::4]
"""They are emptied after each round: 1.34 has refused shares that fit beside an earlier pod's."""
FEATURES = ("DRADeviceTaints", "DRAConsumableCapacity")
UNCOMPARED_FIELDS = ("shareID", "tolerations")
"""One is random. 1.37 copies the other into the allocation, and 1.34 does not."""
ATTRIBUTES = f'device.attributes["{DRIVER}"]'
SELECTORS = (
    f'{ATTRIBUTES}.model == "a"',
    f"{ATTRIBUTES}.numa > 0",
    f'{ATTRIBUTES}.firmware.isGreaterThan(semver("1.9.0"))',
    f"has({ATTRIBUTES}.link) && {ATTRIBUTES}.link",
    f'device.capacity["{DRIVER}"].memory.compareTo(quantity("16Gi")) >= 0',
    '!has(device.attributes["other.example.com"].a)',
)


class Send(Protocol):
    async def __call__(self, method: str, path: str, body: Object | None = None, /) -> Object: ...


def random_device(random: Random, index: int) -> Object:
    attributes: Object = {
        "model": {"string": random.choice("ab")},
        f"{DRIVER}/numa": {"int": random.randrange(3)},
        "firmware": {"version": random.choice(("1.2.0", "1.10.0"))},
    }
    if random.random() < 0.7:
        attributes["link"] = {"bool": random.random() < 0.7}
    memory: Object = {"value": random.choice(("8Gi", "16Gi"))}
    device = {"name": f"gpu-{index}", "attributes": attributes, "capacity": {"memory": memory}}
    if random.random() < 0.15:
        device["taints"] = [{"key": "worn", "value": "a", "effect": "NoSchedule"}]
    return device


def random_shared_device(random: Random, index: int) -> Object:
    device = random_device(random, index) | {"allowMultipleAllocations": True}
    device["capacity"]["memory"]["requestPolicy"] = {"default": "2Gi"} | random.choice(
        ({"validValues": ["2Gi", "4Gi"]}, {"validRange": {"min": "2Gi", "step": "2Gi"}})
    )
    return device


def random_request(random: Random, *, is_shared: bool) -> Object:
    expressions = random.sample(SELECTORS, random.choice((0, 0, 1, 1, 2)))
    request: Object = {
        "deviceClassName": random.choice(("gpu", "gpu", "configured")),
        "selectors": [{"cel": {"expression": expression}} for expression in expressions],
    }
    if is_shared:
        return request | {
            "capacity": {"requests": {"memory": random.choice(("1Gi", "3Gi", "7Gi"))}}
        }
    if random.random() < 0.3:
        request["tolerations"] = [{"key": "worn", "operator": "Exists"}]
    return request | {"count": random.choice((1, 1, 2, 3))}


def random_claim(random: Random, name: str, *, is_shared: bool) -> Object:
    requests: list[Object] = []
    fields = {}
    for request in "abc"[: random.choice((1, 1, 2, 3))]:
        exactly = random_request(random, is_shared=is_shared)
        if random.random() < 0.3:
            items = [random_request(random, is_shared=is_shared) | {"name": item} for item in "xyz"]
            requests.append({"name": request, "firstAvailable": items})
            continue
        if not is_shared and random.random() < 0.1:
            exactly["adminAccess"] = True
        requests.append({"name": request, "exactly": exactly})
    if "exactly" in requests[0] and not is_shared and random.random() < 0.15:
        requests[0]["exactly"] |= {"allocationMode": "All", "count": 0}
    elif random.random() < 0.4:
        attribute = f"{DRIVER}/{random.choice(('numa', 'model', 'link'))}"
        names = [request["name"] for request in requests[: random.randrange(3)]]
        fields["constraints"] = [{"matchAttribute": attribute, "requests": names}]
    if random.random() < 0.3:
        opaque = {"driver": DRIVER, "parameters": {"from": "claim"}}
        fields["config"] = [{"requests": random.choice(([], ["a"])), "opaque": opaque}]
    return new_claim(name, *requests, **fields)


def path_of(kind: str, name: str = "") -> str:
    found = kind_named(kind)
    prefix = f"/apis/{found.api_version}" if found.group else "/api/v1"
    namespace = "/namespaces/default" * found.is_namespaced
    return f"{prefix}{namespace}/{found.resource}/{name}".rstrip("/")


def summary_of(claim: Object) -> Object:
    """Return an allocation with each device's configurations, which 1.37 lists more briefly."""
    allocation = claim["status"].get("allocation", {})
    results = [
        {name: value for name, value in result.items() if name not in UNCOMPARED_FIELDS}
        | {
            "config": [
                config["opaque"]
                for config in allocation["devices"].get("config", ())
                if not config.get("requests")
                or {result["request"], result["request"][0]} & set(config["requests"])
            ]
        }
        for result in allocated_devices_of(claim)
    ]
    return {
        "results": results,
        "nodeSelector": allocation.get("nodeSelector"),
        "reservedFor": sorted(consumer["name"] for consumer in consumers_of(claim)),
        "finalizers": claim["metadata"].get("finalizers"),
    }


class Scenario:
    def __init__(self, send: Send, seed: int) -> None:
        self._send, self._random = send, Random(seed)  # noqa: S311 - test data

    async def create(self, item: Object) -> None:
        await self._send("POST", path_of(item["kind"]), item)

    async def until_all(self, kind: str, holds: Callable[[Object], object]) -> list[Object]:
        async with asyncio.timeout(WAIT_S_MAX):
            while True:
                items: list[Object] = (await self._send("GET", path_of(kind)))["items"]
                if items and all(map(holds, items)):
                    return items
                await asyncio.sleep(0.1)

    async def set_up(self) -> None:
        namespace = await self._send("GET", path_of("Namespace", "default"))
        namespace["metadata"]["labels"][ADMIN_ACCESS_LABEL] = "true"
        await self._send("PUT", path_of("Namespace", "default"), namespace)
        config = [{"opaque": {"driver": DRIVER, "parameters": {"from": "class"}}}]
        await self.create(new_object("DeviceClass", "gpu", {}))
        await self.create(new_object("DeviceClass", "configured", {"config": config}))
        for node in NODES:
            new_device = random_shared_device if node in SHARED_NODES else random_device
            devices = [new_device(self._random, i) for i in range(3 if node in SHARED_NODES else 8)]
            await self.create(new_slice(node, *devices))
            status = {"allocatable": {"cpu": "100", "pods": "100"}}
            metadata = {"name": node, "labels": {"name": node}}
            await self.create(
                {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status}
            )
        await self.until_all("ServiceAccount", bool)

    async def run_round(self, number: int) -> dict[str, Object]:
        """Start a pod on each node, and then delete the pending pods and some others."""
        random, pods = self._random, []
        for node in NODES:
            names = [f"{node}-{number}-{item}" for item in range(random.choice((1, 1, 1, 2)))]
            for name in names:
                await self.create(random_claim(random, name, is_shared=node in SHARED_NODES))
            spec = {"nodeSelector": {"name": node}, "tolerations": [{"operator": "Exists"}]}
            pods.append(new_pod(f"{node}-{number}", *names, **spec))
        for pod in pods:
            await self.create(pod)
        pods = await self.until_all("Pod", is_decided)
        claims = await self.until_all("ResourceClaim", bool)
        # Pending pods first, or they would get the devices of the others.
        leaving = [
            pod
            for pod in pods
            if random.random() < 0.5 or pod["spec"].get("nodeName") in (None, *SHARED_NODES)
        ]
        names = [
            pod["metadata"]["name"]
            for pod in sorted(leaving, key=lambda pod: "nodeName" in pod["spec"])
        ]
        for name in names:
            await self._send("DELETE", f"{path_of('Pod', name)}?gracePeriodSeconds=0")
        await self.until_all(
            "ResourceClaim",
            lambda claim: (
                claim["metadata"]["name"][:-2] not in names
                or not (claim["status"] or claim["metadata"].get("finalizers"))
            ),
        )
        return {claim["metadata"]["name"]: summary_of(claim) for claim in claims}


def is_decided(pod: Object) -> bool:
    message = find_condition(pod["status"].get("conditions"), "PodScheduled").get("message", "")
    return "nodeName" in pod["spec"] or "cannot allocate all claims" in message


@pytest.mark.effort
@pytest.mark.timeout(900)
async def test_random_claims_get_the_devices_that_kubernetes_gives_them(tmp_path: Path) -> None:
    for program in ("kube-apiserver", "kube-controller-manager", "kube-scheduler"):
        require(program)
    with ControlPlane(tmp_path, node_timeout="1h", features=FEATURES) as cluster:
        kubeconfig = json.loads(cluster.kubeconfig.read_text())
        client = httpx2.AsyncClient(
            base_url=kubeconfig["clusters"][0]["cluster"]["server"],
            headers={"Authorization": f"Bearer {kubeconfig['users'][0]['user']['token']}"},
            verify=False,
            timeout=WAIT_S_MAX,
        )
        async with client, new_control_plane() as plane:

            async def to_real(method: str, path: str, body: Object | None = None) -> Object:
                response = await client.request(method, path, json=body)
                assert response.is_success, response.text
                return dict(response.json())

            async def to_ours(method: str, path: str, body: Object | None = None) -> Object:
                response = await plane.api.send(Request(method, path, body))
                assert response.status < 300, response.item
                return response.item

            real, ours = Scenario(to_real, seed=84), Scenario(to_ours, seed=84)
            await asyncio.gather(real.set_up(), ours.set_up())
            outcomes: Counter[bool] = Counter()
            for number in range(tries(quick=4, slow=60)):
                expected, actual = await asyncio.gather(
                    real.run_round(number), ours.run_round(number)
                )
                for name, summary in expected.items():
                    assert actual[name] == summary, json.dumps([name, actual[name], summary])
                outcomes.update(
                    bool(item["results"])
                    for name, item in expected.items()
                    if f"-{number}-" in name[5:]
                )
            assert min(outcomes[True], outcomes[False]) > outcomes.total() // 10, outcomes
