"""A watch on the embedded engine.

The engine has the queue, which is bounded: a watcher with a slow consumer reads history instead.
`anext` takes events and returns them without awaiting in between, so cancelling it loses nothing.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import TYPE_CHECKING

from decube import _native
from decube.kit.errors import Closed, Compacted, DecubeError
from decube.store.embedded.errors import translate
from decube.store.types import Revision, WatchBatch

if TYPE_CHECKING:
    from typing import Self

    from decube.store.types import WatchRequest

# An unsynced watcher reads history on the event loop, in slices.
TAKE_BYTES_MAX = 256 * 1024


class EmbeddedWatch:
    """A `Watch` on the embedded engine, which the store creates, wakes and closes."""

    def __init__(self, native: _native.Watch, request: WatchRequest) -> None:
        self._native = native
        self._request = request
        self._batches: deque[WatchBatch] = deque()
        self._failure: DecubeError | None = None
        self._wake = asyncio.Event()
        self._idle = True

    @property
    def id(self) -> int:
        """The id that the engine reports when the watch has events."""
        return self._native.id

    def wake(self) -> None:
        """Wake the task that waits for this watch's events."""
        self._wake.set()

    def request_progress(self) -> None:
        """Request a progress notification; see `Watch.request_progress`."""
        if self._failure is None:
            self._native.request_progress()

    def close(self, failure: DecubeError | None = None) -> None:
        """End the watch. A waiting consumer raises `failure`."""
        self._failure = failure or Closed("the watch was closed")
        self._batches.clear()
        self._native.close()
        self._wake.set()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchBatch:
        has_waited = False
        while not self._batches:
            if self._failure is not None:
                raise self._failure
            self._wake.clear()
            if not self._take_engine_events():
                await self._wake.wait()
                has_waited = True
            elif not has_waited:
                # A watcher with much history must not block the event loop.
                await asyncio.sleep(0)
        return self._batches.popleft()

    def _take_engine_events(self) -> bool:
        try:
            items = self._native.take(TAKE_BYTES_MAX)
        except _native.StoreError as error:
            self._failure = translate(error)
            return True
        for item in items:
            self._handle_engine_item(item)
        return bool(items)

    def _handle_engine_item(self, item: _native._WatchItem) -> None:
        match item:
            case ("events", events):
                self._idle = False
                self._batches.append(WatchBatch(events[-1].kv.mod_revision, events))
            case ("progress", revision):
                self._batches.append(WatchBatch(Revision(revision)))
            case ("compacted", compact_revision):
                self._failure = Compacted(
                    "required revision has been compacted", compact_revision=compact_revision
                )
            case ("closed",):
                self._failure = Closed("the store was closed")
            case ("failed", error):
                self._failure = translate(error)

    def report_progress(self) -> None:
        """Request a progress notification if there were no events since the last call."""
        if self._request.progress:
            if self._idle:
                self.request_progress()
            self._idle = True
