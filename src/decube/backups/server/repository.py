"""A restic repository in a location, in the layout that plain restic reads."""

from __future__ import annotations

import hashlib
import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.backups.repositories import repository_password
from decube.backups.server.key_files import (
    MasterKey,
    encode_config,
    encode_key_file,
    new_master_key,
    open_key_file,
)
from decube.kit.errors import DecubeError, Denied, NotFound, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence
    from datetime import datetime

    from decube.archives.location.distributed import PeerDirectory
    from decube.archives.location.protocol import Location

FILE_NAME: Final = "[0-9a-f]{64}"
_KEY_FILE_BYTES_MAX: Final = 4096


class Secrets(NamedTuple):
    """The secrets that each repository must have a key for, and others that may open it."""

    current: tuple[str, ...]
    others: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return "Secrets()"


class Repository(NamedTuple):
    """The files below `folder`. Without `writable`, they are on another server."""

    files: Location | PeerDirectory
    writable: Location | None
    folder: str

    def key(self, kind: str, name: str = "") -> str:
        """Return the path of a file in the location, or of the directory of its kind."""
        parts = (self.folder, kind, name[:2] if kind == "data" else "", name)
        return "/".join(filter(None, parts))

    async def list(self, kind: str) -> dict[str, int]:
        """Return the sizes of the complete files of a kind, by name."""
        listed = await self.files.list_objects(self.key(kind))
        sizes = {stored.key.rpartition("/")[2]: stored.size_bytes for stored in listed}
        return {name: size for name, size in sizes.items() if re.fullmatch(FILE_NAME, name)}

    async def has(self, key: str) -> bool:
        """Return whether a file exists."""
        try:
            await self.files.find(key)
        except NotFound:
            return False
        return True

    async def write(self, key: str, pieces: AsyncIterator[bytes]) -> None:
        """Write a file atomically."""
        if self.writable is None:
            raise Unavailable(f"{self.folder} is on another server")
        await self.writable.write(key, pieces)

    async def unlock(self, secrets: Secrets, now: datetime, *, creates: bool) -> tuple[str, str]:
        """Return a password and the name of its key file. Raises `DecubeError`.

        Adds the key files that current secrets lack, and with `creates` a missing repository.
        """
        opened, master = await self._open_key_files(secrets)
        if master is None:
            if await self.list("keys") or await self.has(self.key("config")):
                raise Denied(
                    f"{self.folder} in the location is encrypted with another cluster secret: "
                    "see `decube manual application-backups#on-new-machines`"
                )
            if not creates:
                raise NotFound(f"the location has no repository {self.folder}")
            master = new_master_key()
        try:
            for password in self._passwords(secrets.current):
                if password not in opened:
                    content = encode_key_file(master, password, now)
                    name = hashlib.sha256(content).hexdigest()
                    await self.write(self.key("keys", name), _once(content))
                    opened[password] = name
        except DecubeError:
            if creates:  # A restore also works from a location that it cannot write.
                raise
        if creates and not await self.has(self.key("config")):
            await self.write(self.key("config"), _once(encode_config(master)))
        return next(iter(opened.items()))

    async def _open_key_files(self, secrets: Secrets) -> tuple[dict[str, str], MasterKey | None]:
        """Return the key file of each password that has one, and the master key."""
        opened, master = {}, None
        for name in await self.list("keys"):
            content = await self.files.read(self.key("keys", name), 0, _KEY_FILE_BYTES_MAX)
            for password in self._passwords((*secrets.current, *secrets.others)):
                if key := open_key_file(content, password):
                    opened[password], master = name, key
                    break
        return opened, master

    def _passwords(self, secrets: Sequence[str]) -> Sequence[str]:
        return [repository_password(secret, self.folder) for secret in dict.fromkeys(secrets)]


async def _once(content: bytes) -> AsyncIterator[bytes]:
    yield content
