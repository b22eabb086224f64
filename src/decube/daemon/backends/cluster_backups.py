"""Lets the backups of a server's etcd follow the cluster's location, and use its secret.

The manager of etcd runs before the store, and restores it. So it reads the server's copy of the
location, and its file with the secret.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.archives.index import ManifestIndex
from decube.archives.location.directory import DirectoryLocation
from decube.archives.location.earlier import CombinedLocation, EarlierLocation
from decube.etcd_clusters.backups.locations import FOLDER
from decube.etcd_clusters.backups.manifest import BACKUP_FORMAT
from decube.etcd_clusters.backups.service import BackupStore, EncryptingSecret
from decube.keyring.row import secret_id
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.files import file_signature
from decube.snapshots.location_record import RECORD_FILE, read_record_file

if TYPE_CHECKING:
    from pathlib import Path

    from decube.config.settings import Settings
    from decube.keyring.sources import SecretSources
    from decube.snapshots.location_record import LocationRecord, LocationSpec

BACKUPS: Final = "etcd"
"""The folder of etcd's backups in a shared location."""
_log = structlog.get_logger("decube.backups")


class ClusterBackups:
    """The `ServerBackups` of a server whose manager has its files in `directory`."""

    def __init__(self, settings: Settings, sources: SecretSources, directory: Path) -> None:
        self._settings, self._directory = settings, directory
        self._sources = sources
        self._signature: object = None
        self._store: BackupStore | None = None

    def store(self, configured: BackupStore) -> BackupStore:
        """Return the location that a command has set, or else the one of the settings."""
        signature = file_signature(self._sources.data_directory / RECORD_FILE)
        if signature != self._signature:
            if record := read_record_file(self._sources):
                self._store = self._open(record, configured)
            self._signature = signature
        return self._store or configured

    def encrypting_secret(self, url: str) -> EncryptingSecret | None:
        """Return the secret for a new backup in a location, if the settings want one."""
        settings = self._settings
        has_keyring = settings.orchestrator.enabled
        if not settings.snapshot.encryption.uses_cluster_secret(url, has_keyring=has_keyring):
            return None
        if not (secrets := self._sources.read().secrets):
            raise Unavailable("this server has no cluster secret to encrypt the backup with")
        return EncryptingSecret(secret_id(secrets[0]), secrets[0])

    def known_secrets(self) -> tuple[str, ...]:
        """Return everything that may decrypt a backup."""
        return self._sources.read().candidates

    def _open(self, record: LocationRecord, configured: BackupStore) -> BackupStore:
        earlier = list(filter(None, map(self._open_earlier, record.earlier)))
        earlier += configured.history.earlier if configured.history else ()
        if record.current is not None:
            metadata = self._settings.snapshot.metadata_credentials
            current, prefix = record.current.open(metadata_setting=metadata), f"{BACKUPS}/"
            if configured.is_own:
                own = DirectoryLocation(self._directory.absolute())
                earlier.append(EarlierLocation(own, own.url))
        else:
            location = configured.index.location
            current = location.current if isinstance(location, CombinedLocation) else location
            prefix = configured.index.root.removesuffix(FOLDER)
        combined = CombinedLocation(current, earlier, prefix=prefix)
        index = ManifestIndex(combined, BACKUP_FORMAT, prefix + FOLDER)
        return replace(configured, index=index, is_own=not prefix)

    def _open_earlier(self, spec: LocationSpec) -> EarlierLocation | None:
        folder = msgspec.structs.replace(spec, url=f"{spec.url}/{BACKUPS}")
        try:
            location = folder.open(metadata_setting=self._settings.snapshot.metadata_credentials)
        except DecubeError as error:  # The server lists it as a problem.
            _log.warning("cannot open an earlier location", name=spec.name, error=error.message)
            return None
        return EarlierLocation(location, f"{spec.name}/{BACKUPS}", spec.left_at)
