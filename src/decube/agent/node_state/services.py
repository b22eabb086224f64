"""A node's informers of Services and EndpointSlices, and an index of slices by Service."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import TYPE_CHECKING

from decube.client.kubernetes.informer import Informer, SharedInformer
from decube.kube.kinds import ENDPOINT_SLICES, SERVICES
from decube.kube.metadata import KubernetesObject, ObjectKey, labels_of
from decube.kube.networks import SERVICE_NAME

if TYPE_CHECKING:
    from collections.abc import Collection

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import EndpointSlice


class ServiceAndEndpointInformers:
    """Runs the Service and EndpointSlice informers that the proxy, DNS and the agent share."""

    def __init__(self, api: KubernetesClient) -> None:
        self.services = SharedInformer(Informer(api, SERVICES, transform=_drop_managed_fields))
        self.slices = SharedInformer(Informer(api, ENDPOINT_SLICES, transform=_drop_managed_fields))

    async def run(self) -> None:
        """Run both informers until cancelled. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.services.run(), name="service-informer")
            tasks.create_task(self.slices.run(), name="endpoint-slice-informer")


class EndpointSliceIndex:
    """EndpointSlices, indexed by their label `kubernetes.io/service-name`."""

    def __init__(self) -> None:
        self._service_by_slice: dict[ObjectKey, ObjectKey] = {}
        self._slices: defaultdict[ObjectKey, dict[ObjectKey, EndpointSlice]] = defaultdict(dict)

    def slices_of_service(self, service: ObjectKey) -> Collection[EndpointSlice]:
        """Return the EndpointSlices of a Service."""
        return self._slices.get(service, {}).values()

    def update_or_delete_slice(self, key: ObjectKey, new: EndpointSlice | None) -> set[ObjectKey]:
        """Update an EndpointSlice, or delete it with None. Return the affected Services."""
        affected = set()
        if (old_service := self._service_by_slice.pop(key, None)) is not None:
            affected.add(old_service)
            del self._slices[old_service][key]
            if not self._slices[old_service]:
                del self._slices[old_service]
        if new and (name := labels_of(new).get(SERVICE_NAME)):
            service = self._service_by_slice[key] = key[0], name
            self._slices[service][key] = new
            affected.add(service)
        return affected


def _drop_managed_fields[ObjectT: "KubernetesObject"](item: ObjectT) -> ObjectT:
    """Drop `managedFields`, which only writers need and which is often the largest field."""
    item["metadata"].pop("managedFields", None)
    return item
