"""A watch on a remote store that resumes across broken gRPC streams.

A task reads the stream and puts whole revisions into a bounded queue. When the stream breaks, it
opens the next one at the first revision that is not in the queue yet. A consumer that does not read
fills the queue; the task then stops reading, and HTTP/2's flow control slows the server down.
Cancelling a consumer's `anext` loses nothing, because only the task uses the stream.

A store that was emptied, or restored without a higher revision, accepts the resumed watch and sends
nothing. The watch then ends with `Compacted`, so that its consumer relists. If the store has passed
that revision again, only its new cluster id shows the restore.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.kit.backoff import Backoff
from decube.kit.errors import Closed, Compacted, DecubeError, Denied, Internal, Unavailable
from decube.kit.grpc.status import RpcError
from decube.kit.tasks import wait_at_most
from decube.pb.etcd import rpc_pb2 as rpc
from decube.store.remote import methods
from decube.store.remote.calls import REQUIRE_LEADER
from decube.store.remote.errors import cancelled_watch_error, translate
from decube.store.remote.member import version_orders_watch_progress
from decube.store.remote.session import STREAM_TOKEN_AGE_S_MAX
from decube.store.types import KeyRange, RangeRequest, Revision, WatchBatch

if TYPE_CHECKING:
    from collections.abc import Iterable
    from types import TracebackType
    from typing import Self

    from decube._native import _WatchResponse
    from decube.kit.clock import Clock
    from decube.kit.grpc.transport import Stream
    from decube.store.remote.connection import Connection
    from decube.store.remote.member import Member
    from decube.store.remote.options import Metadata, RemoteOptions
    from decube.store.types import Event, WatchRequest

_PROGRESS_REQUEST: Final = methods.WATCH.encode(
    rpc.WatchRequest(progress_request=rpc.WatchProgressRequest())
)


class RemoteWatch:
    """A `Watch` and its context manager. Entering waits until the server has created the watch."""

    def __init__(
        self, connection: Connection, options: RemoteOptions, clock: Clock, request: WatchRequest
    ) -> None:
        self._connection = connection
        self._options = options
        self._clock = clock
        self._request = request
        # The first revision that is not complete yet; 0 until the server returned the current one.
        self._next_revision: int = request.start_revision
        # The highest revision that the store is known to have had.
        self._seen_revision = request.start_revision - 1 if request.is_resumed else 0
        self._cluster_id: int | None = None
        # Events of whole revisions that are about to be queued.
        self._complete: list[Event] = []
        # Events of a revision whose last fragment has not arrived yet.
        self._partial: list[Event] = []
        self._is_accepted = False
        self._was_denied = False
        self._wants_progress = asyncio.Event()
        self._queue: asyncio.Queue[WatchBatch | DecubeError] = asyncio.Queue(
            options.watch_queue_batches_max
        )
        self._failure: DecubeError | None = None
        self._accepted: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._reader: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        self._reader = asyncio.create_task(self._read_until_it_fails(), name="decube remote watch")
        try:
            await self._accepted
        except BaseException:
            await self._stop_reader_task()
            raise
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self._stop_reader_task()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchBatch:
        if self._failure is not None:
            raise self._failure
        item = await self._queue.get()
        if isinstance(item, DecubeError):
            self._failure = item
            raise item
        return item

    def request_progress(self) -> None:
        """Request a progress notification; see `Watch.request_progress`."""
        self._wants_progress.set()

    async def close(self) -> None:
        """End the watch because the store closes; its consumer gets `Closed` at once."""
        self._abort(Closed("the store was closed"))
        await self._stop_reader_task()

    def expire(self) -> None:
        """End the watch with `Compacted`, unless it does not have a revision yet."""
        if self._next_revision and self._failure is None:
            self._abort(Compacted("the store was restored", compact_revision=0))

    def _abort(self, failure: DecubeError) -> None:
        self._failure = failure
        if self._reader is not None:
            self._reader.cancel()
        if not self._accepted.done():
            self._accepted.set_exception(failure)
        with suppress(asyncio.QueueFull):
            self._queue.put_nowait(failure)

    async def _stop_reader_task(self) -> None:
        if self._reader is not None:
            self._reader.cancel()
            await asyncio.wait([self._reader])

    async def _read_until_it_fails(self) -> None:
        backoff = Backoff(self._options.backoff, clock=self._clock)
        deadline_s = self._clock.monotonic_s() + self._options.request_timeout_s
        while True:
            self._is_accepted = False
            try:
                await self._read_stream(deadline_s)
            except Unavailable as error:
                if self._is_accepted:
                    backoff.reset()
                delay_s = backoff.next_delay_s()
                retry_s = self._clock.monotonic_s() + delay_s
                # A cache's watch never gives up: its successor would not know the cluster id.
                if self._is_accepted or self._cluster_id is not None:
                    deadline_s = retry_s + self._options.watch_resume_timeout_s
                elif retry_s >= deadline_s:
                    await self._deliver_error(error)
                    return
                await self._clock.sleep(delay_s)
            except DecubeError as error:
                await self._deliver_error(error)
                return
            except Exception as error:  # noqa: BLE001 - the root of a task: its consumer waits
                internal = Internal(f"a watch failed: {type(error).__name__}: {error}")
                internal.__cause__ = error
                await self._deliver_error(internal)
                return

    async def _deliver_error(self, error: DecubeError) -> None:
        if self._accepted.done():
            await self._queue.put(error)
        else:
            self._accepted.set_exception(error)

    async def _read_stream(self, deadline_s: float) -> None:
        """Follow one stream until it breaks, which raises; the deadline applies to its start."""
        member = await self._connection.wait_for_connected_member(deadline_s)
        left_s = max(0.0, deadline_s - self._clock.monotonic_s())
        user = await member.session.metadata(left_s, age_s_max=STREAM_TOKEN_AGE_S_MAX)
        metadata = user + REQUIRE_LEADER
        progress: asyncio.Task[None] | None = None
        self._partial.clear()
        try:
            with member.stream(methods.WATCH, self._create_request(), metadata) as stream:
                async with asyncio.timeout(left_s):
                    created, *responses = await stream.read()
                    self._handle_created(created, member)
                    await self._reject_rollback(created[0], member, metadata)
                    if self._request.progress:
                        # Asked now, because the watch ends if the member is replaced.
                        status, _ = await member.status(user)
                        self._reject_other_cluster(status.header.cluster_id)
                        if version_orders_watch_progress(status.version):
                            progress = asyncio.create_task(self._request_progress(stream))
                while True:
                    await self._handle_responses(responses)
                    responses = await self._connection.until_fail_back(member, stream.read())
        except RpcError as error:
            self._connection.fail_over(member)
            if member.session.is_stale_token_error(error):
                raise Unavailable("etcd does not accept the token any more") from error
            raise translate(error) from error
        except (TimeoutError, Unavailable) as error:
            self._connection.fail_over(member)
            raise Unavailable(f"the watch was lost: {error}") from error
        finally:
            if progress is not None:
                progress.cancel()
                await asyncio.wait([progress])

    def _create_request(self) -> rpc.WatchRequest:
        return rpc.WatchRequest(
            create_request=rpc.WatchCreateRequest(
                key=self._request.range.key,
                range_end=self._request.range.end,
                start_revision=self._next_revision,
                prev_kv=self._request.prev_kv,
                # Always, because an idle watch can then resume after a compaction.
                progress_notify=True,
                fragment=True,
            )
        )

    def _handle_created(self, response: _WatchResponse, member: Member) -> None:
        revision, _, _, is_created, cancellation = response
        if cancellation is not None:
            failure = cancelled_watch_error(*cancellation)
            if isinstance(failure, Denied) and not self._was_denied:
                # The token may be older than the present users: try once with a new one.
                self._was_denied = True
                member.session.forget()
                raise Unavailable(failure.message)
            raise failure
        if not is_created:
            raise Unavailable("the store responded to a new watch with another message")
        if self._next_revision == 0:
            self._next_revision = revision + 1
        self._is_accepted, self._was_denied = True, False
        if not self._accepted.done():
            self._accepted.set_result(None)

    async def _reject_rollback(self, revision: int, member: Member, metadata: Metadata) -> None:
        """Raise `Compacted` if the store, and not only a lagging member, has lost revisions."""
        if revision < self._seen_revision:
            request = RangeRequest(
                range=KeyRange(self._request.range.key or b"\0"), count_only=True
            )
            revision = (await member.unary(methods.RANGE, request, metadata)).revision
        if revision < self._seen_revision:
            raise Compacted(
                f"the store went back from revision {self._seen_revision} to {revision}",
                compact_revision=0,
            )
        self._seen_revision = revision

    def _reject_other_cluster(self, cluster_id: int) -> None:
        """Raise `Compacted` if a cache's watch has resumed in another cluster."""
        if self._cluster_id not in (None, cluster_id):
            raise Compacted("the store has a new cluster id", compact_revision=0)
        if self._request.is_resumed:
            self._cluster_id = cluster_id

    async def _handle_responses(self, responses: list[_WatchResponse]) -> None:
        """Queue the events of responses that arrived together as one batch."""
        for revision, events, is_fragment, _, cancellation in responses:
            self._seen_revision = max(self._seen_revision, revision)
            if events:
                self._add_events(events, is_fragment=is_fragment)
                continue
            await self._queue_complete_events()
            if cancellation is not None:
                raise cancelled_watch_error(*cancellation)
            await self._handle_progress(revision)
        await self._queue_complete_events()

    def _add_events(self, events: Iterable[Event], *, is_fragment: bool) -> None:
        # Events that were delivered before a reconnect are not delivered twice.
        self._partial += [event for event in events if event.kv.mod_revision >= self._next_revision]
        whole = self._partial
        if is_fragment and whole:
            unfinished = whole[-1].kv.mod_revision
            whole = [event for event in whole if event.kv.mod_revision < unfinished]
        if whole:
            self._complete += whole
            self._next_revision = whole[-1].kv.mod_revision + 1
            self._partial = self._partial[len(whole) :]

    async def _queue_complete_events(self) -> None:
        events, self._complete = tuple(self._complete), []
        if events:
            await self._queue.put(WatchBatch(events[-1].kv.mod_revision, events))

    async def _handle_progress(self, revision: int) -> None:
        """Advance to a progress notification's revision, unless the watch starts later."""
        if revision + 1 < self._next_revision:
            return
        if self._request.progress:
            await self._queue.put(WatchBatch(Revision(revision)))
        self._next_revision = revision + 1

    async def _request_progress(self, stream: Stream[_WatchResponse]) -> None:
        """Send a progress request periodically, and whenever the consumer asks for one."""
        while True:
            await wait_at_most(self._wants_progress.wait(), self._options.watch_progress_interval_s)
            self._wants_progress.clear()
            stream.send_unless_blocked(_PROGRESS_REQUEST)
