"""Opens a location from its path or URL.

/srv/backups                    a directory; ~ is the home directory
s3://bucket/prefix              S3 and servers that speak its protocol
gs://bucket/prefix              Google Cloud Storage
az://container/prefix           Azure Blob Storage
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from decube.archives.location.directory import DirectoryLocation
from decube.kit.errors import Invalid
from decube.kit.text import expand_home

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.archives.location.protocol import Location

SCHEMES: Final = ("s3", "gs", "az")

# `s3://$BUCKET` with an empty variable is a mistake, not a directory called `s3:`.
_LIKE_A_URL: Final = re.compile(rf"(?i:{'|'.join(SCHEMES)}):|[A-Za-z][A-Za-z0-9+.-]*:/")
_BUCKET: Final = re.compile(rf"(?:{'|'.join(SCHEMES)})://[^/\[\]]+(?:/|$)")


def validate_location(text: str) -> None:
    """Raise `Invalid` for a string that looks like a URL but names no bucket."""
    if _LIKE_A_URL.match(text) and not _BUCKET.match(text):
        # A URL with a user may contain a password.
        location = "the location" if "@" in text else f'location "{text}"'
        raise Invalid(
            f"{location} is neither a directory nor s3://, gs:// or az:// with a bucket",
            field="location",
        )


def open_location(
    text: str,
    environment: Mapping[str, str],
    *,
    metadata_allowed: bool = False,
    must_exist: bool = False,
) -> Location:
    """Open a location without any request to it.

    `metadata_allowed` lets a bucket get its credentials from the cloud's metadata service. A
    directory that `must_exist` is not created.

    Raises `Invalid` for a location that cannot exist, or whose library is not installed.
    """
    validate_location(text)
    if not _BUCKET.match(text):
        return DirectoryLocation(expand_home(Path(text)).absolute(), must_exist=must_exist)
    parts = urlsplit(text)
    if parts.query or parts.fragment or "@" in parts.netloc:
        raise Invalid(
            f"a location has only a scheme, a bucket and a prefix ({parts.scheme}://bucket/prefix):"
            " endpoint, region and credentials come from the environment",
            field="location",
        )
    from decube.archives.location.providers import open_bucket  # noqa: PLC0415 - heavy

    return open_bucket(
        parts.scheme,
        parts.netloc,
        parts.path.strip("/"),
        environment,
        metadata_allowed=metadata_allowed,
    )
