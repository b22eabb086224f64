"""Deletes the files of runs after `jobs.file_history`, unless an unfinished run needs them.

Age alone decides, so a run that is missing from the store loses no file early. Every server sweeps
the location that it writes to; on a common one the sweeps repeat each other harmlessly.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.jobs.artifacts.storage import FILES_FOLDER, UPLOADS
from decube.jobs.runs.ids import lowest_id_at
from decube.jobs.runs.storage import RUNS
from decube.jobs.runs.types import Run
from decube.kit.errors import Corrupt, DecubeError
from decube.kit.text import escape_bytes
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.archives.location.protocol import Location
    from decube.kit.clock import Clock
    from decube.store.protocol import Store

_INTERVAL_S_MAX: Final = 600.0
_INTERVAL_S_MIN: Final = 1.0
_PAGE_SIZE: Final = 200
_log = structlog.get_logger("decube.jobs.files")


class FileRetention:
    """The background task that deletes expired uploads and results."""

    def __init__(self, location: Location, store: Store, history_s: float, clock: Clock) -> None:
        self._location = location
        self._store = store
        self._history_s = history_s
        self._clock = clock

    async def run(self) -> None:
        """Sweep periodically, until cancelled. The next sweep repeats one that failed."""
        while True:
            await self._clock.sleep(max(_INTERVAL_S_MIN, min(_INTERVAL_S_MAX, self._history_s)))
            try:
                await self.remove_expired()
            except DecubeError as error:
                _log.warning("cannot remove old files of runs", error=error.message)

    async def remove_expired(self) -> None:
        """Delete the expired files, and what interrupted uploads have left."""
        cutoff = self._clock.now() - timedelta(seconds=self._history_s)
        first_young_run = str(lowest_id_at(cutoff))
        expired: list[str] = []
        empty: list[str] = []
        for name in await self._location.list_folders(FILES_FOLDER):
            if name.startswith(UPLOADS) or (name.isdigit() and name < first_young_run):
                folder = f"{FILES_FOLDER}/{name}"
                objects = await self._location.list_objects(folder)
                expired += [stored.key for stored in objects if stored.modified_at < cutoff]
                if not objects and name.isdigit():
                    empty.append(folder)
        if not expired and not empty:
            return
        needed = await read_needed_prefixes(self._store)
        await self._location.delete(
            [key for key in expired if needed.isdisjoint((key, key.rpartition("/")[0]))]
        )
        # A failed upload leaves its directory, because another one may be about to write there.
        if (files := self._location.files) is not None:
            for folder in set(empty) - needed:
                with suppress(OSError):
                    await asyncio.to_thread(files.path(folder).rmdir)


async def read_needed_prefixes(store: Store) -> set[str]:
    """Return the files and folders that unfinished runs need. Raises `Corrupt`."""
    needed: set[str] = set()
    keys, decoder = RUNS.scope(), msgspec.json.Decoder(Run)
    while True:
        page = await store.range(RangeRequest(range=keys, limit=_PAGE_SIZE))
        if not page.kvs:
            return needed
        for row in page.kvs:
            try:
                needed.update(_needed_prefixes(decoder.decode(row.value)))
            except (msgspec.DecodeError, UnicodeDecodeError) as error:
                raise Corrupt(f"{escape_bytes(row.key)} cannot be read: {error}") from error
        keys = KeyRange(page.kvs[-1].key + b"\0", keys.end)


def _needed_prefixes(run: Run) -> Iterator[str]:
    yield f"{FILES_FOLDER}/{run.metadata.name}"
    for entry in run.spec.inputs:
        yield f"{FILES_FOLDER}/{entry.run or UPLOADS}/{entry.file.sha256}"
    for step in run.status.steps:
        yield from (f"{FILES_FOLDER}/{child.id}" for child in step.runs if child.id)
