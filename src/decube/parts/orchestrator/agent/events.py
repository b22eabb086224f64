"""Writes events about a node and its pods. They are written later, and never delay a pod."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

import structlog

from decube.kit.errors import DecubeError, NotFound
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.model.kinds import EVENTS

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.metadata import Object

_WAITING_MAX: Final = 1_000
_KNOWN_MAX: Final = 1_000
_log = structlog.get_logger("decube.agent")


class Events:
    """Records events. One that repeats is counted in the first."""

    def __init__(self, api: KubernetesClient, clock: Clock, node: str) -> None:
        self._api = api
        self._clock = clock
        self._node = node
        self._waiting: asyncio.Queue[dict[str, Any]] = asyncio.Queue(_WAITING_MAX)
        self._known: dict[tuple[str, ...], dict[str, Any]] = {}

    def record(
        self, pod: Object, reason: str, text: str, *, container: str = "", is_warning: bool = False
    ) -> None:
        """Record what happened to a pod or to one of its containers."""
        metadata = pod["metadata"]
        about = {
            "kind": "Pod",
            "apiVersion": "v1",
            "namespace": metadata["namespace"],
            "name": metadata["name"],
            "uid": metadata["uid"],
            **({"fieldPath": f"spec.containers{{{container}}}"} if container else {}),
        }
        self._enqueue(about, reason, text, is_warning=is_warning)

    def record_for_node(self, reason: str, text: str, *, is_warning: bool = False) -> None:
        """Record what happened to the node."""
        # `kubectl describe node` looks for the name as the uid, which is what kubelet writes.
        about = {"kind": "Node", "apiVersion": "v1", "name": self._node, "uid": self._node}
        self._enqueue(about, reason, text, is_warning=is_warning)

    def _enqueue(self, about: Object, reason: str, text: str, *, is_warning: bool) -> None:
        now = rfc3339(self._clock.now())
        event = {
            "metadata": {
                "generateName": f"{about['name']}.",
                "namespace": about.get("namespace", "default"),
            },
            "involvedObject": about,
            "reason": reason,
            "message": text[:1024],
            "source": {"component": "kubelet", "host": self._node},
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
            "type": "Warning" if is_warning or reason in ("Failed", "BackOff") else "Normal",
        }
        if not self._waiting.full():
            self._waiting.put_nowait(event)

    async def run(self) -> None:
        """Write events until cancelled."""
        while True:
            event = await self._waiting.get()
            try:
                await self._write(event)
            except DecubeError as error:
                _log.debug("an event was not written", error=error.message)

    async def _write(self, event: dict[str, Any]) -> None:
        about = event["involvedObject"]
        key = (about["uid"], about.get("fieldPath", ""), event["reason"], event["message"])
        if known := self._known.get(key):
            metadata = known["metadata"]
            count = {"count": known["count"] + 1, "lastTimestamp": event["lastTimestamp"]}
            namespace, name = metadata["namespace"], metadata["name"]
            try:
                self._known[key] = await self._api.patch(EVENTS, namespace, name, count)
            except NotFound:
                del self._known[key]
            else:
                return
        if len(self._known) >= _KNOWN_MAX:
            self._known.clear()
        path = EVENTS.path(event["metadata"]["namespace"])
        self._known[key] = await self._api.call("POST", path, event)
