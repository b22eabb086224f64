"""Which existing volumes a restore may write to."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast, override

import pytest
from tests.unit.replicas.test_plan import Shop

from decube.backups.server.restore_volumes import VolumeRestorer
from decube.backups.types import RestoreRequest, Volume
from decube.client.kubernetes.client import KubernetesClient
from decube.kit.errors import Conflict
from decube.kube.local_volumes import STATE
from decube.kube.volume_kinds import ENFORCED_LIMIT


class Api(KubernetesClient):
    """Reads the objects of a `Shop`."""

    def __init__(self, shop: Shop) -> None:
        self._objects = {
            "namespaces": {"shop": {"metadata": {"uid": "1"}}},
            "nodes": shop.nodes,
            "persistentvolumeclaims": shop.claims,
            "persistentvolumes": shop.volumes,
        }

    @override
    async def get(self, resource: Any, namespace: str, name: str) -> Any:
        return self._objects[resource.resource][name]

    @override
    async def list(self, resource: Any, query: Any, namespace: str = "") -> Any:
        return [*self._objects.get(resource.resource, {}).values()], ""


async def plan_restore(shop: Shop, request: RestoreRequest) -> None:
    restore: Any = SimpleNamespace(id="1", request=request, target="shop", volumes=())
    restorer = VolumeRestorer(cast("Any", None), restore, Api(shop), Api(shop))
    await restorer.plan([Volume(name="data", state="Saved")], shop.claims)


async def test_a_backup_replaces_the_missing_files_of_a_replicated_volume_only_on_request() -> None:
    """The next round gave the backup's files to the copy, which alone had the newer ones."""
    shop = Shop()
    shop.volumes["data"]["metadata"]["annotations"][STATE] = "Missing"
    with pytest.raises(Conflict, match="its copy on b may be newer than this backup"):
        await plan_restore(shop, RestoreRequest())
    await plan_restore(shop, RestoreRequest(overwrite=True))


async def test_a_downgraded_agent_does_not_restore_a_disk_image() -> None:
    """It took the unmounted image for missing, and deleted the only link to it."""
    shop = Shop()
    shop.volumes["data"]["metadata"]["annotations"] |= {STATE: "Missing", ENFORCED_LIMIT: "1Gi"}
    await plan_restore(shop, RestoreRequest(overwrite=True))
    shop.nodes["a"]["status"]["nodeInfo"] = {"kubeletVersion": "older"}
    with pytest.raises(Conflict, match="upgrade the agent of a again"):
        await plan_restore(shop, RestoreRequest(overwrite=True))
