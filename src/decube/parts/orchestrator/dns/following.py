"""Keeps the zone as the Services and EndpointSlices are.

While the server of the API is away, the zone stays as it is.
"""

from __future__ import annotations

import asyncio
import struct
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid
from decube.kit.portions import in_portions
from decube.parts.orchestrator.dns.records import names_of
from decube.parts.orchestrator.node_state.problems import DNS_DEGRADED, Problem
from decube.parts.orchestrator.node_state.services import EndpointSliceIndex

if TYPE_CHECKING:
    from decube.client.kubernetes.informer import SharedInformer
    from decube.parts.orchestrator.dns.records import Names
    from decube.parts.orchestrator.dns.zone import Zone
    from decube.parts.orchestrator.model.metadata import ObjectKey
    from decube.parts.orchestrator.node_state.problems import NodeProblems
    from decube.parts.orchestrator.node_state.services import ServiceInformers

_AT_ONCE: Final = 50
"""Changes between which questions can wait."""
_NO_NAMES: Final = Problem(DNS_DEGRADED, "ServiceWithoutNames")


class ClusterNames:
    """Follows services and their endpoints."""

    def __init__(self, objects: ServiceInformers, zone: Zone, problems: NodeProblems) -> None:
        self._problems = problems
        self._invalid: dict[str, str] = {}
        self._zone = zone
        self._objects = objects
        self._slices = EndpointSliceIndex()
        self._unknown: set[SharedInformer] = {objects.services, objects.slices}
        self.complete = asyncio.Event()
        """Set when everything has been read once."""

    async def run(self) -> None:
        """Follow until cancelled. Raises `Unauthenticated`."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow(self._objects.services), name="dns-services")
            tasks.create_task(self._follow(self._objects.slices), name="dns-endpoints")

    async def _follow(self, follower: SharedInformer) -> None:
        async for changes in follower.changes():
            is_slice = follower is self._objects.slices
            async for portion in in_portions(changes, _AT_ONCE):
                for key, found in portion:
                    for service in self._slices.replace(key, found) if is_slice else (key,):
                        self._update(service)
            self._problems.report_each(_NO_NAMES, self._invalid)
            self._unknown.discard(follower)
            if not self._unknown:
                self._zone.is_complete = True
                self.complete.set()

    def _update(self, key: ObjectKey) -> None:
        service = self._objects.services.objects.get(key)
        names: Names = {}
        title = f"Service {key[0]}/{key[1]}"
        self._invalid.pop(title, None)
        if service is not None:
            try:
                names = names_of(service, self._slices.of(key), self._zone.domain)
            except (Invalid, ValueError, LookupError, TypeError, struct.error) as error:
                # One service must not end the names of all others.
                self._invalid[title] = f"it has no names: {error}"
        self._zone.replace(key, names)
