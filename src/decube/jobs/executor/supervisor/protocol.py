"""The protocol between an executor and its supervisor: JSON lines over a Unix socket.

The executor sends commands, with the `id` of an attempt:

| `do` | with | effect |
|---|---|---|
| `lease` | `stop_at`, `kill_at` | sets the deadlines of the lease, in seconds since boot |
| `start` | `StartRequest` | starts a job |
| `stop` | `cause`, `grace_s` | stops a job: SIGTERM, then SIGKILL after the grace period |
| `forget` | | deletes the files of an ended attempt |

On a new connection, the supervisor sends one `found` event for each attempt that it knows, and then
`ready`. Later events are `started`, `log` with the log's size in `bytes`, and `ended` with an
`AttemptResult`. A supervisor that cannot run jobs sends `refused` with a `message` and a `hint`,
and exits.

The two sides can be of different releases, so no name in a message may change.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final, Literal, NotRequired, TypedDict

if TYPE_CHECKING:
    import socket
    from collections.abc import Iterable

Message = dict[str, Any]
EndCause = Literal[
    "exit", "timeout", "cancelled", "replaced", "lease", "stopped", "not_started", "vanished"
]
"""Why an attempt ended. `lease`: the executor's lease expired. `stopped`: the executor shut down.
`vanished`: the supervisor was killed or the machine rebooted, so the result is unknown."""
READ_BYTES: Final = 1 << 16
READY: Final[Message] = {"event": "ready", "has_secret_files": True, "isolates": True}
"""The last event for a new connection. It names what older supervisors would silently ignore."""


class Sandbox(TypedDict):
    """The uid and user name of a team's job, and the files that it must not read."""

    uid: int
    user: str
    hidden: list[str]


class PrivateMounts(TypedDict):
    """The mounts of a job that keeps its user: the files that it must not read, and its `/tmp`."""

    hidden: list[str]
    has_own_temporary_files: bool


class StartRequest(TypedDict):
    """The executor's command to the supervisor to start a job. A limit of 0 means none.

    The runtime `process` gets no `image`. The variables in `secret_files` are passed as files.
    Only a team's job has a `namespace`, and as a process also a `sandbox`. A `group` becomes the
    primary one of a process, which keeps all groups of its user. Others can have `mounts`.
    `directory` replaces the empty working directory, or that of the image.
    """

    id: str
    image: str
    command: list[str]
    environment: dict[str, str]
    secrets: list[str]
    keep: bool
    timeout_s: float
    log_bytes_max: int
    memory_bytes: int
    cpus: float
    directory: NotRequired[str]
    secret_files: NotRequired[list[str]]
    namespace: NotRequired[str]
    sandbox: NotRequired[Sandbox]
    group: NotRequired[int]
    mounts: NotRequired[PrivateMounts]


class AttemptResult(TypedDict):
    """The result of an attempt. `exit_code` is None if it never started or its end is unknown.

    The log is the `log_bytes` of its file, and then `log_tail`, in Latin-1, if the file lacks that.
    """

    id: str
    cause: EndCause
    exit_code: int | None
    reason: str
    started_at: str
    finished_at: str
    log_bytes: int
    keep: bool
    log_tail: NotRequired[str]


def encode_messages(messages: Iterable[Message]) -> bytes:
    """Encode messages as JSON lines."""
    return b"".join(json.dumps(message).encode() + b"\n" for message in messages)


class MessageDecoder:
    """Decodes JSON lines from the chunks of a byte stream."""

    def __init__(self) -> None:
        self._partial = b""

    def feed(self, data: bytes) -> list[Message]:
        """Add a chunk, and return the messages that it completes."""
        *lines, self._partial = (self._partial + data).split(b"\n")
        return [json.loads(line) for line in lines]


class ExecutorConnection:
    """The supervisor's non-blocking end of the socket, with a buffer for unsent messages."""

    def __init__(self, accepted: socket.socket) -> None:
        accepted.settimeout(0)
        self._socket = accepted
        self._lines = MessageDecoder()
        self._unsent = b""

    def fileno(self) -> int:
        """Return the descriptor, for polling."""
        return self._socket.fileno()

    def receive(self) -> list[Message] | None:
        """Return the available messages, or None if the executor has disconnected."""
        try:
            data = self._socket.recv(READ_BYTES)
        except BlockingIOError:
            return []
        except OSError:
            return None
        return self._lines.feed(data) if data else None

    def send(self, messages: Iterable[Message] = ()) -> bool:
        """Buffer and send messages. Return False if some are left, for a later call to send."""
        self._unsent += encode_messages(messages)
        if self._unsent:
            try:
                self._unsent = self._unsent[self._socket.send(self._unsent) :]
            except BlockingIOError:
                return False
            except OSError:  # the executor has ended: the next `receive` returns None
                self._unsent = b""
        return not self._unsent

    def close(self) -> None:
        """Close the connection."""
        self._socket.close()
