"""Remembers revoked tokens outside an etcd, whose backup would bring them back.

The file has the ids of the tokens that were revoked through this server, one on each line. Ids are
random, so they hold for any backup. A token that is merely absent is never listed.
"""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final

import structlog

from decube.access.authentication.bearer_tokens.types import ID_LENGTH, TOKENS
from decube.kit.errors import system_reason
from decube.kit.files import replace_file_durably
from decube.store.pages import read_all
from decube.store.types import Delete, KeyRange, Txn

if TYPE_CHECKING:
    from pathlib import Path

    from decube.store.protocol import Store

_FILE: Final = "revoked-tokens"
_IDS_MAX: Final = 10_000
_ID: Final = re.compile(rf"[0-9a-f]{{{ID_LENGTH}}}")
_ROOT: Final = TOKENS.root.encode()
_log = structlog.get_logger("decube.access")


class RevocationList:
    """The most recently revoked tokens. A broken disk fails neither a revocation nor a start."""

    def __init__(self, directory: Path) -> None:
        self._file = directory / _FILE
        self._lock = asyncio.Lock()
        self._ids: list[bytes] = []
        try:
            self._ids = self._file.read_bytes().split()
        except FileNotFoundError:
            pass
        except OSError as error:
            self._log_file_error(error)

    async def add(self, token_id: str) -> None:
        """Record a revocation, unless the id is malformed."""
        if not _ID.fullmatch(token_id):
            return
        if token_id.encode() not in self._ids:
            self._ids.append(token_id.encode())
        del self._ids[:-_IDS_MAX]
        async with self._lock:
            content = b"\n".join(self._ids) + b"\n"
            try:
                await asyncio.to_thread(replace_file_durably, self._file, content)
            except OSError as error:
                self._log_file_error(error)

    async def enforce(self, store: Store) -> None:
        """Delete the listed tokens that the store has again. Store errors propagate."""
        if not (revoked := set(self._ids)):
            return
        async for row in read_all(store, TOKENS.scope()):
            if (token_id := row.key.removeprefix(_ROOT)) in revoked:
                await store.txn(Txn(success=(Delete(KeyRange(row.key)),)))
                _log.warning("a restored token was revoked again", id=token_id.decode())

    def _log_file_error(self, error: OSError) -> None:
        _log.error(
            "a restore of etcd can bring revoked tokens back",
            file=str(self._file),
            error=system_reason(error),
        )
