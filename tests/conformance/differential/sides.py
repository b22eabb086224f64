"""Sends requests to one of the two servers, and removes values from its responses that may differ.

These are tokens, ids of cluster and member, raft's term and index, sizes, the remaining time of
leases, and the order of a lease's keys and of leases.
"""

from __future__ import annotations

import queue
import threading
from typing import TYPE_CHECKING, Any

import grpc
from tests.conformance.differential.turns import key_of
from tests.support.pb.etcd.election_pb2_grpc import ElectionStub
from tests.support.pb.etcd.lock_pb2_grpc import LockStub
from tests.support.pb.etcd.rpc_pb2_grpc import (
    AuthStub,
    KVStub,
    LeaseStub,
    MaintenanceStub,
    WatchStub,
)

from decube.pb.etcd import rpc_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType
    from typing import Self

    from google.protobuf.message import Message
    from tests.conformance.differential.requests import Step

CALL_SECONDS_MAX = 30.0
RETRY_SECONDS = 0.02
_MASKED = {"cluster_id", "member_id", "raft_term", "token"}
_ROOT = pb.AuthenticateRequest(name="root", password="one")  # noqa: S106 - of tests

Metadata = tuple[tuple[str, str], ...]

ResponseText = str
"""A response or an error as text, without values that may differ."""


class Side:
    """One server."""

    def __init__(self, address: str) -> None:
        self._channel = grpc.insecure_channel(address)
        self._stubs: dict[str, Any] = {
            "Auth": AuthStub(self._channel),
            "KV": KVStub(self._channel),
            "Lease": LeaseStub(self._channel),
            "Lock": LockStub(self._channel),
            "Election": ElectionStub(self._channel),
            "Maintenance": MaintenanceStub(self._channel),
        }
        self._watch_stub = WatchStub(self._channel)
        self.watchers: list[Watcher] = []
        self._tokens: dict[str, str] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """End the watchers and close the connection."""
        for watcher in self.watchers:
            watcher.end()
        self._channel.close()

    def run(self, step: Step) -> tuple[ResponseText, Message | None]:
        """Run a step; return the response as text, and as a message unless it is an error."""
        if step.call == "KV.Compact":
            for watcher in self.watchers:
                watcher.catch_up()
        reply, response = self.call(step)
        if step.call == "Auth.Authenticate" and response is not None:
            self._tokens[step.request.name] = response.token  # type: ignore[attr-defined]
        return reply, response

    def call(self, step: Step) -> tuple[ResponseText, Message | None]:
        """Send the request of a step."""
        service, _, method = step.call.partition(".")
        call = getattr(self._stubs[service], method)
        options = {"timeout": CALL_SECONDS_MAX, "metadata": self.metadata(step.user)}
        try:
            if method == "LeaseKeepAlive":
                response = next(iter(call(iter([step.request]), **options)))
            elif method == "RangeStream":
                chunks = list(call(step.request, **options))
                return "\n".join(shown(chunk) for chunk in chunks), chunks[-1].range_response
            else:
                response = call(step.request, **options)
        except grpc.RpcError as error:
            return f"{error.code()}: {error.details()}", None  # type: ignore[attr-defined]
        return shown(response), response

    def watch(self, create: pb.WatchCreateRequest, user: str = "") -> None:
        """Open a watcher on a separate stream, and wait for its first response.

        Ours end when authentication is enabled later, so none is opened for a user before that.
        """
        if user and not self._stubs["Auth"].AuthStatus(pb.AuthStatusRequest()).enabled:
            return
        self.watchers.append(Watcher(self._watch_stub, create, self.metadata(user)))

    def revision(self) -> int:
        """Return the current revision."""
        return int(self._read_as_root(pb.RangeRequest(key=b"k")).header.revision)

    def would_wait(self, step: Step) -> bool:
        """Return whether a call that locks or campaigns would wait for another client."""
        request: Any = step.request
        prefix = request.name + b"/"
        found = self._read_as_root(pb.RangeRequest(key=prefix, range_end=request.name + b"0"))
        return any(kv.key != key_of(request.name, request.lease) for kv in found.kvs)

    def _read_as_root(self, request: pb.RangeRequest) -> pb.RangeResponse:
        """Read with a new token, which changes none of those that are compared."""
        metadata: Metadata = ()
        if self._stubs["Auth"].AuthStatus(pb.AuthStatusRequest()).enabled:
            metadata = (("token", self._stubs["Auth"].Authenticate(_ROOT).token),)
        response: pb.RangeResponse = self._stubs["KV"].Range(
            request, timeout=CALL_SECONDS_MAX, metadata=metadata
        )
        return response

    def metadata(self, user: str) -> Metadata:
        """Return the last token of a user, if there is one."""
        return (("token", self._tokens[user]),) if user in self._tokens else ()


