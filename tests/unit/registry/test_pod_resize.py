"""`pods/resize` changes only CPU and memory, within the limits of the node and the namespace."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.registries import registry_with_admission

from decube.kube.errors import StatusError
from decube.kube.kinds import LIMIT_RANGES, NODES, PODS, RESOURCE_QUOTAS, SERVICE_ACCOUNTS
from decube.kube.resize import resize_aware_requests_and_limits
from decube.kube.resource_lists import format_resources
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.registry.service import Registry

Object = dict[str, Any]
SMALL = {"requests": {"cpu": "100m"}, "limits": {"cpu": "1"}}


def container(resources: Object, name: str = "main", **more: object) -> Object:
    return {"name": name, "image": "a", "resources": resources, **more}


async def create(
    registry: Registry, kind: ResourceKind, name: str = "a", **fields: object
) -> Object:
    metadata = {"name": name, **({"namespace": "default"} if kind.is_namespaced else {})}
    return await registry.create(kind, {"metadata": metadata, **fields}, WriteOptions())


async def create_pod(registry: Registry, **spec: object) -> Object:
    await create(registry, SERVICE_ACCOUNTS, "default")
    await create(registry, NODES, status={"allocatable": {"cpu": "4", "memory": "1Gi"}})
    return await create(
        registry, PODS, spec={"nodeName": "a", "containers": [container(SMALL)], **spec}
    )


async def write(
    registry: Registry, kind: ResourceKind, subresource: str, field: str, **changes: object
) -> Object:
    def change(item: Object) -> Object:
        return {**item, field: item[field] | changes}

    return await registry.update(
        kind, ("default", "a"), change, WriteOptions(subresource=subresource)
    )


async def resize(registry: Registry, **spec: object) -> Object:
    return await write(registry, PODS, "resize", "spec", **spec)


async def test_a_resize_changes_nothing_but_resources() -> None:
    async with registry_with_admission() as registry:
        spec = (await create_pod(registry))["spec"]
        larger = {"requests": {"cpu": "2", "memory": "1Mi"}, "limits": {"cpu": "3"}}
        pod = await resize(registry, containers=[container(larger, image="b")], hostPID=True)
        assert pod["spec"] == spec | {"containers": [spec["containers"][0] | {"resources": larger}]}
        assert pod["metadata"]["generation"] == 2


async def test_managed_fields_are_sorted() -> None:
    """A typed Go client and a dynamic one read different bytes for the same pod."""
    async with registry_with_admission() as registry:
        created = await create_pod(registry)
        resized = await resize(registry, containers=[container({"limits": {"cpu": "2"}})])
        for entry in (*created["metadata"]["managedFields"], *resized["metadata"]["managedFields"]):
            assert json.dumps(entry["fieldsV1"]) == json.dumps(entry["fieldsV1"], sort_keys=True)


async def test_invalid_resizes_are_rejected() -> None:
    policy = [{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]
    guaranteed = {"limits": {"cpu": "1", "memory": "1Mi"}}
    async with registry_with_admission() as registry:
        await create_pod(registry)
        for containers, expected in (
            ([container(guaranteed)], "QOS Class may not change"),
            ([container({"requests": {"cpu": "1"}})], "resource limits cannot be removed"),
            (
                [container({"limits": {"cpu": "2", "ephemeral-storage": "1"}})],
                "only cpu and memory",
            ),
            ([container(SMALL, resizePolicy=policy)], "only cpu and memory"),
            ([container(SMALL, "other")], "may not be renamed"),
            ([container(SMALL), container(SMALL, "other")], "may not be added"),
            ([container({"limits": {"cpu": "5"}})], "cpu, requested: 5000, allocatable: 4000"),
        ):
            with pytest.raises(StatusError, match=expected):
                await resize(registry, containers=containers)
        with pytest.raises(StatusError, match="aggregate container requests of 100m"):
            await resize(registry, resources={"requests": {"cpu": "50m"}})
        running = {"name": "main", "state": {"running": {}}}
        await write(registry, PODS, "status", "status", containerStatuses=[running])
        with pytest.raises(StatusError, match="node without support for resize"):
            await resize(registry, containers=[container({"limits": {"cpu": "2"}})])


async def test_a_resize_obeys_limit_ranges_and_quotas() -> None:
    async with registry_with_admission() as registry:
        await create_pod(registry)
        await create(
            registry, LIMIT_RANGES, spec={"limits": [{"type": "Container", "max": {"cpu": "3"}}]}
        )
        await create(registry, RESOURCE_QUOTAS, spec={"hard": {"cpu": "1"}})
        await write(
            registry, RESOURCE_QUOTAS, "status", "status", hard={"cpu": "1"}, used={"cpu": "100m"}
        )
        for cpu, expected in (("4", "maximum cpu usage"), ("2", "requested: cpu=1900m")):
            with pytest.raises(StatusError, match=expected):
                await resize(registry, containers=[container({"limits": {"cpu": cpu}})])


async def test_a_pod_that_shrinks_reserves_what_it_still_has() -> None:
    async with registry_with_admission() as registry:
        await create_pod(registry)
        await write(registry, PODS, "status", "status", resources=SMALL)
        pod = await resize(registry, containers=[container({"limits": {"cpu": "50m"}})])
        assert list(map(format_resources, resize_aware_requests_and_limits(pod))) == [
            *SMALL.values()
        ]


async def test_pod_level_limits_default_to_those_of_the_containers() -> None:
    async with registry_with_admission() as registry:
        pod = await create_pod(registry, resources={"requests": {"memory": "1Mi"}})
        expected = {"requests": {"cpu": "100m", "memory": "1Mi"}, "limits": {"cpu": "1"}}
        assert pod["spec"]["resources"] == expected


async def test_another_notation_is_no_resize() -> None:
    """It raised the generation, and quotas and limit ranges could reject it."""
    async with registry_with_admission() as registry:
        await create_pod(registry, containers=[container({"requests": {"memory": "1Gi"}})])
        await create(
            registry, LIMIT_RANGES, spec={"limits": [{"type": "Pod", "max": {"memory": "1Mi"}}]}
        )
        hard = {"limits.cpu": "1"}
        await create(registry, RESOURCE_QUOTAS, spec={"hard": hard})
        await write(registry, RESOURCE_QUOTAS, "status", "status", hard=hard, used=hard)
        containers = [container({"requests": {"memory": "1073741824"}})]
        pod = await write(registry, PODS, "resize", "spec", containers=containers)
    assert pod["metadata"]["generation"] == 1
    assert pod["spec"]["containers"][0]["resources"] == containers[0]["resources"]
