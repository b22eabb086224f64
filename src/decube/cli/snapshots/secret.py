"""The cluster secret in a restore without a server.

It comes from the variables of the settings, and from `--secret-file`. Without that option it also
comes from the key files that settings name, and from those in the new data directory, or else in
the old one if the snapshots or the log are still in it. A new data directory gets the secret or the
key files that its data needs, so that a server starts on it as it is.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from functools import reduce
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.archives.secret_keys import ArchiveKeys
from decube.cli.server.start import load_settings
from decube.cli.snapshots.directories import select_target
from decube.cli.snapshots.postgres import configured_postgres_url
from decube.cli.terminal.errors import report
from decube.config.load import load
from decube.config.secret_file import SecretLines
from decube.keyring import row as rows
from decube.keyring import sources
from decube.keyring.keys import JOBS, KUBERNETES, Keys, SecretMissing, key_id
from decube.keyring.unlocking import (
    ErrorHints,
    UnlockedKeys,
    decrypt_keyring,
    find_secret,
    keys_from_key_files,
    missing_keys_error,
    undecryptable_values,
)
from decube.keyring.values import list_encrypted_values, read_dump, remove_encrypted_values
from decube.kit.crypto.encryption import SECRET_BYTES_MIN, Encryption
from decube.kit.errors import Invalid, Unavailable, system_reason
from decube.kit.files import replace_file, sync_directory
from decube.kit.text import expand_home
from decube.snapshots.ownership import mark_as_copy
from decube.store.row_format import RAW
from decube.store.table import Table

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from contextlib import AbstractAsyncContextManager

    from decube.cli.snapshots.directories import RestoreTarget
    from decube.cli.snapshots.options import OfflineOptions
    from decube.keyring.values import EncryptedValue
    from decube.snapshots.manifest import Manifest
    from decube.snapshots.offline import OpenSnapshot
    from decube.store.protocol import Store

_KEY_FILES: Final = (sources.SECRET_FILE, sources.IDENTITY_FILE, sources.JOBS_FILE)
_EMBEDDED_SECRET: Final = re.compile(
    rf"[0-9A-Za-z+/_-]{{{SECRET_BYTES_MIN},}}={{0,2}}(?![0-9A-Za-z])"
)
"""A generated secret within a line, such as after `Password:` or in a row of a CSV export."""


class RestoreSecret:
    """The cluster secrets given to one restore. Its checks raise `SecretMissing`."""

    def __init__(self, options: OfflineOptions) -> None:
        """Read the files. Raises `Invalid`."""
        self._lost_ids = frozenset(options.lost_secret.split(",")) - {""}
        self.encryption: Encryption | None = None
        """Decrypts the Secrets of a new data directory."""
        self._identities: list[str] = []
        self._groups = [_read_secrets_from_environment()]
        # A drill must not succeed with a wrong file because the right one is nearby.
        self._supplied = self._read_secret_files(
            list(options.secret_file or _find_key_files(options))
        )
        self._is_dry_run = options.dry_run
        self._is_saved = bool(options.secret_file)
        self.keys = ArchiveKeys(options.identity_file, self._supplied.candidates)
        """Decrypts snapshots."""

    def check_manifest(self, manifest: Manifest) -> None:
        """Check that the cluster secret named in a snapshot's manifest was supplied."""
        needed = manifest.secret_id
        if manifest.encryption_secret_id:
            find_secret(needed, self._supplied, _error_hints(manifest)._replace(command=""))
        elif needed and needed not in self._lost_ids:
            find_secret(needed, self._supplied, _error_hints(manifest))

    async def check_snapshot(
        self, manifest: Manifest, opened: Callable[[], AbstractAsyncContextManager[OpenSnapshot]]
    ) -> None:
        """Check a snapshot by its manifest, or by its dump if the manifest names no keyring."""
        self.check_manifest(manifest)
        if manifest.keyring is None:
            async with opened() as snapshot:
                row, values = await read_dump(snapshot.dump)
            self._find_needed_keys_and_lost_values(row, values, _error_hints(manifest))

    async def finish_etcd_restore(self, store: Store) -> dict[str, Any]:
        """Remove the values whose encryption key was declared lost from a restored etcd."""
        return (
            (await self._unlock_restored_store(store, _error_hints(None)))[1]
            if self._lost_ids
            else {}
        )

    async def finish_directory_restore(
        self, manifest: Manifest | None, target: RestoreTarget, newest: Manifest | None = None
    ) -> dict[str, Any]:
        """Check that a restored data directory can be decrypted, and write its secret files.

        The secret of the data stays the current one. `newest` is a snapshot with later data.
        """
        directory, store = target.directory, await target.open_store()
        try:
            unlocked, result = await self._unlock_restored_store(store, _error_hints(manifest))
        finally:
            await store.close()
        self.encryption = Encryption(unlocked.keys.kubernetes, KUBERNETES)
        # These also open the snapshots from after a rotation of the secret, for their revocations.
        lasting = (*unlocked.keys.kubernetes, *unlocked.keys.jobs)
        self.keys = self.keys._replace(secrets=(*self.keys.secrets, *lasting))
        file, listed = directory / sources.SECRET_FILE, self._group_of(unlocked.secret)
        if unlocked.secret:
            result |= _report_undone_rotation(unlocked, listed, newest)
            listed = listed.after(unlocked.secret)
        if self._is_dry_run:
            return result
        if file in target.key_files:
            listed = listed.followed_by(sources.read_secret_lines(file))
        try:
            mark_as_copy(directory)
            if unlocked.secret or self._lost_ids:
                sources.write_secrets(file, listed)
            if unlocked.secret and self._is_saved:
                sources.note_saved_id(directory, rows.secret_id(unlocked.secret))
            if not unlocked.secret:
                _write_key_files(directory, _keys_without_file(unlocked.keys, target))
        except OSError as error:
            raise Unavailable(f"cannot write to {directory}: {system_reason(error)}") from error
        return result

    def _group_of(self, secret: str) -> SecretLines:
        """Return the secrets that were supplied together with one, for a new data directory."""
        if not secret:
            configured = self._groups[0]
            return configured if configured.confirmed else SecretLines((sources.new_secret(),))
        groups = (group for group in self._groups if secret in group.lines)
        return next(groups, SecretLines((secret,)))

    async def _unlock_restored_store(
        self, store: Store, hints: ErrorHints
    ) -> tuple[UnlockedKeys, dict[str, Any]]:
        row = await rows.read_keyring_row(store)
        values = [] if row and not self._lost_ids else await list_encrypted_values(store)
        unlocked, lost = self._find_needed_keys_and_lost_values(
            row.value if row else None, values, hints
        )
        await remove_encrypted_values(store, store.txn, lost)
        if row and not unlocked.secret:
            await Table(rows.KEY, RAW, "the keyring").row().discard(store)
        return unlocked, {"lost_values": [value.title for value in lost]} if self._lost_ids else {}

    def _find_needed_keys_and_lost_values(
        self, row: bytes | None, values: list[EncryptedValue], hints: ErrorHints
    ) -> tuple[UnlockedKeys, list[EncryptedValue]]:
        """Return the keys that the data needs, and the values whose key was declared lost."""
        is_lost = False
        try:
            unlocked = decrypt_keyring(row, self._supplied, hints)
        except SecretMissing as error:
            if error.needed not in self._lost_ids:
                raise
            unlocked, is_lost = UnlockedKeys(), True
        if not unlocked.secret:
            unlocked = UnlockedKeys(self._keys_in_use({value.key_id for value in values}))
        missing = undecryptable_values(values, unlocked.keys)
        lost = [value for value in missing if is_lost or value.key_id in self._lost_ids]
        if row is None and len(lost) < len(missing):
            raise missing_keys_error(
                [value for value in missing if value.key_id not in self._lost_ids], hints
            )
        return unlocked, lost

    def _keys_in_use(self, used_ids: set[str]) -> Keys:
        """Return the supplied encryption keys that stored values use or a file name identifies."""
        keys = keys_from_key_files(self._supplied, used_ids)
        used = [key for key in keys.kubernetes if key_id(key, KUBERNETES) in used_ids]
        jobs = [key for key in keys.jobs if key_id(key, JOBS) in used_ids]
        return Keys(tuple(used or self._identities[:1]), tuple(jobs))

    def _read_secret_files(self, files: list[Path]) -> sources.SuppliedSecrets:
        """Parse each file as every kind of secret, because only the data shows which it is."""
        identities: dict[str, str] = {}
        for file in files:
            content = sources.read_file(file.expanduser())  # once: it can be a pipe
            self._groups.append(sources.parse_secret_lines(content, file))
            with suppress(Invalid):
                key, identities[key] = sources.parse_identity_secret(content, file)
                if file.name.startswith(Path(sources.IDENTITY_FILE).name):
                    self._identities.append(key)
        lines = tuple(line for group in self._groups for line in group.lines)
        keys = Keys(
            tuple(identities), tuple(key for key in lines if len(key.encode()) >= SECRET_BYTES_MIN)
        )
        derived = tuple(map(sources.derive_cluster_secret, (*keys.kubernetes, *keys.jobs)))
        embedded = (found for line in lines for found in _EMBEDDED_SECRET.findall(line))
        listed = reduce(SecretLines.followed_by, self._groups)
        return sources.SuppliedSecrets(listed, (*derived, *embedded), keys, identities)


