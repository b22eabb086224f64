"""The requests between servers about the files in their data directories."""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from decube.images.types import ImageRecord
from decube.snapshots.location_record import LocationSpec

PATH: Final = "/decube/v1/server-files"
READ_BYTES_MAX: Final = 32 << 20
KEYS_MAX: Final = 500

Key = Annotated[
    str,
    msgspec.Meta(
        pattern=r"\A(snapshots|job-logs|job-files|images|releases)"
        r"(/[A-Za-z0-9][A-Za-z0-9._-]{0,200}){0,3}\Z"
        r"|\Abackups(/[a-z0-9][A-Za-z0-9._-]{0,200}){0,5}\Z"
    ),
]
"""A path below the folders that servers share. No other file of a server can be named."""


class Read(msgspec.Struct, frozen=True, tag=True):
    """Asks for bytes of a file."""

    key: Key
    offset: Annotated[int, msgspec.Meta(ge=0, le=1 << 53)]
    length: Annotated[int, msgspec.Meta(ge=0, le=READ_BYTES_MAX)]


class Find(msgspec.Struct, frozen=True, tag=True):
    """Asks for the `StoredObject` of a file."""

    key: Key


class ListFolders(msgspec.Struct, frozen=True, tag=True):
    """Asks for the names of the folders in a folder."""

    prefix: Key


class ListObjects(msgspec.Struct, frozen=True, tag=True):
    """Asks for the `StoredObject` of each file below a folder."""

    prefix: Key


class Delete(msgspec.Struct, frozen=True, tag=True):
    """Deletes files."""

    keys: Annotated[tuple[Key, ...], msgspec.Meta(max_length=KEYS_MAX)]


class ProbeLocations(msgspec.Struct, frozen=True, tag=True):
    """Asks to read the test objects of `server` in the shared locations, and to write others."""

    id: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{1,64}\Z")]
    writer: int
    server: str
    folders: tuple[str, ...]


class TryLocation(msgspec.Struct, frozen=True, tag=True):
    """Asks for a step of the trial of a location. `writers` are the `servers` with an object."""

    spec: LocationSpec
    id: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{1,64}\Z")]
    step: Literal["write", "read", "delete"]
    servers: tuple[str, ...]
    writers: tuple[str, ...]


class CopyImage(msgspec.Struct, frozen=True, tag=True):
    """Asks to fetch the blobs of an image, and to save its record if the image `is_stored`."""

    record: ImageRecord
    is_stored: bool


FileRequest = (
    Read | Find | ListFolders | ListObjects | Delete | ProbeLocations | TryLocation | CopyImage
)
