"""Carries all watches of an agent in one stream: see `kube/watch_stream/messages.py`.

The stream has a fixed set of watches, so a further one opens a new stream. The others then resume
by their digests, as after a restart of the server. An object is removed only by a `DELETE`, or once
the whole content of its bucket has arrived.

An informer whose watch the server does not carry lists and watches on its own.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.client.http_client import Request, split_lines
from decube.client.kubernetes.errors import error_from_response
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import DecubeError, Unavailable
from decube.kube.watch_stream.messages import (
    KEEPALIVE_S,
    WATCHES_MAX,
    DigestSet,
    StreamEvent,
    StreamRequest,
    WatchRequest,
    WatchSpec,
    is_cluster_large,
    stretch_interval_s,
    watch_stream_path,
)
from decube.kube.watch_stream.views import VERSION_VIEW, patch_endpoints

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Callable

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.multiplexer import WatchSelection
    from decube.kube.metadata import ObjectKey

_GATHER_S: Final = 0.02
"""Informers that start together share the first request."""
_VOLUME_GATHER_S: Final = 1.0
"""A volume is written without its watch, so the pods of a second share a new stream."""
_RETRY_S: Final = 1.0
_SPREAD_S_MAX: Final = 60.0
_IDLE_TIMEOUT_S: Final = 2.5 * KEEPALIVE_S
_RETRIED_STATUSES: Final = (
    HTTPStatus.TOO_MANY_REQUESTS,
    HTTPStatus.BAD_GATEWAY,
    HTTPStatus.SERVICE_UNAVAILABLE,
    HTTPStatus.GATEWAY_TIMEOUT,
)
_DECODER: Final = msgspec.json.Decoder(StreamEvent)
_log = structlog.get_logger("decube.agent")


class WatchStream:
    """The `WatchMultiplexer` of an agent. Its watches get events while `run` runs."""

    def __init__(self, api: KubernetesClient, node: str) -> None:
        self.is_interrupted = False
        self._api = api
        self._path = watch_stream_path(node)
        self._watches: list[_Watch] = []
        self._has_new_watches = asyncio.Event()
        self._reopening: asyncio.TimerHandle | None = None
        self._deadline: asyncio.Timeout | None = None
        """Ends the current stream. Set once all its watches are synced."""
        self._spread_s = 0.0

    @property
    def is_cluster_large(self) -> bool:
        """Whether the server asks for longer intervals."""
        return is_cluster_large(self._spread_s)

    def reconnection_jitter_s(self) -> float:
        """Return a random delay, so that the agents of a large cluster do not return at once."""
        if self._spread_s <= 0:
            return 0.0
        policy = BackoffPolicy(initial_s=self._spread_s, max_s=self._spread_s, jitter=1)
        return Backoff(policy).next_delay_s()

    def poll_interval_s(self, usual_s: float) -> float:
        """Return the interval of a periodic request: see `stretch_interval_s`."""
        return stretch_interval_s(usual_s, self._spread_s)

    async def follow(
        self,
        selection: WatchSelection,
        transform: Callable[[Any], Any],
        on_error: Callable[[DecubeError], None],
    ) -> AsyncGenerator[dict[ObjectKey, Any]]:
        """Yield all objects, then each batch of changes. End if the stream cannot carry them."""
        query = dict(selection.query)
        selectors = query.pop("fieldSelector", ""), query.pop("labelSelector", "")
        if query or len(self._watches) >= WATCHES_MAX:
            return
        spec = WatchSpec(selection.resource, selection.view, selection.namespace, *selectors)
        watch = _Watch(spec, transform, on_error)
        self._watches.append(watch)
        if spec.view != VERSION_VIEW:
            self._request_new_stream()
        elif self._reopening is None:
            loop = asyncio.get_running_loop()
            self._reopening = loop.call_later(_VOLUME_GATHER_S, self._request_new_stream)
        try:
            while (changes := await watch.next_changes()) is not None:
                yield changes
        finally:
            watch.end()
            self._watches.remove(watch)

    async def run(self) -> None:
        """Keep a stream with the current watches open until cancelled."""
        while True:
            if not self._open_watches():
                self.is_interrupted = False
                await self._has_new_watches.wait()
            await asyncio.sleep(_GATHER_S)
            self._has_new_watches.clear()
            if self._reopening is not None:
                self._reopening.cancel()
                self._reopening = None
            if not (watches := self._open_watches()):
                continue
            try:
                await self._stream(watches)
            except DecubeError as error:
                if not self.is_interrupted:
                    _log.warning("watch is interrupted", resource="all", error=str(error))
                self.is_interrupted = True
                for watch in self._open_watches():
                    watch.on_error(error)
                await asyncio.sleep(_RETRY_S + self.reconnection_jitter_s())

    def _open_watches(self) -> list[_Watch]:
        return [watch for watch in self._watches if not watch.has_ended]

    async def _stream(self, watches: list[_Watch]) -> None:
        """Apply the events of one stream, until there are new watches. Raises `DecubeError`."""
        body = StreamRequest([watch.request() for watch in watches])
        request = Request("POST", self._path, msgspec.json.encode(body))
        async with self._api.stream(request, _IDLE_TIMEOUT_S) as (response, chunks):
            if response.status in _RETRIED_STATUSES:
                raise error_from_response(response.status, response.body)
            if response.status != HTTPStatus.OK:
                # Another API server, or an error that each informer has to see for itself.
                for watch in watches:
                    watch.end()
                return
            with suppress(TimeoutError):
                async with asyncio.timeout(None) as deadline:
                    try:
                        await self._read_events(watches, chunks, deadline)
                    finally:
                        self._deadline = None

    async def _read_events(
        self, watches: list[_Watch], chunks: AsyncIterator[bytes], deadline: asyncio.Timeout
    ) -> None:
        """Pass each event to its watch. Raises `Unavailable` at the end of the stream."""
        watch, reason = watches[0], "the server has ended the stream of watches"
        try:
            async for lines in split_lines(chunks):
                for event in map(_DECODER.decode, lines):
                    if event.type == "OPENED":
                        self._spread_s = min(event.spread_s, _SPREAD_S_MAX)
                    elif event.type == "WATCH":
                        watch = watches[event.index]
                    elif not watch.has_ended:
                        watch.apply(event)
                    if watch is watches[-1] and event.type in ("SYNCED", "ENDED"):
                        self._mark_stream_synced(deadline)
        except (ValueError, LookupError, TypeError) as error:
            reason = f"cannot read the stream, so each watch gets its own request: {error}"
            for watch in watches:
                watch.end()
        raise Unavailable(reason)

    def _mark_stream_synced(self, deadline: asyncio.Timeout) -> None:
        """Allow a new stream. Earlier, a series of new pods could starve the last watches."""
        self.is_interrupted, self._deadline = False, deadline
        if self._has_new_watches.is_set():
            self._request_new_stream()

    def _request_new_stream(self) -> None:
        self._has_new_watches.set()
        if self._deadline is not None and self._deadline.when() is None:
            self._deadline.reschedule(0)


class _Watch:
    """The objects of one watch, and the changes that its informer has not taken yet."""

    def __init__(
        self,
        spec: WatchSpec,
        transform: Callable[[Any], Any],
        on_error: Callable[[DecubeError], None],
    ) -> None:
        self.on_error = on_error
        self.has_ended = self.is_synced = False
        self._spec = spec
        self._transform = transform
        self._objects: dict[ObjectKey, Any] = {}
        self._digests = DigestSet()
        self._reset_buckets: set[int] = set()
        self._staged: dict[ObjectKey, tuple[int, Any]] = {}
        """The content of the reset buckets, which counts only once it is complete."""
        self._has_listed = False
        self._pending: dict[ObjectKey, Any] | None = None
        self._changed = asyncio.Event()

    def request(self) -> WatchRequest:
        """Prepare for a new stream, and return the watch's part of the request."""
        self.is_synced, self._reset_buckets, self._staged = False, set(), {}
        return WatchRequest(self._spec, self._digests.digests)

    def end(self) -> None:
        self.has_ended = True
        self._changed.set()

    async def next_changes(self) -> dict[ObjectKey, Any] | None:
        """Wait for changes, in which None is a deletion. Return None after the end."""
        while self._pending is None and not self.has_ended:
            self._changed.clear()
            await self._changed.wait()
        pending, self._pending = self._pending, None
        return pending

    def apply(self, event: StreamEvent) -> None:
        """Apply an event. Raises `ValueError` if it does not fit the objects."""
        if event.type == "ENDED":
            self.end()
        elif not self.is_synced:
            self._apply_initial_event(event)
        elif event.type == "PUT":
            self._update(event.key, event.hash, self._transform(event.object))
        elif event.type == "DELETE":
            self._update(event.key, 0, None)
        elif event.type == "PATCH":
            if self._digests.hashes.get(event.key) != event.base:
                raise ValueError(f"a patch of {'/'.join(event.key)} is for another version")
            patched = patch_endpoints(self._objects[event.key], event.object)
            self._update(event.key, event.hash, self._transform(patched))

    def _apply_initial_event(self, event: StreamEvent) -> None:
        if event.type == "RESET":
            self._reset_buckets = set(event.buckets)
        elif event.type == "PUT":
            self._staged[event.key] = event.hash, self._transform(event.object)
        elif event.type == "SYNCED":
            staged, self._staged, self.is_synced = self._staged, {}, True
            for key in self._digests.keys_in(self._reset_buckets):
                if key not in staged:
                    self._update(key, 0, None)
            for key in sorted(staged):
                if self._digests.hashes.get(key) != staged[key][0]:
                    self._update(key, *staged[key])
            if not self._has_listed:  # The informer also has to learn that there are no objects.
                self._has_listed, self._pending = True, self._pending or {}
                self._changed.set()

    def _update(self, key: ObjectKey, object_hash: int, item: Any) -> None:  # noqa: ANN401 - JSON
        if item is None:
            self._objects.pop(key, None)
            self._digests.discard(key)
        else:
            self._objects[key] = item
            self._digests.put(key, object_hash)
        if self._pending is None:
            self._pending = {}
        self._pending[key] = item
        self._changed.set()
