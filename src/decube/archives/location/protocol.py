"""The `Location` protocol: a minimal object store interface.

Keys are plain names joined by `/`. Operations raise `Unavailable` (try again), `Denied`,
`Unauthenticated`, `Exhausted` (no room), `Invalid` (a wrong setting) or `NotFound`, with a text
that names the location. `tests/integration/snapshots/test_locations.py` tests every kind of
location.
"""

from __future__ import annotations

from datetime import datetime  # noqa: TC003 - servers send `StoredObject` as JSON
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
    from pathlib import Path


IN_ARCHIVE_TIER: Final = "archive_tier"
"""The `reason` of `Unavailable` for an object that cannot be read until it is moved back."""
PEER_UNREACHABLE: Final = "peer_unreachable"
"""The `reason` of `Unavailable` from the directory of another server."""


class StoredObject(NamedTuple):
    """An object in a listing. `modified_at` comes from the location's clock, which can be wrong."""

    key: str
    size_bytes: int
    modified_at: datetime


class LocalFiles(Protocol):
    """A location whose objects are files that the engine reads and writes directly."""

    def path(self, key: str) -> Path:
        """Return the path of an object, whether it exists or not."""
        ...

    async def fill(self, key: str, fill: Callable[[Path], Awaitable[None]]) -> None:
        """Write an object atomically; the callback `fill` writes its temporary file."""
        ...


class Location(Protocol):
    """An object store for archives: a directory, or a prefix in a bucket."""

    @property
    def url(self) -> str:
        """The path or URL of the location, without secrets."""
        ...

    @property
    def range_bytes(self) -> int:
        """The best size of a range read, for an object that is read sequentially."""
        ...

    @property
    def files(self) -> LocalFiles | None:
        """Direct file access, if the objects are local files."""
        ...

    async def read(self, key: str, offset: int, length: int) -> bytes:
        """Read a part of an object; less at its end. Raises `NotFound`."""
        ...

    async def find(self, key: str) -> StoredObject:
        """Return the size and time of an object. Raises `NotFound`."""
        ...

    async def write(self, key: str, pieces: AsyncIterator[bytes]) -> None:
        """Write an object atomically and durably. Errors of `pieces` propagate unchanged."""
        ...

    async def list_folders(self, prefix: str) -> Sequence[str]:
        """Return the names directly below a prefix that have objects below them, unordered."""
        ...

    async def list_objects(self, prefix: str) -> Sequence[StoredObject]:
        """List all objects below a prefix, with unfinished ones where the location shows them."""
        ...

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete objects. Objects that do not exist are ignored."""
        ...
