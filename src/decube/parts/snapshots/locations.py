"""Places of snapshots as users write them: a location, or one snapshot in it.

Snapshots are in the directory `snapshots` of a location. A path that ends with this directory means
the location above it, so a path copied from a shell or a bucket browser works.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.archives.encryption import DecryptionKeys, Recipients
from decube.archives.index import ManifestIndex
from decube.archives.location import opening
from decube.archives.settings import naming
from decube.kit.errors import Invalid
from decube.parts.snapshots.manifest import SNAPSHOT_FORMAT, Manifest

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.archives.location.protocol import Location
    from decube.config.sections.snapshot import SnapshotSettings

FOLDER: Final = "snapshots"


class SnapshotUrl(NamedTuple):
    """A location, and the id of a snapshot in it, "" for none."""

    location: str
    snapshot_id: str


def parse_snapshot_url(text: str) -> SnapshotUrl:
    """Read `LOCATION` or `LOCATION/ID`. Raises `Invalid` for a URL without a bucket."""
    bare = text.rstrip("/") if text.strip("/") else text
    head, _, last = bare.rpartition("/")
    snapshot_id = last if SNAPSHOT_FORMAT.is_id(last) else ""
    if snapshot_id:
        bare = head or "."
    head, _, last = bare.rpartition("/")
    if last == FOLDER and not head.endswith(":/"):
        bare = head or ("/" if bare.startswith("/") else ".")
    opening.check_location(bare)
    return SnapshotUrl(bare, snapshot_id)


def open_location(
    text: str, environment: Mapping[str, str], *, metadata_allowed: bool = False
) -> Location:
    """Open the location of snapshots without any request to it; see `opening.open_location`.

    Raises `Invalid` for a location that cannot exist, or whose library is not installed.
    """
    place, snapshot_id = parse_snapshot_url(text)
    if snapshot_id:
        raise Invalid(
            f'location "{text}" ends with the id of a snapshot: remove the id', field="location"
        )
    return opening.open_location(place, environment, metadata_allowed=metadata_allowed)


def open_configured_location(
    wanted: SnapshotSettings, data_directory: Path
) -> tuple[Location, Recipients | None]:
    """Return the location, and the recipients of encrypted snapshots or None.

    Raises `Invalid` that names the wrong setting. Makes no request to the location.
    """
    if wanted.encryption.identity_file:
        # It is read again for each use; checking it now reports a mistake at the start.
        with naming("snapshot.encryption.identity_file"):
            DecryptionKeys.load(Path(wanted.encryption.identity_file))
    with naming("snapshot.location"):
        # Snapshots are in `snapshots` below a location.
        location = open_location(
            wanted.location or str(data_directory),
            os.environ,
            metadata_allowed=wanted.metadata_credentials,
        )
    if not wanted.encryption.recipients:
        return location, None
    with naming("snapshot.encryption.recipients"):
        return location, Recipients.parse(wanted.encryption.recipients)


class SnapshotIndex(ManifestIndex[Manifest]):
    """The snapshots of one location."""

    def __init__(self, location: Location) -> None:
        super().__init__(location, SNAPSHOT_FORMAT, FOLDER)
