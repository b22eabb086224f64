"""The part of the stub `_native.pyi` that describes gRPC. No such module exists at run time."""

# ruff: noqa: PYI021 - this stub is the module's documentation; stubtest compares both

from pathlib import Path
from typing import Protocol, Self, final

# path, message, metadata, timeout in seconds, size limit of a response
type _Request = tuple[str, bytes, tuple[tuple[str, str], ...], float | None, int]
type _Outcome = (
    # of `connect`
    GrpcChannel
    # of `unary`: the message and the initial metadata
    | tuple[bytes, list[tuple[str, str]]]
    # of any task; its last outcome
    | GrpcError
    # of `stream`: any number of messages, then None
    | bytes
    | None
)

class GrpcError(Exception):
    """A failed call: `args` is the status code, its message, and whether it may have been sent."""

    args: tuple[int, str, bool]

class _ConnectOptions(Protocol):
    """See `decube.kit.grpc.transport.ConnectOptions`."""

    @property
    def host(self) -> str: ...
    @property
    def port(self) -> int: ...
    @property
    def tls(self) -> TlsConnector | None: ...
    @property
    def server_name(self) -> str | None: ...
    @property
    def timeout_s(self) -> float: ...
    @property
    def keep_alive_interval_s(self) -> float: ...
    @property
    def keep_alive_timeout_s(self) -> float: ...

@final
class TlsConnector:
    """The trusted CAs, and a client's certificate chain and key, all in PEM format."""

    def __new__(cls, cas: bytes, pair: tuple[bytes, bytes] | None) -> Self:
        """Parse them. Kinds: `bad_argument` (ca_file, cert_file, key_file)."""

@final
class GrpcClient:
    """A thread that runs connections and calls as tasks. Dropping it closes it."""

    def __new__(cls) -> Self:
        """Start the thread. Raises `OSError`."""

    def fileno(self) -> int:
        """Return a descriptor that is readable when `take` has outcomes."""

    def take(self) -> list[tuple[int, _Outcome]]:
        """Take all outcomes with their tickets, oldest first."""

    def flush(self) -> None:
        """Start the tasks that were created since the last call. Until then, they do nothing."""

    def connect(self, ticket: int, options: _ConnectOptions) -> GrpcTask:
        """Start to connect."""

    def connect_unix(self, ticket: int, path: Path, timeout_s: float) -> GrpcTask:
        """Start to connect to a Unix socket."""

    def unary(self, ticket: int, channel: GrpcChannel, request: _Request) -> GrpcTask:
        """Start a unary call."""

    def repeat(self, ticket: int, channel: GrpcChannel, request: _Request, count: int) -> GrpcTask:
        """Start to make a unary call `count` times, many at once, without the responses."""

    def stream(
        self, ticket: int, channel: GrpcChannel, request: _Request, is_bidirectional: bool
    ) -> tuple[GrpcTask, GrpcStream]:
        """Start a stream. Unless it is bidirectional, the first message is the only one."""

    def close(self) -> None:
        """End all tasks without outcomes, close the sockets, and join the thread. Idempotent."""

@final
class GrpcChannel:
    """An HTTP/2 connection. It closes when this object and all its calls are gone."""

    @property
    def is_ready(self) -> bool:
        """Whether it accepts new calls. Once false, it stays so."""

@final
class GrpcTask:
    """A running task of a client."""

    def cancel(self) -> None:
        """End the task and cancel its call. Earlier outcomes can still arrive."""

@final
class GrpcStream:
    """The controls of a stream."""

    def send_unless_blocked(self, message: bytes) -> None:
        """Send a message. It is dropped if the stream has ended, or the server does not read."""

    def mark_read(self) -> None:
        """Report that the delivered messages were read. The stream pauses at 1 MiB of others."""
