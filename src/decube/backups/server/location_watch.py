"""Finds out whether an operation that shows no progress is waiting for its location.

Operations also list and read the location outside of restic's sessions, and a bucket's client
retries for minutes before it reports anything.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from decube.backups import stalls
from decube.backups.protocol import Progress
from decube.backups.repositories import FOLDER
from decube.kit.errors import DecubeError, NotFound
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from decube.archives.location.protocol import Location
    from decube.backups.server.nodes import ProgressByClaim

_KEY = "/location"
"""No claim has this name."""


async def watch_location(location: Location, progress: ProgressByClaim) -> None:
    """Probe the location while `progress` stands still, and add its failure there as a stall."""

    def report(stall: str) -> None:
        progress[_KEY] = Progress(_KEY, 0, 0, stall)

    report("")  # As the first entry, it precedes the stalls that it causes.
    earlier_bytes = 0
    while True:
        await asyncio.sleep(stalls.REPORT_AFTER_S / 2)
        done_bytes = sum(volume.done_bytes for volume in progress.values())
        if done_bytes != earlier_bytes:
            earlier_bytes = done_bytes
            report("")
            continue
        probing = asyncio.ensure_future(_probe(location))
        try:
            if not (await asyncio.wait([probing], timeout=stalls.REPORT_AFTER_S / 2))[0]:
                report(f"the location {location.url} does not respond")
            report(await probing)
        finally:
            await cancel_and_wait(probing)


async def _probe(location: Location) -> str:
    try:
        await location.find(f"{FOLDER}/probe")
    except NotFound:
        pass
    except DecubeError as error:
        return error.message
    return ""
