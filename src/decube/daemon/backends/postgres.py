"""Follows the database of the backend `postgres`: its health, and how far the store has come.

The server records the position in its data directory. With that, the core notices a rollback at the
next start, and this module an unused database in the place of the store.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.clock import SystemClock
from decube.kit.errors import Corrupt, DecubeError
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.files import replace_file
from decube.store.types import Delete, KeyRange, RangeRequest, Txn, has_revision

if TYPE_CHECKING:
    from pathlib import Path

    from decube.store.front_end import FrontEndPort
    from decube.store.protocol import Store

POSITION_FILE: Final = "postgres-position.json"
_INTERVAL_S: Final = 2.0
_RESPONSE_S_MAX: Final = 5.0
_UNUSED_REVISION: Final = 1
_COUNT_KEYS: Final = RangeRequest(range=KeyRange(b"\0", b"\0"), count_only=True)
# It changes nothing, but needs the writer, and there is none while the database rejects writes.
_PROBE_KEY: Final = b"/decube/write-probe"
_EMPTY_WRITE: Final = Txn(
    compares=(has_revision(_PROBE_KEY, _UNUSED_REVISION),), success=(Delete(KeyRange(_PROBE_KEY)),)
)
# Longer than a takeover, which must not make all servers unhealthy.
_WITHOUT_WRITER_S_MAX: Final = 10.0
_CLOCK: Final = SystemClock()


class Position(msgspec.Struct, frozen=True):
    """What a server has last seen. Only the core understands `database`."""

    cluster_id: int = 0
    revision: int = _UNUSED_REVISION
    database: tuple[int, ...] = ()


def read_position(directory: Path) -> Position:
    """Return the position in a data directory, or that of an unused store. Raises `Corrupt`."""
    file = directory / POSITION_FILE
    try:
        return msgspec.json.decode(file.read_bytes(), type=Position)
    except FileNotFoundError:
        return Position()
    except (OSError, ValueError) as error:
        raise Corrupt(
            f"cannot read {file}, by which this server notices an older or empty database: {error}",
            hint="check that store.url names the right database, then delete the file",
        ) from error


async def wait_for_writer(store: Store) -> bool:
    """Return whether writes succeed, at the latest after the takeover from a failed server."""
    started_s = _CLOCK.monotonic_s()
    while not await _reaches_writer(store):
        if _CLOCK.monotonic_s() - started_s > _WITHOUT_WRITER_S_MAX:
            return False
        await _CLOCK.sleep(_INTERVAL_S)
    return True


async def _reaches_writer(store: Store) -> bool:
    try:
        async with asyncio.timeout(_RESPONSE_S_MAX):
            await store.txn(_EMPTY_WRITE)
    except TimeoutError, DecubeError:
        return False
    return True


class PostgresMonitor:
    """The result of the last probe of the store. `run` polls, so health checks never wait."""

    def __init__(
        self, port: FrontEndPort, store: Store, directory: Path, recorded: Position
    ) -> None:
        self._port = port
        self._store = store
        self._file = directory / POSITION_FILE
        self._recorded = recorded
        self._failure = ""
        self._is_full = False
        self._write_failure = ""

    def stopped(self) -> str:
        """Return why the store cannot be read or written, or ""."""
        return self._failure or self._write_failure

    def alarm(self) -> str:
        """Return `NOSPACE` if an operator has raised that alarm, or ""."""
        return "NOSPACE" if self._is_full else ""

    async def check_start(self, *, expects_data: bool) -> None:
        """Raise `StartFailure` if the database is empty, but this server has had a store."""
        status, recorded = await self._store.status(), self._recorded
        has_had_data = expects_data or recorded.revision > _UNUSED_REVISION
        is_other_store = status.cluster_id != recorded.cluster_id
        # Not by the revision: a dry run or a rejected restore has raised it, but written no key.
        if has_had_data and is_other_store and not (await self._store.range(_COUNT_KEYS)).count:
            otherwise = (
                "" if expects_data else f"; to start with an empty store, delete {self._file}"
            )
            raise StartFailure(
                "the database of store.url is empty, but this server has had a store",
                ExitCode.STORE_MISSING,
                hint="correct store.url, or restore a snapshot into that database: see "
                f"`decube manual postgresql#snapshots-and-migration`{otherwise}",
            )

    async def run(self) -> None:
        """Probe the store until cancelled."""
        written_s = _CLOCK.monotonic_s()
        while True:
            await self.poll()
            if await _reaches_writer(self._store):
                written_s, self._write_failure = _CLOCK.monotonic_s(), ""
            elif _CLOCK.monotonic_s() - written_s > _WITHOUT_WRITER_S_MAX:
                self._write_failure = (
                    "writes fail: PostgreSQL rejects them, or the etcd port of the server that "
                    "orders them cannot be used; see the log of this server"
                )
            await _CLOCK.sleep(_INTERVAL_S)

    async def poll(self) -> None:
        """Probe the store once, and record its position."""
        try:
            async with asyncio.timeout(_RESPONSE_S_MAX):
                status = await self._store.status()
        except TimeoutError, DecubeError:
            self._failure = "PostgreSQL cannot be used: the log of this server has the cause"
            return
        self._failure, self._is_full = "", status.is_full
        recorded = self._recorded
        if (status.cluster_id, status.revision) == (recorded.cluster_id, recorded.revision):
            return
        if (database := await self._port.postgres_position()) is not None:
            position = Position(status.cluster_id, status.revision, database)
            with suppress(OSError):  # A server with a full disk continues.
                await asyncio.to_thread(replace_file, self._file, msgspec.json.encode(position))
                self._recorded = position