class Watcher:
    """A watch stream with one watcher; a thread collects the responses."""

    def __init__(
        self, stub: WatchStub, create: pb.WatchCreateRequest, metadata: Metadata = ()
    ) -> None:
        self._create = create
        self._requests: queue.SimpleQueue[pb.WatchRequest | None] = queue.SimpleQueue()
        self._requests.put(pb.WatchRequest(create_request=create))
        self._responses: list[pb.WatchResponse] = []
        self._arrived = threading.Condition()
        self._call = stub.Watch(iter(self._requests.get, None), metadata=metadata)
        self._thread = threading.Thread(target=self._collect, daemon=True)
        self._thread.start()
        self._wait(lambda: bool(self._responses))
        self._reads_history = True

    def catch_up(self) -> None:
        """Wait for the events up to the watcher's creation.

        A compaction before that would end the watcher at a moment that depends on the server. (A
        real etcd processes watchers that read history ten times a second, so later steps need not
        wait.)
        """
        if self._reads_history:
            self.history(self._responses[0].header.revision)
            self._reads_history = False

    def history(self, revision: int) -> list[str]:
        """Return all events up to a revision, after a progress notice for it.

        A watcher from a future revision gets nothing, not even progress notices.
        """
        silent = self._create.start_revision > revision
        if not silent and not any(response.canceled for response in self._responses):
            self._wait(lambda: self._has_progress(revision), request=pb.WatchProgressRequest())
        controls = [shown(r) for r in self._responses if r.created or r.canceled]
        return controls + [
            shown(event) for response in self._responses for event in response.events
        ]

    def end(self) -> None:
        """Close the stream."""
        self._requests.put(None)
        self._call.cancel()
        self._thread.join(CALL_SECONDS_MAX)

    def _has_progress(self, revision: int) -> bool:
        return any(
            response.canceled or (response.watch_id == -1 and response.header.revision >= revision)
            for response in self._responses
        )

    def _collect(self) -> None:
        try:
            for response in self._call:
                with self._arrived:
                    self._responses.append(response)
                    self._arrived.notify_all()
        except grpc.RpcError:
            pass

    def _wait(
        self, condition: Callable[[], bool], request: pb.WatchProgressRequest | None = None
    ) -> None:
        """Wait, and repeat the request, which a server ignores while its watcher reads history."""
        with self._arrived:
            for _ in range(round(CALL_SECONDS_MAX / RETRY_SECONDS)):
                if request is not None:
                    self._requests.put(pb.WatchRequest(progress_request=request))
                if self._arrived.wait_for(condition, RETRY_SECONDS):
                    return
            raise AssertionError(f"{self._create} is silent after {self._responses}")


def shown(message: Message) -> ResponseText:
    """Write a message without values that may differ."""
    masked = type(message)()
    masked.CopyFrom(message)
    _mask(masked)
    return f"{masked.DESCRIPTOR.name} {str(masked).replace(chr(10), ' ')}"


def _mask(message: Any) -> None:  # noqa: ANN401 - any message
    for field, value in message.ListFields():
        if field.name in _MASKED:
            message.ClearField(field.name)
        elif field.message_type is not None:
            for inner in value if field.is_repeated else [value]:
                _mask(inner)
    if isinstance(message, pb.LeaseTimeToLiveResponse):
        message.TTL = min(message.TTL, 1)
        message.keys.sort()
    elif isinstance(message, pb.LeaseLeasesResponse):
        message.leases.sort(key=lambda lease: lease.ID)
