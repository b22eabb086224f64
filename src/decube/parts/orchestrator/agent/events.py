"""The Events of a node and its pods, with the `source` and references that the kubelet uses."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from decube.kit.errors import NotFound
from decube.parts.orchestrator.events import EventRecorder, EventType, InvolvedObject, PendingEvent
from decube.parts.orchestrator.model.kinds import EVENTS
from decube.parts.orchestrator.model.metadata import (
    ObjectKey,
    key_of,
    name_of,
    namespace_of,
    uid_of,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.api import Event, Pod

_WARNING_REASONS: Final = ("Failed", "BackOff")


class ApiEventSink:
    """Creates and updates the node agent's Events through the Kubernetes API."""

    batch_size_max = 1
    aggregation_s = math.inf

    def __init__(self, api: KubernetesClient, node: str) -> None:
        self._api = api
        self._node = node

    async def create(self, events: Sequence[Event]) -> list[str]:
        """Create Events and return their generated names."""
        return [
            name_of(
                await self._api.create(
                    EVENTS, namespace_of(event), self._fill_event_defaults(event)
                )
            )
            for event in events
        ]

    async def update_count(self, key: ObjectKey, count: int, last_timestamp: str) -> bool:
        """Set `count` and `lastTimestamp` of an Event. Return False if it no longer exists."""
        try:
            await self._api.patch(EVENTS, *key, {"count": count, "lastTimestamp": last_timestamp})
        except NotFound:
            return False
        return True

    def _fill_event_defaults(self, event: Event) -> Event:
        prefix = f"{event['involvedObject']['name']}."
        return {
            **event,
            "metadata": {"generateName": prefix, **event["metadata"]},
            "source": {"component": "kubelet", "host": self._node},
        }


class NodeEventRecorder:
    """Records Events about this node, its pods and their containers."""

    def __init__(self, api: KubernetesClient, clock: Clock, node: str) -> None:
        self._recorder = EventRecorder(ApiEventSink(api, node), clock)
        # Like the kubelet, use the name as the uid: `kubectl describe node` selects by it.
        self._node = InvolvedObject("v1", "Node", "", node, node)

    def record_pod_event(
        self,
        pod: Pod,
        reason: str,
        message: str,
        *,
        container: str = "",
        is_warning: bool = False,
    ) -> None:
        """Record an event about a pod, or about one of its containers."""
        field_path = _container_field_path(pod, container) if container else ""
        involved = InvolvedObject("v1", "Pod", *key_of(pod), uid_of(pod), field_path)
        self._record_event(involved, reason, message, is_warning=is_warning)

    def record_node_event(self, reason: str, message: str, *, is_warning: bool = False) -> None:
        """Record an event about the node."""
        self._record_event(self._node, reason, message, is_warning=is_warning)

    async def run(self) -> None:
        """Write the recorded events until cancelled."""
        await self._recorder.run()

    def _record_event(
        self, involved: InvolvedObject, reason: str, message: str, *, is_warning: bool
    ) -> None:
        event_type: EventType = "Warning" if is_warning or reason in _WARNING_REASONS else "Normal"
        self._recorder.record(PendingEvent(involved, reason, message, type=event_type))


def _container_field_path(pod: Pod, name: str) -> str:
    """Return the `fieldPath` of a container, like `GenerateContainerRef`."""
    spec = pod["spec"]
    if any(container["name"] == name for container in spec.get("initContainers", ())):
        return f"spec.initContainers{{{name}}}"
    if any(container["name"] == name for container in spec.get("ephemeralContainers", ())):
        return f"spec.ephemeralContainers{{{name}}}"
    return f"spec.containers{{{name}}}"
