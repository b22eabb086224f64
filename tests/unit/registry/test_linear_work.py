"""The work for an object with two long lists grows with their sum, not with their product."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.cost import calls_on_loop
from tests.support.orchestrator.registries import registry_with_admission

from decube.apiserver.tables.network import NETWORK_AND_STORAGE_COLUMNS
from decube.apiserver.tables.pods import POD_COLUMNS
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import PODS, RESOURCE_CLAIMS, RESOURCE_QUOTAS, RUNTIME_CLASSES
from decube.registry.admission.plugins.runtime_class import admit_runtime_class
from decube.registry.options import WriteOptions
from decube.registry.patches.managed.entries import revoke_ownership_of_changed_fields
from decube.registry.quotas.evaluator import quota_usage_of_object
from decube.registry.strategies.lookup import strategy_for_kind

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kube.kinds import ResourceKind

NOW = datetime(2026, 1, 1, tzinfo=UTC)
SMALL, LARGE = 100, 400
RATIO_MAX = 4.5
"""Linear work grows by 4 from `SMALL` to `LARGE`, quadratic work by 16."""


class Name(str):
    """A string whose lookups and comparisons are calls, so that `calls_on_loop` counts them."""

    __slots__ = ()

    def __eq__(self, other: object) -> bool:
        return str.__eq__(self, other)

    def __hash__(self) -> int:
        return str.__hash__(self)


class Count(int):
    """The same for a number, and for the sums that it is added to."""

    def __gt__(self, other: int) -> bool:
        return int(self) > other

    def __radd__(self, other: int) -> Count:
        return Count(int(self) + other)


def names(prefix: str, size: int) -> list[Name]:
    return [Name(f"{prefix}{number}") for number in range(1, size + 1)]


def container(name: str = "c", **fields: object) -> dict[str, Any]:
    return {"name": name, "image": "i", **fields}


def validate(kind: ResourceKind, **spec: object) -> None:
    type_meta = {"apiVersion": kind.api_version, "kind": kind.kind}
    item = {**type_meta, "metadata": {"name": "a"}, "spec": spec, "status": {}}
    strategy, errors = strategy_for_kind(kind), FieldErrorList()
    strategy.set_defaults(item)
    strategy.prepare_for_create(item)
    strategy.validate_create(item, errors)
    assert not errors


async def env_files(size: int) -> None:
    volumes = names("v", size)
    sources = ({"fileKeyRef": {"volumeName": name, "path": "p", "key": "k"}} for name in volumes)
    env = [{"name": "e", "valueFrom": source} for source in sources]
    validate(PODS, containers=[container(env=env)], volumes=[{"name": name} for name in volumes])


async def ephemeral_volumes(size: int) -> None:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}}
    source = {"volumeClaimTemplate": {"spec": claim}}
    volumes = [{"name": name, "ephemeral": source} for name in names("v", size)]
    validate(PODS, containers=[container()], volumes=volumes)


async def resources_of_sidecars(size: int) -> None:
    sidecars = [
        container(name, restartPolicy="Always", resources={"limits": {Name(f"a.b/{name}"): "1"}})
        for name in names("s", size)
    ]
    resources = {"limits": {"cpu": "1"}}
    validate(PODS, containers=[container()], initContainers=sidecars, resources=resources)


async def pod_level_huge_pages(size: int) -> None:
    amounts = {"cpu": "1", **{name: name.partition("-")[2] for name in names("hugepages-", size)}}
    containers = [container(resources={"limits": amounts})]
    validate(PODS, containers=containers, resources={"requests": amounts})


async def quota_scopes(size: int) -> None:
    hard = dict.fromkeys(names("a.b/r", size), "1")
    validate(RESOURCE_QUOTAS, hard=hard, scopes=["Terminating"] * size)


async def quota_of_devices(size: int) -> None:
    devices = [{"deviceClassName": name, "count": Count(1)} for name in names("d", size)]
    requests = [{"firstAvailable": devices}, *({"exactly": device} for device in devices)]
    claim = {"spec": {"devices": {"requests": requests}}}
    usage = quota_usage_of_object(RESOURCE_CLAIMS, claim, NOW)
    assert usage["d1.deviceclass.resource.k8s.io/devices"].value == 2


async def field_managers(size: int) -> None:
    managers = {
        (name, "Apply", "", ""): {"fieldsV1": {"f:data": {name: {}}}} for name in names("f:", size)
    }
    written = {"f:data": {name: {} for name in names("f:new", size)}}
    revoke_ownership_of_changed_fields(managers, written, {}, {})
    assert len(managers) == size


async def runtime_class_tolerations(size: int) -> None:
    own = [{"key": key} for key in names("a", size)]
    of_class = [{"key": f"b{number}"} for number in range(size)]
    scheduling = {"tolerations": [{"key": "a1"}, *of_class]}
    runtime_class = {"metadata": {"name": "r"}, "handler": "r", "scheduling": scheduling}
    pod: Any = {"metadata": {}, "spec": {"runtimeClassName": "r", "tolerations": own}}
    async with registry_with_admission() as registry:
        await registry.create(RUNTIME_CLASSES, runtime_class, WriteOptions())
        await admit_runtime_class(pod, registry._listers)
    assert pod["spec"]["tolerations"] == own + of_class


async def table_of_endpoints(size: int) -> None:
    subset = {"addresses": [{"ip": "10.0.0.1"}] * size, "ports": [{"port": 1}] * size}
    cell = NETWORK_AND_STORAGE_COLUMNS["endpoints"][1].cell({"subsets": [subset]}, NOW)
    assert size == 1 or cell == f"10.0.0.1:1,10.0.0.1:1,10.0.0.1:1 + {size * size - 3} more..."


async def table_of_readiness_gates(size: int) -> None:
    gates = [{"conditionType": name} for name in names("g", size)]
    conditions = [{"type": name, "status": "True"} for name in names("g", size)]
    pod = {"spec": {"readinessGates": gates}, "status": {"conditions": conditions}}
    assert POD_COLUMNS[-1].cell(pod, NOW) == f"{size}/{size}"


@pytest.mark.parametrize(
    "work",
    [
        env_files,
        ephemeral_volumes,
        resources_of_sidecars,
        pod_level_huge_pages,
        quota_scopes,
        quota_of_devices,
        field_managers,
        runtime_class_tolerations,
        table_of_endpoints,
        table_of_readiness_gates,
    ],
)
async def test_work_is_linear(work: Callable[[int], Awaitable[None]]) -> None:
    """With lists of 6,000 items, a request took up to 10 s."""
    await work(1)  # imports and caches
    small, large = [await calls_on_loop(partial(work, size)) for size in (SMALL, LARGE)]
    assert large < RATIO_MAX * small
