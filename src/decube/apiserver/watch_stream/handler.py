"""Opens the watch stream of an agent: see `kube/watch_stream/messages.py` for the protocol.

Each watch in it is authorized like a request of its own, at the start and whenever permissions
change. A stream starts from caches that are as recent as the store, so that an agent never goes
back in time. Streams start in the order of their arrival, one per iteration of the event loop, so
heartbeats pass the crowd after a restart.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.apiserver.http.request_info import ResourceRequest
from decube.apiserver.http.responses import ChunkedResponse
from decube.apiserver.watch_stream.shared_views import SharedView, SharedViews, view_type_of
from decube.kube.errors import StatusError
from decube.kube.kinds import NODES
from decube.kube.watch_stream.messages import KEEPALIVE_S, StreamEvent, StreamRequest
from decube.kube.watch_stream.views import VERSION_VIEW
from decube.registry.cache.notifier import WatcherNotifier, WatcherWakeupQueue
from decube.serving.rest.streams import interruptible, keepalive_delay_s
from decube.serving.rest.transport.connection import is_disconnected

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Iterable, Sequence

    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.handlers.reads import ReadHandler
    from decube.apiserver.http.request import ApiRequest
    from decube.kube.kinds import ResourceKind
    from decube.kube.watch_stream.messages import WatchRequest, WatchSpec
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.serving.rest.cluster_routes import RouteCaller
    from decube.serving.rest.streams import Drain

_SPREAD_S_PER_NODE: Final = 0.004
_SPREAD_S_MAX: Final = 30.0
_STREAMS_PER_NODE_MAX: Final = 2
"""A further one ends the oldest, which an agent has usually left without closing it."""
_COPIES_MAX: Final = 8
"""Of a stream's watches with the content of one resource. Each buffers its initial events."""
_LOAD_WAIT_S_MAX: Final = 35.0
"""With `_CACHE_WAIT_S_MAX`, less than the minute for which an agent waits for the response."""
_CACHE_WAIT_S_MAX: Final = 20.0
_CACHE_RETRY_S: Final = 0.2
_BACKLOG_BYTES_MAX: Final = 16 * 1024 * 1024
_CHUNK_BYTES: Final = 64 * 1024
_WATCHES_PER_ITERATION: Final = 32
_STILL_READING: Final = "the server is still reading the store"
_ENDED: Final = StreamEvent("ENDED").encode()


class WatchStreamHandler:
    """Serves the watch streams of all agents."""

    def __init__(
        self,
        watch_caches: WatchCacheManager,
        reads: ReadHandler,
        access: ApiServerAccessControl,
        drain: Drain,
    ) -> None:
        self._watch_caches = watch_caches
        self._reads = reads
        self._access = access
        self._drain = drain
        self._views = SharedViews(watch_caches)
        self._wakeups = WatcherWakeupQueue()
        self._admission = asyncio.Lock()
        self._streams: dict[str, list[_Stream]] = {}

    async def handle(self, caller: RouteCaller, node: str, request: ApiRequest) -> ChunkedResponse:
        """Open a stream for a user who may act as a node's agent. Raises `StatusError`."""
        user = caller.user
        request.cleanup_callbacks.enter_context(self._reads.hold_watch_slot(user.name))
        watches = (await caller.read_body(StreamRequest)).watches

        def is_allowed(spec: WatchSpec) -> bool:
            return self._is_allowed(user, spec)

        stream = _Stream(self._views, self._wakeups, is_allowed)
        self._register(node, stream, request)
        request.reauthorize_parts = stream.end_denied_watches
        with interruptible() as end, self._drain.calls(end):
            await self._start_in_turn(stream, watches, request)
            return ChunkedResponse(stream.chunks(), is_endless=True)
        raise StatusError("ServiceUnavailable", "the server stops")

    async def _start_in_turn(
        self, stream: _Stream, watches: Sequence[WatchRequest], request: ApiRequest
    ) -> None:
        kinds: set[ResourceKind] = set()
        for watch in watches:
            with suppress(StatusError):
                kinds.add(view_type_of(watch.spec).kind)
        fresh = await self._wait_for_fresh_caches(kinds)
        async with self._admission:
            nodes = len(self._watch_caches.for_kind(NODES).cache)
            stream.open(min(nodes * _SPREAD_S_PER_NODE, _SPREAD_S_MAX))
            for index, watch in enumerate(watches):
                if index % _WATCHES_PER_ITERATION == 0:
                    await asyncio.sleep(0)
                # An agent that has given up waiting is in the queue again.
                if stream.is_interrupted or is_disconnected(request.scope):
                    break
                stream.start_watch(index, watch, fresh)

    def _register(self, node: str, stream: _Stream, request: ApiRequest) -> None:
        streams = self._streams.setdefault(node, [])
        streams.append(stream)
        for older in streams[:-_STREAMS_PER_NODE_MAX]:
            older.interrupt()

        def close() -> None:
            stream.close()
            streams.remove(stream)
            if not streams:
                del self._streams[node]

        request.cleanup_callbacks.callback(close)

    def _is_allowed(self, user: User, spec: WatchSpec) -> bool:
        query = {"fieldSelector": spec.field_selector, "labelSelector": spec.label_selector}
        try:
            target = ResourceRequest(view_type_of(spec).kind, "watch", spec.namespace)
            self._access.authorize(user, target, query)
        except StatusError:
            return False
        return True

    async def _wait_for_fresh_caches(self, kinds: Iterable[ResourceKind]) -> set[ResourceKind]:
        """Return the kinds whose caches have caught up with the store.

        Raises `StatusError` and `DecubeError`.
        """
        lagging, fresh = set(kinds), set()
        # Without polling: after a restart, thousands of streams wait here while the pods load.
        try:
            async with asyncio.timeout(_LOAD_WAIT_S_MAX):
                for watch_cache in [self._watch_caches.for_kind(kind) for kind in lagging]:
                    await watch_cache.wait_until_synced()
        except TimeoutError:
            raise StatusError("ServiceUnavailable", _STILL_READING) from None
        with suppress(TimeoutError):
            async with asyncio.timeout(_CACHE_WAIT_S_MAX):
                while lagging:
                    fresh |= await self._reads.find_fresh_caches(lagging)
                    if lagging := lagging - fresh:
                        await asyncio.sleep(_CACHE_RETRY_S)
        is_loading = any(not self._watch_caches.for_kind(kind).has_synced for kind in lagging)
        if is_loading or (lagging and not fresh):  # Lists of all agents would make that worse.
            raise StatusError("ServiceUnavailable", _STILL_READING)
        return fresh


