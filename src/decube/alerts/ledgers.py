"""Keeps a ledger in the store and in a file, so that it survives when one of both is full.

The file has its blocks from the start and is overwritten in place, which needs no free space. It
counts only while the store has no later version, so a former leader never undoes its successor.
A write can take effect although it has failed, so a server recognizes its own version.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog
from msgspec.structs import replace

from decube.alerts.storage import LEDGER, decode_ledger, encode_ledger
from decube.alerts.types import Ledger
from decube.kit.errors import DecubeError, system_reason
from decube.kit.ids import RandomIds

if TYPE_CHECKING:
    from pathlib import Path

    from decube.alerts.storage import AlertStorage, Rows

STORE_TIMEOUT_S: Final = 5.0
_RESERVED_BYTES: Final = 256 << 10
_log = structlog.get_logger("decube.alerts")


class LocalLedger:
    """A ledger in a file. `open` reads it."""

    def __init__(self, file: Path) -> None:
        self.ledger = Ledger(id=RandomIds().uid(), writer=RandomIds().uid())
        self._file = file
        self._in_file = b""
        self._lock = asyncio.Lock()

    async def open(self) -> None:
        """Read the file, and reserve its space."""
        with suppress(OSError):
            self.ledger = (
                decode_ledger(await asyncio.to_thread(self._file.read_bytes)) or self.ledger
            )
        await self._save_file()

    async def save(self) -> bool:
        """Save changes as far as possible. Return False if another server has taken over."""
        async with self._lock:
            await self._save_file()
        return True

    async def _save_file(self) -> None:
        if (content := encode_ledger(self.ledger)) == self._in_file:
            return
        self._in_file = content
        try:
            await asyncio.to_thread(self._overwrite, content)
        except OSError as error:
            _log.warning("cannot save alerts", file=str(self._file), error=system_reason(error))

    def _overwrite(self, content: bytes) -> None:
        descriptor = os.open(self._file, os.O_WRONLY | os.O_CREAT, 0o600)
        try:
            os.pwrite(descriptor, content, 0)
            with suppress(OSError):
                os.posix_fallocate(descriptor, 0, _RESERVED_BYTES)
            os.fdatasync(descriptor)
        finally:
            os.close(descriptor)


class SharedLedger(LocalLedger):
    """The ledger of the cluster. Only the leader saves it, and each write is conditional."""

    def __init__(self, file: Path, storage: AlertStorage) -> None:
        super().__init__(file)
        self._storage = storage
        self._revision = -1
        self._in_store = b""

    def follow(self, rows: Rows) -> None:
        """Take the stored ledger, unless this one is its continuation."""
        revision, stored = rows.ledger_revision, rows.ledger
        if revision == self._revision:
            return
        self._revision, self._in_store = revision, encode_ledger(stored) if stored else b""
        if stored is None:
            return
        own = self.ledger
        if (stored.id, stored.writer, stored.version) == (own.id, own.writer, own.version + 1):
            own.version += 1  # The store did not confirm that write.
        elif stored.id != own.id or stored.version > own.version:
            self.ledger = replace(decode_ledger(self._in_store) or stored, writer=own.writer)

    async def save(self) -> bool:
        """Save changes as far as possible. Return False if another server has taken over."""
        async with self._lock:
            is_ours = True
            with suppress(DecubeError, TimeoutError):  # The store's failure is a problem itself.
                async with asyncio.timeout(STORE_TIMEOUT_S):
                    is_ours = await self._save_in_store()
            await self._save_file()
            return is_ours

    async def _save_in_store(self) -> bool:
        if encode_ledger(self.ledger) == self._in_store:
            return True
        successor = replace(self.ledger, version=self.ledger.version + 1)
        content = encode_ledger(successor)
        revision = await self._storage.write(LEDGER.replacing(self._revision, successor))
        if revision:
            self._revision, self._in_store = revision, content
            self.ledger.version += 1
        return bool(revision)
