"""What a page learns without asking: the state of the server, and which lists changed."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import aclosing
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from decube.kit.errors import DecubeError
from decube.model.timestamps import rfc3339
from decube.objects.kind import ROOT
from decube.serving.node_info import NodeInfo
from decube.store.types import KeyRange, WatchRequest

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable

    from prometheus_client import CollectorRegistry

    from decube.kit.clock import Clock
    from decube.serving.node_info import NodeInfoSource
    from decube.store.protocol import Store

RESOURCES: Final = ("executors", "jobs", "leases", "runs", "schedules")
"""The lists in the store. Pods and Kubernetes' objects have watches of their own."""
SNAPSHOTS: Final = "snapshots"
_STATUS_S: Final = 1.0
_SILENCE_S_MAX: Final = 15.0
_TOGETHER_S: Final = 0.05
_AGAIN_S: Final = 1.0
_REQUESTS: Final = "decube_http_requests_total"
_OF_SNAPSHOTS: Final = (
    "decube_snapshots_total",
    "decube_snapshots_size_bytes",
    "decube_snapshot_deletions_total",
)


class ServerState(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the server. `store` has the figures of an embedded store, by name.

    `problem` says why the server is unhealthy. `requests` counts those of the REST API.
    """

    node: NodeInfo
    problem: str
    alarm: str
    store: Mapping[str, int]
    quota_bytes: int
    requests: int


class StateLine(msgspec.Struct, frozen=True, kw_only=True):
    """A line of the stream: the state changed, or was sent long ago."""

    type: Literal["STATE"] = "STATE"
    time: str
    state: ServerState


class ChangedLine(msgspec.Struct, frozen=True, kw_only=True):
    """A line of the stream: these lists changed. The first one names all of them."""

    type: Literal["CHANGED"] = "CHANGED"
    resources: list[str]


Line = StateLine | ChangedLine


class LiveUpdates:
    """Makes the streams. `statistics` is None without an embedded store.

    `others` yield when lists changed that are not in the store, by their names. `looks` are for
    those that report no changes: each returns a value that differs after one.
    """

    def __init__(  # noqa: PLR0913 - what a server knows about itself
        self,
        store: Store,
        node: NodeInfoSource,
        metrics: CollectorRegistry,
        clock: Clock,
        *,
        statistics: Callable[[], Mapping[str, int]] | None = None,
        quota_bytes: int = 0,
        others: Mapping[str, Callable[[], AsyncGenerator[None]]] | None = None,
        looks: Mapping[str, Callable[[], object]] | None = None,
    ) -> None:
        self._store = store
        self._node = node
        self._metrics = metrics
        self._clock = clock
        self._statistics = statistics
        self._quota_bytes = quota_bytes
        self._others = others or {}
        self._looks = {SNAPSHOTS: lambda: [*map(self._sum, _OF_SNAPSHOTS)], **(looks or {})}

    def state(self) -> ServerState:
        """Return the current state."""
        node = self._node.node_info()
        problem = self._node.stopped() or node.conflict
        figures: Mapping[str, int] = {}
        if self._statistics is not None:
            try:
                figures = self._statistics()
            except DecubeError as error:
                problem = problem or error.message
        return ServerState(
            node=node,
            problem=problem,
            alarm=self._node.alarm(),
            store={name: value for name, value in figures.items() if not name.endswith("_id")},
            quota_bytes=self._quota_bytes,
            requests=self._sum(_REQUESTS),
        )

    async def lines(self) -> AsyncGenerator[Line]:
        """Yield the lines of a stream, until it is closed."""
        changed: set[str] = {*RESOURCES, *self._others}
        seen: dict[str, object] = {}
        wake = asyncio.Event()
        wake.set()
        watching = [
            asyncio.create_task(self._watch(resource, changed, wake), name=f"live-{resource}")
            for resource in RESOURCES
        ] + [
            asyncio.create_task(self._note(name, changes, changed, wake), name=f"live-{name}")
            for name, changes in self._others.items()
        ]
        sent, sent_s = None, 0.0
        try:
            while True:
                before, seen = seen, {name: look() for name, look in self._looks.items()}
                changed.update(name for name in seen if seen[name] != before.get(name))
                if changed:
                    names = sorted(changed)
                    changed.clear()
                    yield ChangedLine(resources=names)
                state, now_s = self.state(), self._clock.monotonic_s()
                if state != sent or now_s - sent_s >= _SILENCE_S_MAX:
                    yield StateLine(time=rfc3339(self._clock.now()), state=state)
                    sent, sent_s = state, now_s
                await self._wait(wake)
        finally:
            for task in watching:
                task.cancel()
            await asyncio.gather(*watching, return_exceptions=True)

    async def _wait(self, wake: asyncio.Event) -> None:
        """Wait for a change, which more changes can join, or for the next look at the state."""
        try:
            async with asyncio.timeout(_STATUS_S):
                await wake.wait()
                await self._clock.sleep(_TOGETHER_S)
        except TimeoutError:
            pass
        wake.clear()

    async def _watch(self, resource: str, changed: set[str], wake: asyncio.Event) -> None:
        """Note the changes of a list."""
        request = WatchRequest(range=KeyRange.prefix(f"{ROOT}{resource}/".encode()))
        while True:
            try:
                async with self._store.watch(request) as batches:
                    # What changed before the watch was accepted is not reported by it.
                    changed.add(resource)
                    wake.set()
                    async for batch in batches:
                        if batch.events:
                            changed.add(resource)
                            wake.set()
            except DecubeError:
                await self._clock.sleep(_AGAIN_S)

    async def _note(
        self,
        name: str,
        changes: Callable[[], AsyncGenerator[None]],
        changed: set[str],
        wake: asyncio.Event,
    ) -> None:
        """Note the changes of a list that is not in the store."""
        async with aclosing(changes()) as found:
            async for _ in found:
                changed.add(name)
                wake.set()

    def _sum(self, metric: str) -> int:
        found = self._metrics.restricted_registry([metric]).collect()
        return int(sum(sample.value for family in found for sample in family.samples))
