"""Resolves where a cluster's backups are stored, and builds the backup service from its settings.

A location holds the backups in the folder `etcd-backups`. If only e2d's `file` is set, they are
next to that file, in the folder `<file>.backups`.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import unquote, urlsplit

from decube.archives.location.credentials import METADATA_SETTING
from decube.archives.location.opening import open_location
from decube.archives.location.s3_endpoint import ENDPOINT_VARIABLES
from decube.archives.settings import naming
from decube.kit.errors import Invalid, Unauthenticated

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.archives.location.protocol import Location
    from decube.parts.etcd_clusters.backups.settings import BackupSettings

FOLDER: Final = "etcd-backups"
E2D_KEY: Final = "etcd.snapshot"

_SPACES: Final = re.compile(r"https?://([a-z0-9-]+)\.digitaloceanspaces\.com(?:/|$)", re.IGNORECASE)
_SPACES_KEYS: Final = ("SPACES_ACCESS_KEY", "SPACES_SECRET_KEY")


class BackupLocations(NamedTuple):
    """The location and folder of the backups, and the location and key of e2d's file, if any.

    `is_own` is true for the manager's own directory, which is created on demand.
    """

    location: Location
    folder: str
    is_own: bool
    e2d: tuple[Location, str] | None


def open_locations(
    settings: BackupSettings,
    directory: Path,
    environment: Mapping[str, str],
    *,
    metadata_allowed: bool = False,
) -> BackupLocations:
    """Open the configured backup locations, without any network request. Raises `Invalid`."""
    allowed = settings.metadata_credentials or metadata_allowed
    e2d = None
    if settings.file:
        with naming("snapshot.file"):
            parent, key = parse_file_url(settings.file)
            e2d = (_open(parent, environment, metadata_allowed=allowed), key)
    if settings.location:
        with naming("snapshot.location"):
            location = _open(settings.location, environment, metadata_allowed=allowed)
            return BackupLocations(location, FOLDER, is_own=False, e2d=e2d)
    if e2d is not None:
        return BackupLocations(e2d[0], f"{e2d[1]}.backups", is_own=False, e2d=e2d)
    return BackupLocations(
        open_location(str(directory), environment), FOLDER, is_own=True, e2d=None
    )


def parse_file_url(url: str) -> tuple[str, str]:
    """Split the URL of e2d's snapshot file into a location and a key. Raises `Invalid`."""
    parts = urlsplit(url)
    if parts.scheme.lower() == "file":
        path = Path(unquote(parts.netloc + parts.path))
        if not path.name:
            raise Invalid(f'"{url}" names no file: write file:///directory/etcd.snapshot')
        return str(path.parent), path.name
    if parts.scheme.lower() == "s3" and parts.netloc:
        bucket, key = f"s3://{parts.netloc}", parts.path.strip("/")
    elif (match := _SPACES.match(url)) and parts.path.strip("/"):
        name, _, key = parts.path.strip("/").partition("/")
        bucket = f"{match[0].rstrip('/')}/{name}"
    else:
        raise Invalid(
            "this is neither file://<path>, s3://<bucket>[/key] nor "
            "https://<region>.digitaloceanspaces.com/<bucket>[/key]"
        )
    prefix, _, name = (key or E2D_KEY).rpartition("/")
    return (f"{bucket}/{prefix}" if prefix else bucket), name


def _open(url: str, environment: Mapping[str, str], *, metadata_allowed: bool) -> Location:
    """Open a directory or bucket. A DigitalOcean Spaces URL is opened as an S3 bucket."""
    missing = ""
    if match := _SPACES.match(url):
        bucket = urlsplit(url).path.strip("/")
        if not bucket:
            raise Invalid(f"{url} names no bucket")
        environment = _spaces_environment(match[1], environment)
        metadata_allowed = False
        missing = f"no credentials for {url}: set {' and '.join(_SPACES_KEYS)}"
        url = f"s3://{bucket}"
    location = open_location(url, environment, metadata_allowed=metadata_allowed, must_exist=True)
    credentials_error = getattr(location, "refusal", None)
    if isinstance(credentials_error, Unauthenticated):
        message = missing or credentials_error.message.replace(
            METADATA_SETTING, "snapshot.metadataCredentials"
        )
        location.refusal = Unauthenticated(message)  # type: ignore[attr-defined]
    return location


def _spaces_environment(region: str, environment: Mapping[str, str]) -> Mapping[str, str]:
    """Return the AWS environment variables that address a region of DigitalOcean Spaces.

    An endpoint that is already set takes precedence. Spaces accepts signatures for any region.
    """
    access_key, secret_key = (environment.get(name, "") for name in _SPACES_KEYS)
    changed = {
        "AWS_ENDPOINT_URL": f"https://{region.lower()}.digitaloceanspaces.com",
        "AWS_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
    }
    if access_key and secret_key:
        changed |= {
            "AWS_ACCESS_KEY_ID": access_key,
            "AWS_SECRET_ACCESS_KEY": secret_key,
            "AWS_SESSION_TOKEN": "",
        }
    endpoint = {name: environment[name] for name in ENDPOINT_VARIABLES if environment.get(name)}
    return {**environment, **changed, **endpoint}
