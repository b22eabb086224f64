"""What an agent knows of Services: the objects themselves, and which endpoints belong to each."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import TYPE_CHECKING, Final

from decube.client.kubernetes.following import Follower
from decube.client.kubernetes.objects import Resource
from decube.client.kubernetes.sharing import SharedFollower
from decube.parts.orchestrator.model.networks import SERVICE_NAME

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.client.kubernetes.following import Key
    from decube.client.kubernetes.objects import Kubernetes, Object

_SERVICES: Final = Resource("v1", "services")
_SLICES: Final = Resource("discovery.k8s.io/v1", "endpointslices")


class ServiceObjects:
    """All Services and EndpointSlices. The proxy, the names and the pods of a node share them."""

    def __init__(self, api: Kubernetes) -> None:
        self.services = SharedFollower(Follower(api, _SERVICES, keep=_without_managers))
        self.slices = SharedFollower(Follower(api, _SLICES, keep=_without_managers))

    async def run(self) -> None:
        """Follow them until cancelled. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.services.run(), name="followed-services")
            tasks.create_task(self.slices.run(), name="followed-endpoints")


class SlicesOfServices:
    """EndpointSlices by the Service that their label names."""

    def __init__(self) -> None:
        self._service_of: dict[Key, Key] = {}
        self._slices: defaultdict[Key, dict[Key, Object]] = defaultdict(dict)

    def of(self, service: Key) -> Collection[Object]:
        """Return the slices of a Service."""
        return self._slices.get(service, {}).values()

    def find(self, key: Key) -> Object | None:
        """Return a slice that belongs to a Service."""
        service = self._service_of.get(key)
        return None if service is None else self._slices[service][key]

    def replace(self, key: Key, new: Object | None) -> set[Key]:
        """Take over a slice, None if it is gone. Return the Services that had or have it."""
        changed = set()
        if (former := self._service_of.pop(key, None)) is not None:
            changed.add(former)
            del self._slices[former][key]
            if not self._slices[former]:
                del self._slices[former]
        name = new["metadata"].get("labels", {}).get(SERVICE_NAME) if new else None
        if new and name:
            service = self._service_of[key] = key[0], name
            self._slices[service][key] = new
            changed.add(service)
        return changed


def _without_managers(item: Object) -> Object:
    """Return an object without the part that only writers need, often the largest one."""
    item["metadata"].pop("managedFields", None)
    return item
