"""Pushes updates to the web page: the server's state, and which lists have changed."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import aclosing
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from decube.kit.errors import DecubeError
from decube.kit.tasks import cancel_and_wait
from decube.model.timestamps import rfc3339
from decube.objects.kind import ROOT
from decube.serving.node_info import NodeInfo, NodeInfoSource
from decube.store.types import KeyRange, WatchRequest

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

    from decube.kit.clock import Clock
    from decube.store.protocol import Store

RESOURCES: Final = ("executors", "jobs", "leases", "runs", "schedules")
"""The lists in the store. Pods and Kubernetes' objects have watches of their own."""
SNAPSHOTS: Final = "snapshots"
_POLL_INTERVAL_S: Final = 1.0
_HEARTBEAT_S: Final = 15.0
_DEBOUNCE_S: Final = 0.05
_RETRY_INTERVAL_S: Final = 1.0
_REQUESTS_METRIC: Final = "decube_http_requests_total"
_SNAPSHOT_METRICS: Final = (
    "decube_snapshots_total",
    "decube_snapshots_size_bytes",
    "decube_snapshot_deletions_total",
)


class ServerState(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the server. `store` has the statistics of an embedded store, by name.

    `problem` says why the server is unhealthy. `requests` counts those of the REST API.
    """

    node: NodeInfo
    problem: str
    alarm: str
    store: Mapping[str, int]
    quota_bytes: int
    requests: int


class StateLine(msgspec.Struct, frozen=True, kw_only=True):
    """A line of the stream with the server's state: after a change, or as a heartbeat."""

    type: Literal["STATE"] = "STATE"
    time: str
    state: ServerState


class ChangedLine(msgspec.Struct, frozen=True, kw_only=True):
    """A line of the stream: these lists changed. The first one names all of them."""

    type: Literal["CHANGED"] = "CHANGED"
    resources: list[str]


Line = StateLine | ChangedLine


class LiveUpdates:
    """Produces the lines of `/api/v1/live`. `statistics` is None without an embedded store.

    For lists outside the store, by name: a generator in `external_changes` yields after each
    change, and a function in `polled_values` returns a value that differs after a change.
    """

    def __init__(  # noqa: PLR0913 - its data sources
        self,
        store: Store,
        node: NodeInfoSource,
        metrics: CollectorRegistry,
        clock: Clock,
        *,
        statistics: Callable[[], Mapping[str, int]] | None = None,
        quota_bytes: int = 0,
        external_changes: Mapping[str, Callable[[], AsyncGenerator[None]]] | None = None,
        polled_values: Mapping[str, Callable[[], object]] | None = None,
    ) -> None:
        self._store = store
        self._node = node
        self._metrics = metrics
        self._clock = clock
        self._statistics = statistics
        self._quota_bytes = quota_bytes
        self._external_changes = external_changes or {}
        self._polled_values = {
            SNAPSHOTS: lambda: [*map(self._sum, _SNAPSHOT_METRICS)],
            **(polled_values or {}),
        }

    def state(self) -> ServerState:
        """Return the current state."""
        node = self._node.node_info()
        problem = self._node.stopped() or node.conflict
        statistics: Mapping[str, int] = {}
        if self._statistics is not None:
            try:
                statistics = self._statistics()
            except DecubeError as error:
                problem = problem or error.message
        return ServerState(
            node=node,
            problem=problem,
            alarm=self._node.alarm(),
            store={name: value for name, value in statistics.items() if not name.endswith("_id")},
            quota_bytes=self._quota_bytes,
            requests=self._sum(_REQUESTS_METRIC),
        )

    async def lines(self) -> AsyncGenerator[Line]:
        """Yield the lines of a stream, until it is closed."""
        changed: set[str] = {*RESOURCES, *self._external_changes}
        values: dict[str, object] = {}
        wake = asyncio.Event()
        watching = [
            asyncio.create_task(self._watch(resource, changed, wake), name=f"live-{resource}")
            for resource in RESOURCES
        ] + [
            asyncio.create_task(
                self._watch_external(name, changes, changed, wake), name=f"live-{name}"
            )
            for name, changes in self._external_changes.items()
        ]
        sent, sent_s, poll_at_s = None, 0.0, self._clock.monotonic_s()
        try:
            while True:
                old_values, values = (
                    values,
                    {name: poll() for name, poll in self._polled_values.items()},
                )
                changed.update(name for name in values if values[name] != old_values.get(name))
                if changed:
                    names = sorted(changed)
                    changed.clear()
                    yield ChangedLine(resources=names)
                # Not more often: the page computes rates from times in whole seconds.
                if (now_s := self._clock.monotonic_s()) >= poll_at_s:
                    state, poll_at_s = self.state(), now_s + _POLL_INTERVAL_S
                    if state != sent or now_s - sent_s >= _HEARTBEAT_S:
                        yield StateLine(time=rfc3339(self._clock.now()), state=state)
                        sent, sent_s = state, now_s
                await self._wait(wake, poll_at_s)
        finally:
            await cancel_and_wait(*watching)

    async def _wait(self, wake: asyncio.Event, poll_at_s: float) -> None:
        """Wait for a change and debounce it, or for the next poll of the state."""
        try:
            async with asyncio.timeout(poll_at_s - self._clock.monotonic_s()):
                await wake.wait()
                await self._clock.sleep(_DEBOUNCE_S)
        except TimeoutError:
            pass
        wake.clear()

    async def _watch(self, resource: str, changed: set[str], wake: asyncio.Event) -> None:
        """Watch the keys of a resource, and mark its list as changed."""
        request = WatchRequest(range=KeyRange.prefix(f"{ROOT}{resource}/".encode()))
        while True:
            try:
                async with self._store.watch(request) as batches:
                    # The watch does not report changes from before it started.
                    changed.add(resource)
                    wake.set()
                    async for batch in batches:
                        if batch.events:
                            changed.add(resource)
                            wake.set()
            except DecubeError:
                await self._clock.sleep(_RETRY_INTERVAL_S)

    async def _watch_external(
        self,
        name: str,
        changes: Callable[[], AsyncGenerator[None]],
        changed: set[str],
        wake: asyncio.Event,
    ) -> None:
        """Mark a list outside the store as changed whenever its generator yields."""
        async with aclosing(changes()) as notifications:
            async for _ in notifications:
                changed.add(name)
                wake.set()

    def _sum(self, metric: str) -> int:
        families = self._metrics.restricted_registry([metric]).collect()
        return int(sum(sample.value for family in families for sample in family.samples))
