"""Opens the backups that the settings describe."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

import structlog

from decube.archives.encryption import DecryptionKeys, Recipients
from decube.archives.index import ManifestIndex
from decube.archives.settings import naming
from decube.kit.errors import Invalid
from decube.parts.etcd_clusters.backups.e2d_file import E2dFile
from decube.parts.etcd_clusters.backups.e2d_keys import age_keys
from decube.parts.etcd_clusters.backups.manifest import BACKUP_FORMAT
from decube.parts.etcd_clusters.backups.places import open_locations
from decube.parts.etcd_clusters.backups.service import BackupOptions, BackupService, BackupStore

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.etcd_clusters.backups.settings import BackupSettings

_log = structlog.get_logger("decube.backups")


def open_backups(
    settings: BackupSettings,
    directory: Path,
    e2d_key: bytes | None,
    *,
    metadata_allowed: bool = False,
    parent: str = "",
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
    recipients, load_keys = _encryption(settings, e2d_key)
    locations = open_locations(settings, directory, os.environ, metadata_allowed=metadata_allowed)
    store = BackupStore(
        index=ManifestIndex(
            locations.location,
            BACKUP_FORMAT,
            f"{parent}/{locations.folder}" if parent else locations.folder,
        ),
        is_own=locations.is_own,
        e2d=E2dFile(*locations.e2d, e2d_key) if locations.e2d else None,
    )
    options = BackupOptions(
        scratch=directory,
        compression="zstd" if settings.compression else "none",
        recipients=recipients,
        load_keys=load_keys,
        retention_count=settings.retention_count,
        retention_age_s=settings.retention_age.seconds,
    )
    return BackupService(store, options)


def _encryption(
    settings: BackupSettings, e2d_key: bytes | None
) -> tuple[Recipients | None, Callable[[], DecryptionKeys | None]]:
    """Return the recipients of new backups, and a function that loads the decryption keys."""
    if settings.identity_file:
        # It is read again for each use; checking it now reports a mistake at the start.
        with naming("snapshot.identityFile"):
            DecryptionKeys.load(Path(settings.identity_file))

    def load_keys() -> DecryptionKeys | None:
        from_file = (
            DecryptionKeys.load(Path(settings.identity_file)) if settings.identity_file else None
        )
        from_ca = age_keys(e2d_key)[1] if e2d_key else None
        return from_file.joined(from_ca) if from_file and from_ca else from_file or from_ca

    if settings.recipients:
        with naming("snapshot.recipients"):
            return Recipients.parse(settings.recipients), load_keys
    if not settings.encryption:
        return None, load_keys
    if e2d_key is None:
        raise Invalid(
            "snapshot.encryption needs snapshot.recipients, or caKey with the key of the CA",
            field="snapshot.encryption",
        )
    return age_keys(e2d_key)[0], load_keys
