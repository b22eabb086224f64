"""A dynamic volume provisioner for simulated clusters.

A cluster without any StorageClass gets a default one. Its volumes have no content, are accessible
from all nodes, and have the reclaim policy of their class.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import structlog

from decube.client.kubernetes.errors import TRANSIENT_ERRORS
from decube.client.kubernetes.informer import Informer
from decube.kit.backoff import Backoff
from decube.kit.errors import AlreadyExists, DecubeError, NotFound, Unauthenticated
from decube.kube.kinds import PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, STORAGE_CLASSES
from decube.kube.volumes import (
    IS_DEFAULT_STORAGE_CLASS,
    claim_awaits_provisioner,
    new_provisioned_volume,
    provisioned_volume_name,
    should_provisioner_delete_pv,
    storage_class_of,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import PersistentVolumeClaim, StorageClass

_PROVISIONER: Final = "simulation.decube.io/volumes"
_DEFAULT_CLASS: Final[StorageClass] = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {
        "name": "simulated",
        "annotations": {IS_DEFAULT_STORAGE_CLASS: "true"},
    },
    "provisioner": _PROVISIONER,
    "volumeBindingMode": "WaitForFirstConsumer",
    "allowVolumeExpansion": False,
}
_log = structlog.get_logger("decube.simulation")


async def run_provisioner(api: KubernetesClient) -> None:
    """Provision and delete volumes until cancelled. Raises `Unauthenticated`."""
    await _retry(partial(_create_default_class, api))
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(_provision_volumes(api), name="simulated-claims")
        tasks.create_task(_delete_released_volumes(api), name="simulated-volumes")


async def _create_default_class(api: KubernetesClient) -> None:
    classes, _ = await api.list(STORAGE_CLASSES, {})
    if not classes:
        await api.create(STORAGE_CLASSES, "", _DEFAULT_CLASS)


async def _provision_volumes(api: KubernetesClient) -> None:
    async for changes in Informer(api, PERSISTENT_VOLUME_CLAIMS).changes():
        for _, claim in changes:
            if claim and claim_awaits_provisioner(claim, _PROVISIONER):
                await _retry(partial(_create_volume, api, claim))


async def _delete_released_volumes(api: KubernetesClient) -> None:
    async for changes in Informer(api, PERSISTENT_VOLUMES).changes():
        for key, volume in changes:
            if volume and should_provisioner_delete_pv(volume, _PROVISIONER):
                await _retry(partial(api.delete, PERSISTENT_VOLUMES, *key))


async def _create_volume(api: KubernetesClient, claim: PersistentVolumeClaim) -> None:
    storage_class = _DEFAULT_CLASS
    if class_name := storage_class_of(claim):
        with suppress(NotFound):
            storage_class = await api.get(STORAGE_CLASSES, "", class_name)
    path = f"/simulated/{provisioned_volume_name(claim)}"
    volume = new_provisioned_volume(claim, storage_class, {"hostPath": {"path": path}})
    await api.create(
        PERSISTENT_VOLUMES, "", {"apiVersion": "v1", "kind": "PersistentVolume", **volume}
    )


async def _retry(write: Callable[[], Awaitable[object]]) -> None:
    """Repeat a write while the server is down or overloaded. Another simulator may have made it."""
    backoff = Backoff()
    while True:
        try:
            with suppress(AlreadyExists, NotFound):
                await write()
        except Unauthenticated:
            raise
        except DecubeError as error:
            _log.warning("failed to simulate storage", error=str(error))
            if isinstance(error, TRANSIENT_ERRORS):
                await backoff.pause()
                continue
        return
