"""The messages between the leader and an agent: lines of JSON on a link that the agent opens.

The leader sends a task. The agent sends `Reached` after each step, and waits for `Proceed`, so that
all nodes advance together; it ends with a `Report`. Without the link, it stops and cleans up.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.backups.types import Owner, Volume
from decube.kit.errors import Invalid, Unavailable
from decube.kit.tasks import cancel_and_wait
from decube.kube.deleted_volumes.deletions import ClaimDeletion
from decube.kube.volume_kinds import ImageSpec

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine

_HEARTBEAT_S: Final = 5.0
_SILENCE_S_MAX: Final = 30.0
_LINE_BYTES_MAX: Final = 4 << 20
_PATH_BYTES_MAX: Final = 4000


class _Message(msgspec.Struct, frozen=True, tag=True):
    pass


class RepositoryAccess(msgspec.Struct, frozen=True):
    """Opens one repository on the leader's Kubernetes port, for one operation."""

    token: str
    password: str
    key_id: str
    ca_pem: str

    def __repr__(self) -> str:
        return "RepositoryAccess()"


class Hook(msgspec.Struct, frozen=True, kw_only=True):
    """The commands of a pod. After a failure of `before`, its `claims` are not saved."""

    pod: str
    pod_uid: str
    container: str
    before: tuple[str, ...]
    after: tuple[str, ...]
    timeout_s: float
    pause_s_max: float
    claims: tuple[str, ...]


class VolumeSource(msgspec.Struct, frozen=True):
    """A local volume to save, or the `directory` in it that stands for it.

    `parent` is its last consistent snapshot. `freeze_s_max` is 0 unless an annotation sets it.
    """

    claim: str
    volume: str
    directory: str = ""
    parent: str = ""
    freeze_s_max: float = 0.0


class VolumeTarget(msgspec.Struct, frozen=True):
    """A snapshot, and the local volume that gets its files. `is_new` if no pod can have it yet.

    With `replaced`, the files that it has now are kept as a deleted volume of that claim.
    """

    claim: str
    volume: str
    snapshot: str
    owner: Owner | None
    is_new: bool
    replaced: ClaimDeletion | None = None
    image: ImageSpec | None = None


class BackupTask(_Message, frozen=True):
    """Runs the hooks `before`, saves the volumes, and runs the hooks `after`.

    `agent/backups/instant.py` has the steps.
    """

    repository: RepositoryAccess
    namespace: str
    backup: str
    volumes: list[VolumeSource]
    hooks: list[Hook]


class HoldProbesTask(_Message, frozen=True):
    """Holds back the probes of a namespace, from the agent's `Reached` until the link ends."""

    namespace: str


class RestoreTask(_Message, frozen=True):
    """Restores into new directories, and then moves these into place: two steps.

    With `paths`, only those move, from the snapshot's path to the volume's.
    """

    repository: RepositoryAccess
    namespace: str
    volumes: list[VolumeTarget]
    paths: dict[str, str]
    overwrite: bool


class SendTask(_Message, frozen=True):
    """Reads the volumes of a move; `agent/backups/moves.py` has the order of the messages."""

    namespace: str
    volumes: list[VolumeSource]


class Usage(_Message, frozen=True):
    """What the volumes of a move occupy."""

    size_bytes: int
    files: int


class ReceiveTask(_Message, frozen=True):
    """Writes the volumes of a move into new local volumes with these names.

    In a conversion, the same agent sends them, and a disk image cannot fall back to a directory.
    """

    namespace: str
    volumes: list[str]
    usage: Usage
    images: dict[str, ImageSpec] = {}
    is_conversion: bool = False


class Pass(_Message, frozen=True):
    """Starts a copy of what has changed. The last one runs without pods."""

    is_last: bool


class Chunk(_Message, frozen=True):
    """Encoded changes of the volume with this index. `read_bytes` counts all passes."""

    volume: int
    changes: bytes
    read_bytes: int


class Reached(_Message, frozen=True):
    """The agent has finished a step. `must_repeat` asks all nodes for another attempt."""

    must_repeat: bool = False
    is_pausing: bool = False
    """Whether it freezes pods, or keeps them frozen, in its next step."""


class Proceed(_Message, frozen=True):
    """All nodes have finished the step. `must_repeat` if one of them has asked for that."""

    must_repeat: bool = False


class Progress(_Message, frozen=True):
    """The bytes of a volume that restic has processed, and those that it knows of."""

    claim: str
    done_bytes: int
    total_bytes: int
    stall: str = ""
    """Why it does not advance."""


class Report(_Message, frozen=True):
    """The end of a task."""

    volumes: list[Volume] = []
    errors: list[str] = []


_OfMoves = SendTask | ReceiveTask | Usage | Pass | Chunk
_Tasks = BackupTask | HoldProbesTask | RestoreTask
Message = _Tasks | Reached | Proceed | Progress | Report | _OfMoves


class LinkLost(Unavailable):
    """The other side has closed the link, or is silent."""


class MessageChannel[MessageT]:
    """One side of a link. `read` returns b"" at the end."""

    decoder: msgspec.json.Decoder[MessageT]

    def __init__(
        self,
        read: Callable[[], Awaitable[bytes]],
        write: Callable[[bytes], Awaitable[None]],
        peer: str,
    ) -> None:
        self._read, self._write, self._peer = read, write, peer
        self._received: asyncio.Queue[MessageT] = asyncio.Queue(16)

    async def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Do work that uses the channel. If the link fails, cancel it and raise `LinkLost`."""
        working = asyncio.ensure_future(work)
        tasks = working, *map(asyncio.ensure_future, (self._read_lines(), self._send_heartbeats()))
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            if not working.done():
                raise LinkLost(f"the connection to {self._peer} was lost")
            return working.result()
        finally:
            await cancel_and_wait(*tasks)

    async def send(self, message: MessageT) -> None:
        """Send a message."""
        await self._write(msgspec.json.encode(message) + b"\n")

    async def receive(self) -> MessageT:
        """Return the next message."""
        return await self._received.get()

    async def _read_lines(self) -> None:
        rest = b""
        while len(rest) < _LINE_BYTES_MAX:
            async with asyncio.timeout(_SILENCE_S_MAX):
                if not (chunk := await self._read()):
                    return
            *lines, rest = (rest + chunk).split(b"\n")
            for line in filter(None, lines):
                await self._received.put(self.decoder.decode(line))

    async def _send_heartbeats(self) -> None:
        while True:
            await asyncio.sleep(_HEARTBEAT_S)
            await self._write(b"\n")


class Channel(MessageChannel[Message]):
    """One side of a link for backups, restores and moves."""

    decoder = msgspec.json.Decoder(Message)


def relative_path(text: str) -> str:
    """Return a path below a volume's top without redundant parts. Raises `Invalid`."""
    parts = [part for part in text.split("/") if part not in ("", ".")]
    if not parts or ".." in parts or "\0" in text or len(text.encode()) > _PATH_BYTES_MAX:
        raise Invalid(f"{text[:100]!r} is no path in a volume, such as uploads/logo.png")
    return "/".join(parts)
