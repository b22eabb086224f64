"""Makes the volumes that claims ask for, like the storage of a real cluster.

A cluster without any StorageClass gets a default one. Its volumes have no content, and pods on all
nodes can use them. They go with their claims.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

import structlog

from decube.client.kubernetes.informer import Informer
from decube.kit.errors import AlreadyExists, DecubeError, NotFound, Unauthenticated
from decube.parts.orchestrator.model.kinds import (
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    STORAGE_CLASSES,
)
from decube.parts.orchestrator.model.volumes import (
    awaits_provisioner,
    provisioned_volume,
    provisioned_volume_name,
    should_delete_volume,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import TypedResource
    from decube.parts.orchestrator.model.metadata import Object

PROVISIONER: Final = "simulation.decube.io/volumes"
_CLASS: Final = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {
        "name": "simulated",
        "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
    },
    "provisioner": PROVISIONER,
    "volumeBindingMode": "WaitForFirstConsumer",
    "allowVolumeExpansion": False,
}
_log = structlog.get_logger("decube.simulation")


async def provide_volumes(api: KubernetesClient) -> None:
    """Make and delete volumes until cancelled. Raises `Unauthenticated`."""
    await _try(_ensure_class(api))
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(_follow(api, PERSISTENT_VOLUME_CLAIMS, _make), name="simulated-claims")
        tasks.create_task(_follow(api, PERSISTENT_VOLUMES, _delete), name="simulated-volumes")


async def _ensure_class(api: KubernetesClient) -> None:
    classes, _ = await api.list(STORAGE_CLASSES, {})
    if not classes:
        await api.call("POST", STORAGE_CLASSES.path(), _CLASS)


async def _follow(
    api: KubernetesClient, resource: TypedResource, request_of: Callable[[Object], Request | None]
) -> None:
    """Send the request that follows from each changed object."""
    async for changes in Informer(api, resource).changes():
        for change in changes:
            request = change.object and request_of(change.object)
            if request:
                await _try(api.call(*request))


async def _try(work: Awaitable[Any]) -> None:
    """Do something that another simulation may have done already."""
    try:
        await work
    except Unauthenticated:
        raise
    except (AlreadyExists, NotFound):
        return
    except DecubeError as error:
        _log.warning("storage could not be simulated", error=str(error))


Request = tuple[str, str, "Object | None"]
"""The method, path and content of a request."""


def _make(claim: Object) -> Request | None:
    """Return the request for the volume of a claim that waits for one."""
    if not awaits_provisioner(claim, PROVISIONER):
        return None
    source = {
        "volumeMode": claim["spec"].get("volumeMode", "Filesystem"),
        "hostPath": {"path": f"/simulated/{provisioned_volume_name(claim)}"},
    }
    names = {"apiVersion": "v1", "kind": "PersistentVolume"}
    return "POST", PERSISTENT_VOLUMES.path(), names | provisioned_volume(claim, PROVISIONER, source)


def _delete(volume: Object) -> Request | None:
    """Return the request that deletes a volume whose claim is gone."""
    if not should_delete_volume(volume, PROVISIONER):
        return None
    return "DELETE", PERSISTENT_VOLUMES.path(name=volume["metadata"]["name"]), None