class _Watch:
    """A watch of a stream, as a `Subscriber` of its view."""

    __slots__ = ("_stream", "flush", "index", "interrupt")

    def __init__(self, stream: _Stream, index: int) -> None:
        self._stream = stream
        self.index = index
        self.flush, self.interrupt = stream.notifier.notify, stream.interrupt

    def append(self, line: bytes) -> None:
        self._stream.append(self.index, line)


class _Stream:
    """The watches of one response, and the events that it has not sent yet.

    An agent that falls too far behind loses the stream, and catches up by its digests.
    """

    def __init__(
        self,
        views: SharedViews,
        wakeups: WatcherWakeupQueue,
        is_allowed: Callable[[WatchSpec], bool],
    ) -> None:
        self.notifier = WatcherNotifier(wakeups)
        self.is_interrupted = False
        self._views = views
        self._is_allowed = is_allowed
        self._watches: dict[_Watch, SharedView] = {}
        self._counts: Counter[str] = Counter()
        self._lines: deque[bytes] = deque()
        self._backlog_bytes = 0
        """Of the changes. The initial events do not count: a large cluster has more."""
        self._current_index = -1

    def open(self, spread_s: float) -> None:
        self._lines.append(StreamEvent("OPENED", spread_s=spread_s).encode())

    def start_watch(self, index: int, request: WatchRequest, fresh: set[ResourceKind]) -> None:
        """Buffer the initial events of a watch, or `ENDED`: its own request then gets the error."""
        spec, watch = request.spec, _Watch(self, index)
        lines = [_ENDED]
        self._counts[spec.resource] += spec.view != VERSION_VIEW
        is_within_limit = spec.view == VERSION_VIEW or self._counts[spec.resource] <= _COPIES_MAX
        if is_within_limit and self._is_allowed(spec) and view_type_of(spec).kind in fresh:
            try:
                view = self._watches[watch] = self._views.subscribe(spec, watch)
                lines = view.encode_difference(request.digests)
            except StatusError:
                self._unsubscribe(watch)
        self._select_watch(index)
        self._lines += lines

    def append(self, index: int, line: bytes) -> None:
        if self.is_interrupted:
            return
        if index != self._current_index:
            self._select_watch(index)
        self._lines.append(line)
        self._backlog_bytes += len(line)
        if self._backlog_bytes > _BACKLOG_BYTES_MAX:
            self.interrupt()

    def end_denied_watches(self) -> None:
        for watch, view in list(self._watches.items()):
            if not self._is_allowed(view.spec):
                self._unsubscribe(watch)
                watch.append(_ENDED)
                watch.flush()

    def interrupt(self) -> None:
        self.is_interrupted = True
        self._lines.clear()
        self.notifier.notify()

    def close(self) -> None:
        for watch in list(self._watches):
            self._unsubscribe(watch)

    async def chunks(self) -> AsyncGenerator[bytes]:
        while not self.is_interrupted:
            if self._lines:
                yield self._take_chunk()
                if self._lines:
                    await asyncio.sleep(0)  # `send` does not wait for a fast client.
            elif not await self.notifier.wait(keepalive_delay_s(KEEPALIVE_S)):
                yield b"\n"

    def _take_chunk(self) -> bytes:
        taken, size = [], 0
        while self._lines and size < _CHUNK_BYTES:
            taken.append(self._lines.popleft())
            size += len(taken[-1])
        self._backlog_bytes = max(0, self._backlog_bytes - size)
        return b"".join(taken)

    def _select_watch(self, index: int) -> None:
        self._current_index = index
        self._lines.append(b'{"type":"WATCH","index":%d}\n' % index)

    def _unsubscribe(self, watch: _Watch) -> None:
        if (view := self._watches.pop(watch, None)) is not None:
            self._views.unsubscribe(view, watch)
