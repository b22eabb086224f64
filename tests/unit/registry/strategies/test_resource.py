"""The API protects allocations of devices. Specs are compared with a real kube-apiserver."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.devices import DRIVER, new_claim, new_request, new_slice
from tests.support.orchestrator.registries import registry_with_admission

from decube.access.guard import OpenGuard
from decube.access.users import User
from decube.kit.errors import Denied
from decube.kube.devices.claims import ADMIN_ACCESS_LABEL
from decube.kube.errors import StatusError
from decube.kube.kinds import NAMESPACES, RESOURCE_CLAIMS, RESOURCE_SLICES
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from decube.access.permissions import Attributes
    from decube.kube.metadata import Object
    from decube.registry.service import Registry

DEVICE = {"driver": DRIVER, "pool": "a", "device": "one"}
ON_NODE = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]}
ALLOCATION = {
    "devices": {"results": [{"request": "gpu", **DEVICE}]},
    "nodeSelector": {"nodeSelectorTerms": [ON_NODE]},
}


async def set_status(registry: Registry, user: User | None = None, **status: object) -> Object:
    options = WriteOptions(subresource="status", user=user)
    return await registry.update(
        RESOURCE_CLAIMS, ("default", "a"), lambda claim: claim | {"status": status}, options
    )


async def test_an_allocation_can_be_removed_but_not_changed() -> None:
    async with registry_with_admission() as registry:
        await registry.create(RESOURCE_CLAIMS, new_claim("a"), WriteOptions())
        with pytest.raises(StatusError, match="may not be specified when `allocated` is not set"):
            await set_status(registry, reservedFor=[{"resource": "pods", "name": "a", "uid": "1"}])
        with pytest.raises(StatusError, match="must be an allocated device"):
            await set_status(registry, devices=[DEVICE])
        await set_status(registry, allocation=ALLOCATION, devices=[DEVICE])
        with pytest.raises(StatusError, match="field is immutable"):
            await set_status(registry, allocation={"devices": {}})
        assert (await set_status(registry, devices=[DEVICE]))["status"] == {}


async def test_admin_access_needs_the_label_of_the_namespace() -> None:
    async with registry_with_admission() as registry:
        claim = new_claim("a", new_request(adminAccess=True))
        with pytest.raises(StatusError, match="admin access to devices requires"):
            await registry.create(RESOURCE_CLAIMS, claim, WriteOptions())
        metadata = {"name": "monitoring", "labels": {ADMIN_ACCESS_LABEL: "true"}}
        await registry.create(NAMESPACES, {"metadata": metadata}, WriteOptions())
        claim["metadata"]["namespace"] = "monitoring"
        await registry.create(RESOURCE_CLAIMS, claim, WriteOptions())


async def test_a_driver_reports_only_on_the_devices_of_its_node() -> None:
    class DriverRole(OpenGuard):
        def check(self, _user: User, action: Attributes) -> None:
            if (str(action.permission.verb), action.name) != ("associated-node:update", DRIVER):
                raise Denied("not in the role")

    async with registry_with_admission(DriverRole()) as registry:
        drivers = {}
        for node in "ab":
            extra = (("authentication.kubernetes.io/node-name", (node,)),)
            name = "system:serviceaccount:default:default"
            drivers[node] = User(name=name, method="certificate", extra=extra)
        await registry.create(RESOURCE_CLAIMS, new_claim("a"), WriteOptions())
        with pytest.raises(StatusError, match="resourceclaims/binding"):
            await set_status(registry, drivers["a"], allocation=ALLOCATION)
        await set_status(registry, allocation=ALLOCATION)
        with pytest.raises(StatusError, match=r"is forbidden: .* cannot arbitrary-node:update"):
            await set_status(registry, drivers["b"], allocation=ALLOCATION, devices=[DEVICE])
        await set_status(registry, drivers["a"], allocation=ALLOCATION, devices=[DEVICE])


async def test_writing_a_taint_again_keeps_its_time() -> None:
    def tainted(**fields: str) -> Object:
        return new_slice("a", {"name": "a", "taints": [{"key": "a", "effect": "None", **fields}]})

    async with registry_with_admission() as registry:
        stored = await registry.create(RESOURCE_SLICES, tainted(), WriteOptions())
        assert stored["spec"]["devices"][0]["taints"][0]["timeAdded"]
        dated = tainted(timeAdded="2020-01-01T00:00:00Z")
        await registry.update(RESOURCE_SLICES, ("", "a"), lambda _: dated, WriteOptions())
        stored = await registry.update(
            RESOURCE_SLICES, ("", "a"), lambda _: tainted(), WriteOptions()
        )
        assert stored["spec"]["devices"][0]["taints"][0]["timeAdded"] == "2020-01-01T00:00:00Z"
