"""Returns an embedded store to the format of an older release, from a snapshot and its log.

The log is copied when the old server has stopped, so the restored store has every write that this
server has acknowledged. The newer data is not deleted: it changes places with the restored store.
The server's own user runs the programs that read and write its directory.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from typing import TYPE_CHECKING, Final

from decube.archives.location.credentials import METADATA_VARIABLE
from decube.archives.location.variables import select_variables
from decube.installation.layout import SERVER_USER
from decube.installation.server_list import EMBEDDED_DIRECTORY, effective_backend
from decube.installation.server_settings import load_server_settings, read_service_environment
from decube.installation.users import server_groups
from decube.keyring.sources import SecretSources
from decube.kit.errors import Unavailable
from decube.kit.files import file_signature, sync_directory
from decube.kit.presence import path_exists
from decube.kit.process.libc import exchange_paths
from decube.kit.release import user_environment
from decube.snapshots.location_record import read_record_file
from decube.store.embedded.wal import last_revision_in_log

if TYPE_CHECKING:
    from pathlib import Path

    from decube.installation.layout import Installation, Layout

KEPT_DATA_PREFIX: Final = "newer-data-"
_LOG_COPY_PREFIX: Final = "log-after-"


def is_restorable(layout: Layout, installation: Installation) -> bool:
    """Return whether the store is this server's alone, and in its usual directory."""
    settings = load_server_settings(layout, installation).settings
    return (
        effective_backend(settings, layout.server_data) == "embedded"
        and settings.replication.role == "none"
        and not (settings.etcd.data_dir or settings.etcd.wal_dir)
    )


def store_size_bytes(layout: Layout) -> int:
    """Return the space that the store's files take."""
    directories = (layout.server_data / name for name in (EMBEDDED_DIRECTORY, "cluster"))
    files = (file for directory in directories for file in directory.rglob("*"))
    return sum(signature[1] for file in files if (signature := file_signature(file)))


def copy_log(layout: Layout, snapshot_id: str) -> None:
    """Copy the log of the stopped server, which continues a snapshot. Raises `Unavailable`."""
    copy = _log_copy(layout, snapshot_id)
    shutil.rmtree(copy, ignore_errors=True)
    log = layout.server_data / EMBEDDED_DIRECTORY / "wal"
    try:
        _run_as_server("cp", "--archive", "--reflink=auto", "--sparse=always", log, copy)
        _run_as_server("sync", copy, *copy.iterdir(), copy.parent)
    except Unavailable:
        shutil.rmtree(copy, ignore_errors=True)  # The server cannot start on a full disk.
        raise


def remove_log_copies(layout: Layout, *, kept_snapshot_id: str) -> None:
    """Remove the copies of the log that no rollback needs any more."""
    for copy in layout.server_data.glob(f"{_LOG_COPY_PREFIX}*"):
        if copy != _log_copy(layout, kept_snapshot_id):
            shutil.rmtree(copy, ignore_errors=True)


def restore_beside(
    layout: Layout, installation: Installation, snapshot_id: str, directory: Path
) -> int:
    """Restore into a new data directory with the current release, and return the store's inode.

    Raises `DecubeError` and `OSError`.
    """
    settings = load_server_settings(layout, installation).settings
    sources = SecretSources(settings, layout.server_data)
    record = read_record_file(sources)
    spec = record.current if record else None
    location = spec.url if spec else settings.snapshot.location or str(layout.server_data)
    log = _log_copy(layout, snapshot_id)
    options: list[object] = [
        "--from",
        f"{location.rstrip('/')}/{snapshot_id}",
        "--data-dir",
        directory,
    ]
    options += ["--log-dir", log, "--to-revision", last_revision_in_log(log)]
    if path_exists(secret_file := sources.secret_file):
        options += ["--secret-file", secret_file]
    if identity_file := settings.snapshot.encryption.identity_file:
        options += ["--identity-file", identity_file]
    shutil.rmtree(directory, ignore_errors=True)
    program = layout.program(installation)
    environment = {
        **read_service_environment(layout),
        METADATA_VARIABLE: str(settings.snapshot.metadata_credentials),
    }
    if spec is not None:  # Also the endpoint and a session token of the service must not apply.
        replaced = select_variables(spec.url, environment)
        environment = {n: value for n, value in environment.items() if n not in replaced}
        environment |= spec.variables
        environment[METADATA_VARIABLE] = str(spec.credentials == "machine-role")
    _run_as_server(program, "snapshots", "restore", *options, **environment)
    os.sync()
    return (directory / EMBEDDED_DIRECTORY).stat().st_ino


def ensure_exchanged(layout: Layout, directory: Path, restored_inode: int) -> None:
    """Swap the server's store with the restored one in a single step. Raises `OSError`.

    With two renames, a reboot between them would start the server on an empty store.
    """
    store, restored = (path / EMBEDDED_DIRECTORY for path in (layout.server_data, directory))
    if store.stat().st_ino != restored_inode:
        exchange_paths(store, restored)
    sync_directory(layout.server_data)
    sync_directory(directory)


def _log_copy(layout: Layout, snapshot_id: str) -> Path:
    return layout.server_data / f"{_LOG_COPY_PREFIX}{snapshot_id}"


def _run_as_server(*command: object, **variables: str) -> None:
    done = subprocess.run(  # noqa: S603 - the callers name the programs
        list(map(str, command)),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        env=user_environment() | variables,
        user=SERVER_USER,
        group=SERVER_USER,
        extra_groups=server_groups(),
        umask=0o077,
        check=False,
    )
    if done.returncode:
        raise Unavailable(" ".join(done.stderr.removeprefix("decube: ").split()))
