"""What the executor and its guard say to each other: JSON lines over a Unix socket.

The executor sends, with the `id` of an attempt:

| `do` | with | effect |
|---|---|---|
| `lease` | `stop_at`, `kill_at` | moves the end of the lease, in seconds since the boot |
| `start` | `StartFields` | starts a job |
| `stop` | `cause`, `grace_s` | ends a job: SIGTERM, after the grace SIGKILL |
| `forget` | | deletes the files of an ended attempt |

The guard answers a new connection with one `found` for each attempt that it knows, and then
`ready`. After that it reports events: `started`, `log` with the size of the log in `bytes`, and
`ended` with the fields of `End`. A guard that cannot run jobs answers `refused` with a `message`
and a `hint`, and ends.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final, Literal, TypedDict

if TYPE_CHECKING:
    import socket
    from collections.abc import Iterable

Message = dict[str, Any]
Cause = Literal[
    "exit", "timeout", "cancelled", "replaced", "lease", "stopped", "not_started", "vanished"
]
"""Why an attempt ended. `lease`: it was stopped with the lease. `stopped`: its executor stops.
`vanished`: the guard was killed or the machine restarted, and the result is not known."""
READ_BYTES: Final = 1 << 16


class StartFields(TypedDict):
    """A job to start. `secrets` are the bytes to mask, as Latin-1; 0 means no limit.

    The guard of processes ignores `image`.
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


class End(TypedDict):
    """The result of an attempt. `exit_code` is None if its command did not start or vanished."""

    id: str
    cause: Cause
    exit_code: int | None
    reason: str
    started_at: str
    finished_at: str
    log_bytes: int
    keep: bool


def encode(messages: Iterable[Message]) -> bytes:
    """Return messages as lines."""
    return b"".join(json.dumps(message).encode() + b"\n" for message in messages)


class Lines:
    """Decodes messages from pieces of a stream."""

    def __init__(self) -> None:
        self._partial = b""

    def feed(self, data: bytes) -> list[Message]:
        """Return the messages that are complete now."""
        *lines, self._partial = (self._partial + data).split(b"\n")
        return [json.loads(line) for line in lines]


# MERGED The guard's end of the connection to its executor. It never waits for the executor.


class Connection:
    """Sends and receives messages. What the executor does not read yet is kept."""

    def __init__(self, accepted: socket.socket) -> None:
        accepted.settimeout(0)
        self._socket = accepted
        self._lines = Lines()
        self._unsent = b""

    def fileno(self) -> int:
        """Return the descriptor, for polling."""
        return self._socket.fileno()

    def receive(self) -> list[Message] | None:
        """Return messages, None if the executor has ended."""
        try:
            data = self._socket.recv(READ_BYTES)
        except BlockingIOError:
            return []
        except OSError:
            return None
        return self._lines.feed(data) if data else None

    def send(self, messages: Iterable[Message] = ()) -> bool:
        """Send messages, and return whether everything is sent. Otherwise call it again."""
        self._unsent += encode(messages)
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
