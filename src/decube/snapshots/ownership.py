"""Tells what this cluster has written to a shared location from what its original or a copy has.

A restored or cloned cluster has the ids and keys of its original. So each server has a random
*writer* id, which it puts into what it writes, and the cluster notes the time of each writer's
last write before it begins. Two signs show a copy:

* The data directory was restored, or is not on the disk and machine where its file was written.
  The server then forgets all writers.
* The location has something later from a writer than the cluster has noted. Two machines then use
  that id, and neither owns it any longer.

A mistake only keeps data longer.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.archives.location.earlier import CHANGE_DURATION
from decube.kit.errors import DecubeError
from decube.kit.files import replace_file_durably
from decube.kit.ids import RandomIds
from decube.kit.presence import path_exists
from decube.store.table import RowDamaged, Table

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.store.protocol import Store

WRITER_FILE: Final = "location-writer"
UNKNOWN_WRITER: Final = "unknown"
"""Marks what was written while the cluster could not note it. Nobody owns it."""
_log = structlog.get_logger("decube.snapshots")

Writers = dict[str, datetime]
"""The time of each writer's last write. The writer "" stands for releases without writers."""
WRITERS: Final = Table(b"/decube/location-writers", Writers, "the writers of snapshots").row()


class _Machine(msgspec.Struct, frozen=True):
    """What differs for a copied directory, and for a cloned virtual machine."""

    directory_inode: int
    machine_id: str
    hardware_addresses: frozenset[str]

    def is_same_as(self, other: _Machine) -> bool:
        own, others = self.hardware_addresses, other.hardware_addresses
        has_same_ids = self.directory_inode == other.directory_inode
        return (
            has_same_ids
            and self.machine_id == other.machine_id
            and (own == others or bool(own & others))
        )


class _State(msgspec.Struct):
    """The content of the file. `machine` is None in a restored directory."""

    machine: _Machine | None = None
    writer: str = msgspec.field(default_factory=lambda: RandomIds().request_id())
    writers: Writers = {}


def mark_as_copy(data_directory: Path) -> None:
    """Let the server of a restored directory own nothing that exists. Raises `OSError`."""
    replace_file_durably(data_directory / WRITER_FILE, msgspec.json.encode(_State()))


def is_marked_as_copy(data_directory: Path) -> bool:
    """Return whether a directory was restored, and its server has not used a location yet."""
    with suppress(OSError, ValueError):
        content = (data_directory / WRITER_FILE).read_bytes()
        return msgspec.json.decode(content, type=_State).machine is None
    return False


class Ownership:
    """The writers of one cluster. Servers that share a `store` also note them there."""

    def __init__(self, data_directory: Path, store: Store | None = None) -> None:
        self._file = data_directory / WRITER_FILE
        self._store = store
        self._lock = asyncio.Lock()

    def inherit(self, now: datetime) -> None:
        """At the first start with a location, take over what earlier releases have written."""
        with suppress(OSError):  # A server starts on a full disk.
            if not path_exists(self._file):
                writers = {"": now + CHANGE_DURATION}
                self._save(_State(_identify_machine(self._file.parent), writers=writers))

    async def claim(self, time: datetime) -> str:
        """Return the writer for something that this server begins to write at a time."""
        async with self._lock:
            try:
                state = await self._read()
                await self._note(state, [(state.writer, time)])
            except (OSError, DecubeError) as error:
                _log.warning("what is written now will not expire by itself", error=str(error))
                return UNKNOWN_WRITER
            return state.writer

    async def own_writers(self, written: Iterable[tuple[str, datetime]]) -> set[str]:
        """Return this cluster's writers, given the writers and times that a listing has shown."""
        async with self._lock:
            try:
                state = await self._read()
                known = state.writers
                shared = {writer for writer, time in written if time > known.get(writer, time)}
                if state.writer in shared:
                    _log.warning("a copy of this server writes to the same location")
                    await asyncio.to_thread(self._save, _State(state.machine, writers=known))
            except OSError as error:
                _log.warning("cannot tell which snapshots may expire", error=str(error))
                return set()
            return known.keys() - shared

    async def adopt(self, written: Iterable[tuple[str, datetime]]) -> None:
        """Own what others have written, until they write again. Raises `OSError`."""
        async with self._lock:
            await self._note(await self._read(), written)

    async def _read(self) -> _State:
        state, machine = await asyncio.to_thread(self._load)
        if state.machine is None or not state.machine.is_same_as(machine):
            if self._store is not None:
                await WRITERS.discard(self._store)
            state = _State(machine)
            await asyncio.to_thread(self._save, state)
        if self._store is not None:
            with suppress(RowDamaged):  # The next note replaces it by what this server knows.
                _raise_times(state, (await WRITERS.get(self._store) or {}).items())
        return state

    async def _note(self, state: _State, written: Iterable[tuple[str, datetime]]) -> None:
        _raise_times(state, written)
        await asyncio.to_thread(self._save, state)
        if self._store is not None:
            await WRITERS.overwrite(self._store, state.writers)

    def _load(self) -> tuple[_State, _Machine]:
        machine = _identify_machine(self._file.parent)
        try:
            return msgspec.json.decode(self._file.read_bytes(), type=_State), machine
        except FileNotFoundError, ValueError:
            return _State(machine), machine

    def _save(self, state: _State) -> None:
        replace_file_durably(self._file, msgspec.json.encode(state))


def _raise_times(state: _State, written: Iterable[tuple[str, datetime]]) -> None:
    for writer, time in written:
        state.writers[writer] = max(time, state.writers.get(writer, time))


def _identify_machine(directory: Path) -> _Machine:
    # Only real and emulated cards have a device. Those of containers change with each start.
    cards = (link.with_name("address") for link in Path("/sys/class/net").glob("*/device"))
    addresses = frozenset(filter(None, map(_read_line, cards)))
    return _Machine(directory.stat().st_ino, _read_line(Path("/etc/machine-id")), addresses)


def _read_line(file: Path) -> str:
    try:
        return file.read_text().strip()
    except OSError, ValueError:
        return ""
