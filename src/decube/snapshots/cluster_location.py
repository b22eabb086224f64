"""Where a server writes snapshots and backups now, and where it still finds earlier ones.

The location of `decube backups location set` comes first, then the setting `snapshot.location`,
then the data directory. Nothing is moved when it changes.
"""

from __future__ import annotations

import asyncio
import os
import shlex
from typing import TYPE_CHECKING

from decube.archives.location.credentials import endpoint_of
from decube.archives.location.directory import DirectoryLocation
from decube.archives.location.distributed import DistributedLocation
from decube.archives.location.earlier import CombinedLocation, EarlierLocation
from decube.kit.errors import DecubeError
from decube.model.problems import EARLIER_LOCATION_FAILED, Problem
from decube.snapshots.location_record import LocationSpec, read_record_file
from decube.snapshots.locations import FOLDER, open_configured_location, open_history

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import datetime
    from pathlib import Path

    from decube.archives.location.distributed import Peers
    from decube.archives.location.protocol import Location
    from decube.config.sections.snapshot import SnapshotSettings
    from decube.keyring.sources import SecretSources
    from decube.snapshots.location_record import LocationRecord


class ClusterLocation:
    """The location of one server. Opening it makes no request, and raises `Invalid`.

    With `sources`, it begins with the record in the data directory.
    """

    def __init__(
        self, settings: SnapshotSettings, data_directory: Path, sources: SecretSources | None = None
    ) -> None:
        self._settings = settings
        self._listeners: list[Callable[[], None]] = []
        self.own = DirectoryLocation(data_directory.absolute())
        self._configured, self.recipients = open_configured_location(settings, data_directory)
        self.history = open_history(settings, data_directory, self._configured)
        self.record: LocationRecord | None = None
        self.current: Location = self._configured
        self.earlier: list[EarlierLocation] = list(self.history.earlier)
        self.unopened: dict[str, str] = {}
        """The errors of the earlier locations that cannot be opened, by their names."""
        if sources is not None and (record := read_record_file(sources)):
            self.use(record)

    @property
    def spec(self) -> LocationSpec | None:
        """The location of the command or else of the setting; None for the data directory."""
        return (self.record and self.record.current) or self.configured_spec

    @property
    def configured_spec(self) -> LocationSpec | None:
        """The location of the setting."""
        return _spec_of_setting(self._configured.url) if self._settings.location else None

    @property
    def url(self) -> str:
        """The path or URL of the location; "" for the data directory."""
        return self.current.url if self.spec else ""

    @property
    def name(self) -> str:
        """Like `url`, but different from the name of each earlier location."""
        return spec.name if (spec := self.spec) else ""

    @property
    def changed_at(self) -> datetime | None:
        """The time of the last change; None if the data directory was the only location."""
        times = (self.history.changed_at, self.record.set_at if self.record else None)
        return max(filter(None, times), default=None)

    def on_change(self, listener: Callable[[], None]) -> None:
        """Call a function after each change of the location or of its credentials."""
        self._listeners.append(listener)

    def open(self, spec: LocationSpec) -> Location:
        """Open a location as this server would use it. Raises `Invalid`."""
        return spec.open(metadata_setting=self._settings.metadata_credentials)

    def use(self, record: LocationRecord) -> None:
        """Follow a record from now on. Raises `Invalid` if its location cannot be opened."""
        self.current = self.open(record.current) if record.current else self._configured
        self.record, self.earlier, self.unopened = record, [], {}
        known = list(filter(None, [self.spec]))
        for spec in (*record.earlier, *filter(None, [self.configured_spec])):
            if not any(map(spec.is_same_as, known)):
                known.append(spec)
                self._add_earlier(spec, spec.left_at or record.set_at)
        self.earlier += [
            earlier
            for earlier in self.history.earlier
            if not any(map(_spec_of_setting(earlier.name).is_same_as, known))
        ]
        if record.current and not self._settings.location:
            self.earlier.append(EarlierLocation(self.own, self.own.url))
        for listener in self._listeners:
            listener()

    def combined(self, peers: Peers | None = None) -> Location:
        """Return a location that also has the objects of the earlier ones, and of `peers`."""
        if self.spec and self.current.url != self.own.url:
            return CombinedLocation(self.current, self.earlier, peers or tuple)
        own = CombinedLocation(self.current, self.earlier) if self.earlier else self.current
        return own if peers is None else DistributedLocation(own, peers)

    async def check_earlier(self) -> dict[str, str]:
        """Return the names of the earlier locations, each with why it cannot be used, or ""."""
        await asyncio.gather(*(earlier.folders(FOLDER) for earlier in self.earlier))
        errors = {e.name: e.list_error or e.delete_error for e in self.earlier}
        return errors | self.unopened

    async def find_problems(self) -> list[Problem]:
        """Return a problem for each earlier location that cannot be read or pruned."""
        recorded = {spec.name for spec in self.record.earlier} if self.record else set()
        problems = await self.history.find_problems(FOLDER, "snapshots")
        return [problem for problem in problems if problem.name not in recorded] + [
            Problem(
                kind="Location",
                resource="snapshots",
                name=name,
                severity="warning",
                reason=EARLIER_LOCATION_FAILED,
                message=f"an earlier location of snapshots and backups cannot be used: {error}",
                next_step="restore access to it, or give it up: `decube backups location remove "
                f"{shlex.quote(name)}`",
            )
            for name, error in (await self.check_earlier()).items()
            if error and name in recorded
        ]

    def _add_earlier(self, spec: LocationSpec, left_at: datetime) -> None:
        try:
            self.earlier.append(EarlierLocation(self.open(spec), spec.name, left_at))
        except DecubeError as error:
            self.unopened[spec.name] = error.message


def _spec_of_setting(url: str) -> LocationSpec:
    return LocationSpec(
        url=url, name=url, endpoint=endpoint_of(url, os.environ), credentials="server"
    )
