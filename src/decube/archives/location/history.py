"""Remembers the locations that a setting has had, in a text file of the data directory.

The file has one location on each line, the current one first, and its time is that of the last
change. It is not in the store, because a restored copy would then expire the original's snapshots.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import structlog

from decube.archives.location.directory import DirectoryLocation
from decube.archives.location.distributed import DistributedLocation
from decube.archives.location.earlier import CombinedLocation, EarlierLocation
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, system_reason
from decube.kit.files import replace_file_durably
from decube.kit.text import read_text
from decube.model.problems import EARLIER_LOCATION_FAILED, Problem

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.archives.location.distributed import Peers
    from decube.archives.location.protocol import Location

SNAPSHOT_HISTORY_FILE: Final = "snapshot-locations"
LOG_HISTORY_FILE: Final = "job-log-locations"
_LOCATIONS_MAX: Final = 16
_log = structlog.get_logger("decube.archives")


def read_history(file: Path) -> list[str]:
    """Return the locations in a file, newest first. Raises `OSError` and `ValueError`."""
    try:
        return list(dict.fromkeys(filter(None, map(str.strip, read_text(file).splitlines()))))
    except FileNotFoundError:
        return []


class LocationHistory:
    """The earlier locations of one setting. `changed_at` is None if it never had a value.

    `current` is the file's own directory if the setting is empty.
    """

    def __init__(self, file: Path, current: str, open_earlier: Callable[[str], Location]) -> None:
        self.changed_at: datetime | None = None
        self._file = file
        self._errors: dict[str, str] = {}
        self.earlier: list[EarlierLocation] = []
        own = DirectoryLocation(file.parent.absolute())
        self._is_default = current == own.url
        recorded = self._read()
        self._urls = list(dict.fromkeys([current, *recorded]))[:_LOCATIONS_MAX]
        self._is_changed = recorded[:1] != [current] and self._urls != [own.url]
        if self._is_changed:
            self.changed_at = SystemClock().now()
        for url in self._urls[1:]:
            try:
                if url != own.url:
                    self.earlier.append(EarlierLocation(open_earlier(url), url, self.changed_at))
            except DecubeError as error:
                # A URL with a user may contain a password.
                self._errors[url.rpartition("@")[2]] = error.message
        if not self._is_default:
            self.earlier.append(EarlierLocation(own, own.url))

    def record(self) -> None:
        """Save the current location. A failure is only logged: a server starts on a full disk."""
        if not self._is_changed:
            return
        try:
            replace_file_durably(self._file, "".join(f"{url}\n" for url in self._urls).encode())
        except OSError as error:
            reason = system_reason(error)
            _log.warning("cannot record a location", file=str(self._file), error=reason)

    def combined_with(
        self, current: Location, peers: Peers | None = None, prefix: str = ""
    ) -> Location:
        """Return a location that also has the objects of the earlier ones, and of `peers`."""
        if self._is_default:
            own = CombinedLocation(current, self.earlier) if self.earlier else current
            return own if peers is None else DistributedLocation(own, peers)
        return CombinedLocation(current, self.earlier, peers or tuple, prefix)

    async def find_problems(self, top: str, resource: str) -> list[Problem]:
        """Return a problem for each earlier location in which `top` cannot be read or pruned."""
        errors = dict(self._errors)
        for earlier in self.earlier:
            await earlier.folders(top)
            if error := earlier.list_error or earlier.delete_error:
                errors[earlier.name] = error
        return [
            Problem(
                kind="Location",
                resource=resource,
                name=url,
                severity="warning",
                reason=EARLIER_LOCATION_FAILED,
                message=f"an earlier location of {top} cannot be used: {error}",
                next_step=f"restore access to it; to give it up, remove its line from {self._file} "
                "and restart the server",
            )
            for url, error in errors.items()
        ]

    def _read(self) -> list[str]:
        try:
            if urls := read_history(self._file):
                self.changed_at = datetime.fromtimestamp(self._file.stat().st_mtime, UTC)
        except (OSError, ValueError) as error:
            reason = system_reason(error) if isinstance(error, OSError) else str(error)
            _log.warning("cannot read the earlier locations", file=str(self._file), error=reason)
            return []
        return urls