def _report_undone_rotation(
    unlocked: UnlockedKeys, listed: SecretLines, newest: Manifest | None
) -> dict[str, str]:
    """Say if a later secret is known: that of the newest snapshot, or one listed before this."""
    own = rows.secret_id(unlocked.secret)
    later = rows.secret_id(next(iter(listed.confirming(unlocked.secret.__eq__).confirmed)))
    ids = newest.keyring if newest else None
    if later == own and ids and set(ids.key_ids) & set(unlocked.keys.ids()):
        later = ids.secret_id
    if later == own:
        return {}
    report(
        f"this undoes the rotation to the cluster secret {later}: the restored store has the "
        f"secret of its snapshot, {own}",
        "`decube cluster-secret rotate` replaces it again; a server with cluster.secret or "
        "cluster.secret_file changes to that one when it starts",
    )
    return {"undone_rotation": later}


def _read_secrets_from_environment() -> SecretLines:
    """Return the secrets that a server would take from this environment."""
    names = (
        "DECUBE_CLUSTER_SECRET",
        "DECUBE_CLUSTER_SECRET_FILE",
        "DECUBE_CLUSTER_PREVIOUS_SECRET",
    )
    environment = {name: os.environ[name] for name in names if name in os.environ}
    return sources.configured_secrets(load(file=None, environment=environment).settings.cluster)


