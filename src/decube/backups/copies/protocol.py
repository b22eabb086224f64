"""The requests to an agent about the copies that it holds, on a link that the agent opens.

Each frame has its length in front. A request gets one `Reply`. After the reply to `Write` follow
frames with the content, an empty frame, and a second reply.

A key begins with the name of a copy, which is a folder with the layout of a location.
"""

from __future__ import annotations

import asyncio
from http import HTTPStatus
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.kit.errors import Corrupt, DecubeError, Exhausted, NotFound, Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

FOLDER: Final = "copies"
"""In the agent's data directory; also the `query` of the request for a link."""
ACCEPTED: Final = HTTPStatus.ACCEPTED
"""The status of the link. An agent that holds no copies takes it for a backup, and says 200."""
PIECE_BYTES: Final = 1 << 20
SILENCE_S_MAX: Final = 60.0
_FRAME_BYTES_MAX: Final = 64 << 20
_LENGTH_BYTES: Final = 4
_ERRORS: Final[dict[str, type[DecubeError]]] = {
    "absent": NotFound,
    "full": Exhausted,
    "damaged": Corrupt,
}
_NAME: Final = "[A-Za-z0-9][A-Za-z0-9._-]{0,250}"

Name = Annotated[str, msgspec.Meta(pattern=rf"\A{_NAME}\Z")]
Key = Annotated[str, msgspec.Meta(pattern=rf"\A{_NAME}(/{_NAME}){{1,6}}\Z")]
Size = Annotated[int, msgspec.Meta(ge=0, le=1 << 53)]


class _Request(msgspec.Struct, frozen=True, tag=True):
    pass


class Survey(_Request, frozen=True):
    """Asks for the `Holdings`."""


class Read(_Request, frozen=True):
    """Asks for bytes of a file."""

    key: Key
    offset: Size
    length: Annotated[int, msgspec.Meta(ge=0, le=4 * PIECE_BYTES)]


class Find(_Request, frozen=True):
    """Asks for the `StoredObject` of a file."""

    key: Key


class Digest(_Request, frozen=True):
    """Asks for the SHA-256 of a file."""

    key: Key


class ListFolders(_Request, frozen=True):
    """Asks for the names of the folders in a folder."""

    prefix: Key


class ListObjects(_Request, frozen=True):
    """Asks for the `StoredObject` of each file below a folder."""

    prefix: Key


class Delete(_Request, frozen=True):
    """Deletes files."""

    keys: tuple[Key, ...]


class RequireRoom(_Request, frozen=True):
    """Fails unless this much fits on the disk. `what` begins the error's message."""

    what: str
    size_bytes: Size


class Write(_Request, frozen=True):
    """Writes a file, which exists only if its content has this hash."""

    key: Key
    size_bytes: Size
    sha256: str


class SetAside(_Request, frozen=True):
    """Moves a folder to the same path in another copy."""

    prefix: Key
    copy: Name


Request = (
    Survey
    | Read
    | Find
    | Digest
    | ListFolders
    | ListObjects
    | Delete
    | RequireRoom
    | Write
    | SetAside
)


class Holdings(msgspec.Struct, frozen=True):
    """The directory of a node's copies, their names, and the space for more."""

    directory: str
    copies: list[Name]
    spare_bytes: int


class Reply(msgspec.Struct, frozen=True):
    """The bytes of a file or a result in MessagePack; with an `error`, its message."""

    body: bytes = b""
    error: str = ""

    @classmethod
    def of_error(cls, error: DecubeError) -> Reply:
        """Return the reply that raises an error of the same kind."""
        kinds = (name for name, kind in _ERRORS.items() if isinstance(error, kind))
        return cls(error.message.encode(errors="replace"), next(kinds, "other"))

    def result(self, node: str) -> bytes:
        """Return the body, or raise the error."""
        if self.error:
            message = f"node {node}: {self.body[:1000].decode(errors='replace')}"
            raise _ERRORS.get(self.error, Unavailable)(message)
        return self.body


class Frames:
    """One side of a link. Its methods raise `OSError`, also after a long silence."""

    def __init__(
        self, read: Callable[[], Awaitable[bytes]], write: Callable[[bytes], Awaitable[None]]
    ) -> None:
        self._read, self._write = read, write
        self._buffer = bytearray()

    async def send(self, content: bytes) -> None:
        """Send a frame."""
        async with asyncio.timeout(SILENCE_S_MAX):
            await self._write(len(content).to_bytes(_LENGTH_BYTES) + content)

    async def receive(self) -> bytes:
        """Return the next frame."""
        length = int.from_bytes(await self._take(_LENGTH_BYTES))
        if length > _FRAME_BYTES_MAX:
            raise ConnectionError("a frame is too large")
        return await self._take(length)

    async def _take(self, length: int) -> bytes:
        while len(self._buffer) < length:
            async with asyncio.timeout(SILENCE_S_MAX):
                if not (chunk := await self._read()):
                    raise ConnectionError("the connection was closed")
            self._buffer += chunk
        taken = bytes(self._buffer[:length])
        del self._buffer[:length]
        return taken
