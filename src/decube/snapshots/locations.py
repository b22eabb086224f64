"""Snapshot locations: parses their URLs, opens them, and indexes their snapshots.

Snapshots are in the directory `snapshots` of a location. A path that ends with this directory means
the location above it, so a path copied from a shell or a bucket browser works.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.archives.encryption import DecryptionKeys, Recipients
from decube.archives.index import ManifestIndex
from decube.archives.location import factory
from decube.archives.location.history import SNAPSHOT_HISTORY_FILE, LocationHistory
from decube.archives.settings import prefix_errors_with_setting
from decube.kit.errors import Invalid
from decube.snapshots.manifest import SNAPSHOT_FORMAT, Manifest

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.archives.location.protocol import Location
    from decube.config.sections.snapshot import SnapshotSettings

FOLDER: Final = "snapshots"


class SnapshotUrl(NamedTuple):
    """A location, and optionally the id of a snapshot in it."""

    location: str
    snapshot_id: str


class SnapshotIndex(ManifestIndex[Manifest]):
    """Lists, reads and writes the snapshot manifests of one location."""

    def __init__(self, location: Location) -> None:
        super().__init__(location, SNAPSHOT_FORMAT, FOLDER)


def parse_snapshot_url(url: str) -> SnapshotUrl:
    """Parse `LOCATION` or `LOCATION/ID`. Raises `Invalid` for a URL without a bucket."""
    path = url.rstrip("/") if url.strip("/") else url
    head, _, last = path.rpartition("/")
    snapshot_id = last if SNAPSHOT_FORMAT.is_id(last) else ""
    if snapshot_id:
        path = head or "."
    head, _, last = path.rpartition("/")
    if last == FOLDER and not head.endswith(":/"):
        path = head or ("/" if path.startswith("/") else ".")
    factory.validate_location(path)
    return SnapshotUrl(path, snapshot_id)


def open_location(
    url: str, environment: Mapping[str, str], *, metadata_allowed: bool = False
) -> Location:
    """Open the location of snapshots without any request to it; see `factory.open_location`.

    Raises `Invalid` for a location that cannot exist, or whose library is not installed.
    """
    location, snapshot_id = parse_snapshot_url(url)
    if snapshot_id:
        raise Invalid(
            f'location "{url}" ends with the id of a snapshot: remove the id', field="location"
        )
    return factory.open_location(location, environment, metadata_allowed=metadata_allowed)


def open_configured_location(
    settings: SnapshotSettings, data_directory: Path
) -> tuple[Location, Recipients | None]:
    """Return the location, and the recipients of encrypted snapshots or None.

    Raises `Invalid` that names the wrong setting. Makes no request to the location.
    """
    if settings.encryption.identity_file:
        # It is read again for each use; checking it now reports a mistake at the start.
        with prefix_errors_with_setting("snapshot.encryption.identity_file"):
            DecryptionKeys.load(Path(settings.encryption.identity_file))
    with prefix_errors_with_setting("snapshot.location"):
        # Snapshots are in `snapshots` below a location.
        location = open_location(
            settings.location or str(data_directory),
            os.environ,
            metadata_allowed=settings.metadata_credentials,
        )
    if not settings.encryption.recipients:
        return location, None
    with prefix_errors_with_setting("snapshot.encryption.recipients"):
        return location, Recipients.parse(settings.encryption.recipients)


def open_history(
    settings: SnapshotSettings, data_directory: Path, current: Location
) -> LocationHistory:
    """Return the earlier values of `snapshot.location`, without any request to them."""
    return LocationHistory(
        data_directory / SNAPSHOT_HISTORY_FILE,
        current.url,
        lambda url: open_location(url, os.environ, metadata_allowed=settings.metadata_credentials),
    )