def _find_key_files(options: OfflineOptions) -> list[Path]:
    """Return the files that a server would read, or else those of the old data directory."""
    names = ("DECUBE_ORCHESTRATOR_SECRET_KEY_FILE", "DECUBE_JOBS_SECRET_KEY_FILE")
    named = [os.environ.get(name, "") for name in names]
    if options.config:
        settings = load_settings(options.config, None)
        named = [settings.orchestrator.secret_key_file, settings.jobs.secret_key_file]
        named.append(settings.cluster.secret_file)
    files = [expand_home(Path(name)) for name in named if name]
    is_remote = options.to_endpoint or configured_postgres_url(options)
    prepared = () if is_remote else select_target(options).key_files
    return [*filter(_is_readable, files), *(prepared or _find_old_key_files(options))]


def _is_readable(file: Path) -> bool:
    return os.access(file, os.R_OK) and file.stat().st_size > 0


def _keys_without_file(keys: Keys, target: RestoreTarget) -> Keys:
    """Leave out the keys whose files the new data directory has: these are never replaced."""
    has_jobs = target.directory / sources.JOBS_FILE in target.key_files
    has_identity = any(file.parent != target.directory for file in target.key_files)
    return Keys(() if has_identity else keys.kubernetes, () if has_jobs else keys.jobs)


def _find_old_key_files(options: OfflineOptions) -> Iterator[Path]:
    """Return the key files of the old data directory, if the snapshots or the log are in it."""
    directories = [options.log_dir] if options.log_dir else []
    if options.source and "://" not in options.source:
        # DATA, DATA/snapshots, or one snapshot below either.
        location = expand_home(Path(options.source)).absolute()
        directories += [
            directory
            for directory in (location, *location.parents[:2])
            if os.path.isdir(directory / "snapshots")  # noqa: PTH112 - never raises
        ]
    files = (directory / name for directory in directories for name in _KEY_FILES)
    return filter(_is_readable, files)


def _write_key_files(directory: Path, keys: Keys) -> None:
    """Write the keys where a server imports them. Raises `OSError`."""
    for number, key in enumerate(keys.kubernetes, start=1):
        file = directory / (sources.IDENTITY_FILE + (f".{number}" if number > 1 else ""))
        file.parent.mkdir(mode=0o700, exist_ok=True)
        replace_file(file, f"{key}\n".encode())
        sync_directory(file.parent)
    if keys.jobs:
        replace_file(directory / sources.JOBS_FILE, "\n".join((*keys.jobs, "")).encode())
    sync_directory(directory)


def _error_hints(manifest: Manifest | None) -> ErrorHints:
    return ErrorHints(
        subject=f"snapshot {manifest.id}" if manifest else "the snapshot",
        supply_secret=f"give it with --secret-file or DECUBE_CLUSTER_SECRET: it is "
        f"{sources.SECRET_FILE} in the old data directory, or the setting cluster.secret; after an "
        "upgrade from key files, these can be in the new data directory instead",
        supply_key="give each file of the old data directory with --secret-file, or copy it to "
        "the new one first",
        command="decube snapshots restore ...",
    )
