"""The Events of a node and its pods, with the `source` and references that the kubelet uses."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.kit.errors import NotFound
from decube.kube.events import EventRecorder, EventType, InvolvedObject, PendingEvent
from decube.kube.kinds import EVENTS
from decube.kube.metadata import ObjectKey, key_of, name_of, namespace_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import Event, Pod, Service

_WARNING_REASONS: Final = ("Failed", "BackOff")
_SIMILAR_MAX: Final = 9
_SIMILAR_INTERVAL_S: Final = 600.0
_SERIES_MAX: Final = 4096


@dataclass
class _SimilarEvents:
    """A series of Events with different messages, and the name of the one that combines them."""

    last_s: float
    count: int = 0
    combined_name: str = ""


class ApiEventSink:
    """Creates and updates the node agent's Events through the Kubernetes API.

    Like client-go's `EventAggregator`, it combines an object's Events of one reason from the tenth
    message on, until there is none for ten minutes: a probe's output may differ each time.
    """

    batch_size_max = 1
    aggregation_s = math.inf

    def __init__(self, api: KubernetesClient, clock: Clock, node: str) -> None:
        self._api = api
        self._clock = clock
        self._node = node
        self._series: dict[tuple[str, ...], _SimilarEvents] = {}

    async def create(self, events: Sequence[Event]) -> list[str]:
        """Create Events and return their generated names, "" for those that were combined."""
        return [await self._create_or_combine(event) for event in events]

    async def update_count(self, key: ObjectKey, count: int, last_timestamp: str) -> bool:
        """Set `count` and `lastTimestamp` of an Event. Return False if it no longer exists."""
        return await self._patch(key, {"count": count, "lastTimestamp": last_timestamp})

    async def _create_or_combine(self, event: Event) -> str:
        series = self._series_of(event)
        if series.count < _SIMILAR_MAX:
            name = await self._create(event)
            series.count += 1  # Only now: the recorder takes a repeat of a failed write for new.
            return name
        series.count += 1
        patch: Event = {
            "message": f"{event['message'].rstrip()} (combined from similar events)",
            "count": series.count - _SIMILAR_MAX,
            "lastTimestamp": event["lastTimestamp"],
        }
        if not await self._patch((namespace_of(event), series.combined_name), patch):
            series.combined_name = await self._create(event | patch)
        return ""

    def _series_of(self, event: Event) -> _SimilarEvents:
        involved, now_s = event["involvedObject"], self._clock.monotonic_s()
        # The first word keeps a container's liveness and readiness probes apart.
        first_word = event["message"].partition(" ")[0]
        key = (involved["uid"], involved.get("fieldPath", ""), event["reason"], first_word)
        series = self._series.pop(key, None)
        if series is None or now_s - series.last_s > _SIMILAR_INTERVAL_S:
            series = _SimilarEvents(now_s)
        if len(self._series) >= _SERIES_MAX:
            del self._series[next(iter(self._series))]
        series.last_s, self._series[key] = now_s, series
        return series

    async def _patch(self, key: ObjectKey, patch: Event) -> bool:
        if not key[1]:
            return False
        try:
            await self._api.patch(EVENTS, *key, patch)
        except NotFound:
            return False
        return True

    async def _create(self, event: Event) -> str:
        prefix = f"{event['involvedObject']['name']}."
        complete: Event = {
            **event,
            "metadata": {"generateName": prefix, **event["metadata"]},
            "source": {"component": "kubelet", "host": self._node},
        }
        return name_of(await self._api.create(EVENTS, namespace_of(event), complete))


class NodeEventRecorder:
    """Records Events about this node, its pods and their containers."""

    def __init__(self, api: KubernetesClient, clock: Clock, node: str) -> None:
        self._recorder = EventRecorder(ApiEventSink(api, clock, node), clock)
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

    def record_service_warning(self, service: Service, reason: str, message: str) -> None:
        """Record a warning about a Service, which also concerns this node."""
        involved = InvolvedObject("v1", "Service", *key_of(service), uid_of(service))
        self._record_event(involved, reason, message, is_warning=True)
        if reason == "PortTaken":  # The others are conditions of the node, which have events.
            self.record_node_event(reason, message, is_warning=True)

    def record_namespace_warning(self, name: str, uid: str, reason: str, message: str) -> None:
        """Record a warning about a namespace, in that namespace."""
        involved = InvolvedObject("v1", "Namespace", name, name, uid)
        self._record_event(involved, reason, message, is_warning=True)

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
