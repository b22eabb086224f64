"""Remembers revoked tokens and retired machines outside an etcd, whose backup would revive them.

The file has the ids of the tokens that were revoked through this server, one on each line. Ids are
random, so they hold for any backup. A token that is merely absent is never listed. A second file
has the machines that were retired through this server, each as `NAME=GENERATION`.
"""

from __future__ import annotations

import asyncio
import re
from typing import TYPE_CHECKING, Final

import structlog

from decube.access.authentication.bearer_tokens.types import ID_LENGTH, TOKENS
from decube.access.retired_machines import RETIRED_MACHINES, decode_generation, raise_generation
from decube.kit.errors import system_reason
from decube.kit.files import replace_file_durably
from decube.store.pages import read_all
from decube.store.types import Delete, KeyRange, Txn

if TYPE_CHECKING:
    from pathlib import Path

    from decube.store.protocol import Store

_FILE: Final = "revoked-tokens"
_MACHINES_FILE: Final = "retired-machines"
_MACHINE: Final = re.compile(rb"([\w.:%~-]+)=([0-9]{1,19})")
_IDS_MAX: Final = 10_000
_ID: Final = re.compile(rf"[0-9a-f]{{{ID_LENGTH}}}")
_ROOT: Final = TOKENS.root.encode()
_log = structlog.get_logger("decube.access")


class RevocationList:
    """The most recently revoked tokens. A broken disk fails neither a revocation nor a start."""

    def __init__(self, directory: Path) -> None:
        self._file = directory / _FILE
        self._lock = asyncio.Lock()
        self._ids = _read_lines(self._file)
        self._machines_file = directory / _MACHINES_FILE
        self._machines = _read_lines(self._machines_file)

    async def add(self, token_id: str) -> None:
        """Record a revocation, unless the id is malformed."""
        if not _ID.fullmatch(token_id):
            return
        if token_id.encode() not in self._ids:
            self._ids.append(token_id.encode())
        await self._save(self._file, self._ids)

    async def add_machine(self, name: str, generation: int) -> None:
        """Record a retirement."""
        self._machines.append(f"{name}={generation}".encode())
        await self._save(self._machines_file, self._machines)

    async def _save(self, file: Path, lines: list[bytes]) -> None:
        del lines[:-_IDS_MAX]
        async with self._lock:
            try:
                await asyncio.to_thread(replace_file_durably, file, b"\n".join(lines) + b"\n")
            except OSError as error:
                _log_file_error(file, error)

    async def enforce(self, store: Store) -> None:
        """Repeat the listed revocations that the store lacks. Store errors propagate."""
        await self._retire_machines(store)
        if not (revoked := set(self._ids)):
            return
        async for row in read_all(store, TOKENS.scope()):
            if (token_id := row.key.removeprefix(_ROOT)) in revoked:
                await store.txn(Txn(success=(Delete(KeyRange(row.key)),)))
                _log.warning("a restored token was revoked again", id=token_id.decode())

    async def _retire_machines(self, store: Store) -> None:
        if not self._machines:
            return
        stored = {
            row.key.removeprefix(RETIRED_MACHINES): decode_generation(row.value)
            async for row in read_all(store, KeyRange.prefix(RETIRED_MACHINES))
        }
        for match in filter(None, map(_MACHINE.fullmatch, tuple(self._machines))):
            if stored.get(match[1], 0) < int(match[2]):
                await raise_generation(store, match[1].decode(), int(match[2]))
                _log.warning("a retired machine was locked out again", name=match[1].decode())


def _read_lines(file: Path) -> list[bytes]:
    try:
        return file.read_bytes().split()
    except FileNotFoundError:
        return []
    except OSError as error:
        _log_file_error(file, error)
        return []


def _log_file_error(file: Path, error: OSError) -> None:
    _log.error(
        "a restore of etcd can bring revoked tokens back",
        file=str(file),
        error=system_reason(error),
    )
