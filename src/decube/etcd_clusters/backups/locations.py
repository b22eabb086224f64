"""Resolves where a cluster's backups are stored, and builds the backup service from its settings.

A location holds the backups in the folder `etcd-backups`. If only e2d's `file` is set, they are
next to that file, in the folder `<file>.backups`.
"""

from __future__ import annotations

import os
import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import unquote, urlsplit

import structlog

from decube.archives.encryption import DecryptionKeys, Recipients
from decube.archives.index import ManifestIndex
from decube.archives.location.credentials import METADATA_SETTING
from decube.archives.location.factory import open_location
from decube.archives.location.history import LocationHistory
from decube.archives.location.s3_endpoint import ENDPOINT_VARIABLES
from decube.archives.settings import prefix_errors_with_setting
from decube.etcd_clusters.backups.e2d import E2dFile, age_keys
from decube.etcd_clusters.backups.manifest import BACKUP_FORMAT
from decube.etcd_clusters.backups.service import BackupOptions, BackupService, BackupStore
from decube.kit.errors import Invalid, Unauthenticated
from decube.kit.retention import parse_periods

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.archives.location.protocol import Location
    from decube.etcd_clusters.backups.service import ServerBackups
    from decube.etcd_clusters.backups.settings import BackupSettings

FOLDER: Final = "etcd-backups"
_HISTORY_FILE: Final = "backup-locations"
E2D_KEY: Final = "etcd.snapshot"
_SPACES: Final = re.compile(r"https?://([a-z0-9-]+)\.digitaloceanspaces\.com(?:/|$)", re.IGNORECASE)
_SPACES_KEYS: Final = ("SPACES_ACCESS_KEY", "SPACES_SECRET_KEY")
_log = structlog.get_logger("decube.backups")


def open_backups(  # noqa: PLR0913 - the last three are for a server's etcd
    settings: BackupSettings,
    directory: Path,
    e2d_key: bytes | None,
    *,
    metadata_allowed: bool = False,
    parent: str = "",
    server: ServerBackups | None = None,
) -> BackupService:
    """Build the backup service from a cluster's settings, without any network request.

    `directory` holds temporary files, and the backups if the settings name no other location.
    `e2d_key` is set if this machine has the CA's private key. `metadata_allowed` lets a bucket use
    this machine's cloud role, like `metadataCredentials`. `parent` is a folder for the backups
    within a shared location. Raises `Invalid`, naming the wrong setting.
    """
    if settings.extra_args:
        _log.warning(
            "arguments of e2d have no effect: credentials come from the environment",
            setting="snapshot.extraArgs",
            names=sorted(settings.extra_args),
        )
    try:
        periods = parse_periods(settings.retention_periods, settings.retention_count)
    except ValueError as error:
        setting = "snapshot.retentionPeriods"
        raise Invalid(f"{setting}: {error}", field=setting) from error
    recipients, load_keys = _backup_encryption_keys(settings, e2d_key)
    locations = open_locations(settings, directory, os.environ, metadata_allowed=metadata_allowed)
    prefix = f"{parent}/" if parent else ""
    allowed = settings.metadata_credentials or metadata_allowed
    url = settings.location if _SPACES.match(settings.location) else locations.location.url
    history = LocationHistory(
        directory / _HISTORY_FILE,
        f"{url.rstrip('/')}/{parent}".rstrip("/"),
        partial(_open_location, environment=os.environ, metadata_allowed=allowed),
    )
    location = history.combined_with(locations.location, prefix=prefix)
    store = BackupStore(
        index=ManifestIndex(location, BACKUP_FORMAT, prefix + locations.folder),
        history=history,
        is_own=locations.is_own,
        e2d=E2dFile(*locations.e2d, e2d_key) if locations.e2d else None,
    )
    options = BackupOptions(
        scratch=directory,
        compression="zstd" if settings.compression else "none",
        recipients=recipients,
        load_keys=load_keys,
        retention_count=settings.retention_count,
        retention_periods=periods,
        server=server,
        retention_age_s=settings.retention_age.seconds,
    )
    return BackupService(store, options)


def _backup_encryption_keys(
    settings: BackupSettings, e2d_key: bytes | None
) -> tuple[Recipients | None, Callable[[], DecryptionKeys | None]]:
    """Return the public keys that encrypt new backups, and a loader of the decryption keys."""
    if settings.identity_file:
        # It is read again for each use; checking it now reports a mistake at the start.
        with prefix_errors_with_setting("snapshot.identityFile"):
            DecryptionKeys.load(Path(settings.identity_file))

    def load_keys() -> DecryptionKeys | None:
        from_file = (
            DecryptionKeys.load(Path(settings.identity_file)) if settings.identity_file else None
        )
        from_ca = age_keys(e2d_key)[1] if e2d_key else None
        return from_file.merged_with(from_ca) if from_file and from_ca else from_file or from_ca

    if settings.recipients:
        with prefix_errors_with_setting("snapshot.recipients"):
            return Recipients.parse(settings.recipients), load_keys
    if not settings.encryption:
        return None, load_keys
    if e2d_key is None:
        raise Invalid(
            "snapshot.encryption needs snapshot.recipients, or caKey with the key of the CA",
            field="snapshot.encryption",
        )
    return age_keys(e2d_key)[0], load_keys


class BackupLocations(NamedTuple):
    """The directories or buckets that hold a cluster's backups and e2d's snapshot file, if any.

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
        with prefix_errors_with_setting("snapshot.file"):
            parent, key = parse_file_url(settings.file)
            e2d = (_open_location(parent, environment, metadata_allowed=allowed), key)
    if settings.location:
        with prefix_errors_with_setting("snapshot.location"):
            location = _open_location(settings.location, environment, metadata_allowed=allowed)
            return BackupLocations(location, FOLDER, is_own=False, e2d=e2d)
    if e2d is not None:
        return BackupLocations(e2d[0], f"{e2d[1]}.backups", is_own=False, e2d=e2d)
    return BackupLocations(
        open_location(str(directory), environment), FOLDER, is_own=True, e2d=None
    )


def parse_file_url(url: str) -> tuple[str, str]:
    """Split the URL of e2d's snapshot file into a location and a key. Raises `Invalid`."""
    try:
        parts = urlsplit(url)
    except ValueError as error:
        raise Invalid("its host or bucket is not valid") from error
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


def _open_location(url: str, environment: Mapping[str, str], *, metadata_allowed: bool) -> Location:
    """Open a directory or bucket. A DigitalOcean Spaces URL is opened as an S3 bucket."""
    missing = ""
    if match := _SPACES.match(url):
        bucket = urlsplit(url).path.strip("/")
        if not bucket:
            raise Invalid(f"{url} names no bucket")
        environment = _digitalocean_spaces_env(match[1], environment)
        metadata_allowed = False
        missing = f"no credentials for {url}: set {' and '.join(_SPACES_KEYS)}"
        url = f"s3://{bucket}"
    location = open_location(url, environment, metadata_allowed=metadata_allowed, must_exist=True)
    credentials_error = getattr(location, "auth_error", None)
    if isinstance(credentials_error, Unauthenticated):
        message = missing or credentials_error.message.replace(
            METADATA_SETTING, "snapshot.metadataCredentials"
        )
        location.auth_error = Unauthenticated(message)  # type: ignore[attr-defined]
    return location


def _digitalocean_spaces_env(region: str, environment: Mapping[str, str]) -> Mapping[str, str]:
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
