"""Opens an embedded store or connects to etcd, and translates errors into `StartFailure`."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from decube.config.settings import Settings
from decube.config.store_directories import log_directories
from decube.daemon.data_directory import (
    directory_failure,
    disk_full_failure,
    in_use_failure,
    not_writable_failure,
)
from decube.kit.errors import DecubeError, Denied, Exhausted, NotFound, Unavailable, Unimplemented
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.presence import directory_exists

if TYPE_CHECKING:
    from decube.store.embedded import EmbeddedOptions, EmbeddedStore
    from decube.store.remote import RemoteStore


def has_log_segments(directory: Path) -> bool:
    """Return whether a directory exists and has a write-ahead log. Raises `OSError`."""
    return directory_exists(directory) and any(
        file.suffix == ".log" and file.stem.isdigit() for file in directory.iterdir()
    )


def find_log_directory(directory: Path) -> Path:
    """Find the write-ahead log, given a data directory or the log's own directory.

    Raises `NotFound` if there is no log.
    """
    directory = directory.expanduser().absolute()
    default_directory, _ = log_directories(Settings(), directory)
    for candidate in (default_directory, directory):
        try:
            if has_log_segments(candidate):
                return candidate
        except PermissionError as error:
            raise Denied(f"cannot read {candidate}: run this command as its owner") from error
    raise NotFound(
        f"there is no log of a store in {directory}, nor in {default_directory}",
        hint="give the data directory of a server, or the directory of its log",
    )


def with_engine_of_data(settings: Settings, data_directory: Path) -> Settings:
    """Return the settings with the engine `disk` if the store has value files.

    An offline command may lack the server's settings, and must not convert its data.
    """
    _, checkpoints = log_directories(settings, data_directory)
    if not any(checkpoints.glob("*.values")):
        return settings
    store = msgspec.structs.replace(settings.store, engine="disk")
    return msgspec.structs.replace(settings, store=store)


def embedded_options(settings: Settings, data_directory: Path) -> EmbeddedOptions:
    """Return the options of the embedded store."""
    from decube.store.embedded import EmbeddedOptions  # noqa: PLC0415 - not on the etcd backend

    log, checkpoints = log_directories(settings, data_directory)
    on_disk = settings.store.engine != "memory"
    return EmbeddedOptions(
        log_dir=log if on_disk else None,
        checkpoint_dir=checkpoints if on_disk else None,
        values_on_disk=settings.store.engine == "disk",
        quota_bytes=settings.etcd.quota_backend_bytes or None,
        checkpoint_entries_min=settings.etcd.snapshot_count,
        checkpoints_kept=settings.etcd.max_snapshots,
        covered_segments_max=settings.etcd.max_wals or None,
        log_retention_s=settings.store.log_retention.seconds,
        log_retention_bytes=settings.store.log_retention_bytes,
        txn_operations_max=settings.etcd.max_txn_ops,
        request_bytes_max=settings.etcd.max_request_bytes,
    )


async def open_embedded(settings: Settings, data_directory: Path) -> EmbeddedStore:
    """Open the engine in this process. Raises `StartFailure`, or `Corrupt`."""
    from decube.store.embedded import EmbeddedStore  # noqa: PLC0415 - not on the etcd backend

    # Leases wait until the ports are open.
    options = msgspec.structs.replace(embedded_options(settings, data_directory), leases_wait=True)
    for directory in (options.checkpoint_dir, options.log_dir):
        if directory is not None:
            _create_directory(directory)
    try:
        return await EmbeddedStore.open(options)
    except DecubeError as error:
        raise _to_start_failure(error, options.log_dir or data_directory) from error


async def open_remote(settings: Settings) -> RemoteStore:
    """Connect to the endpoints within `store.connect_timeout`. Raises `StartFailure`."""
    from decube.store.remote import (  # noqa: PLC0415 - protobuf
        Credentials,
        RemoteOptions,
        RemoteStore,
        TlsOptions,
    )

    config = settings.store
    tls = None
    if config.ca_file or config.cert_file:
        tls = TlsOptions(
            ca_file=Path(config.ca_file) if config.ca_file else None,
            cert_file=Path(config.cert_file) if config.cert_file else None,
            key_file=Path(config.key_file) if config.key_file else None,
        )
    credentials = None
    if config.username:
        credentials = Credentials(username=config.username, password=config.password)
    store = RemoteStore(
        RemoteOptions(
            endpoints=config.endpoints,
            tls=tls,
            credentials=credentials,
            # On another DeCube's etcd port, caches and snapshots must not get a part of the keys.
            needs_all_keys=True,
            request_timeout_s=config.request_timeout.seconds,
        )
    )
    reason = "no response"
    try:
        async with asyncio.timeout(config.connect_timeout.seconds):
            while True:
                try:
                    await store.status()
                except Unavailable as error:
                    reason = error.message
                else:
                    return store
    except TimeoutError:
        await store.close()
        raise StartFailure(
            f"the etcd endpoints {', '.join(config.endpoints)} cannot be reached within "
            f"{config.connect_timeout.short}: {reason}",
            ExitCode.STORE_UNREACHABLE,
            hint="check that etcd runs there and that store.endpoints is correct; after a network "
            "failure, start again",
        ) from None
    except BaseException:
        await store.close()
        raise


def _create_directory(directory: Path) -> None:
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise directory_failure(directory, error) from error


def _to_start_failure(error: DecubeError, directory: Path) -> DecubeError:
    """Translate an error of the engine into a `StartFailure` where one applies."""
    reason = error.details.get("reason")
    if isinstance(error, Unavailable) and reason == "locked":
        return in_use_failure(directory, error.details.get("pid", "unknown"))
    if isinstance(error, Denied) and reason == "not_permitted":
        return not_writable_failure(f"{directory}: {error.message}")
    if isinstance(error, Exhausted) and reason == "no_room":
        return disk_full_failure(f"{directory}: {error.message}")
    if isinstance(error, Unimplemented) and reason == "newer_format":
        return StartFailure(
            f"the data was written by a newer version: {error.message}",
            ExitCode.NEWER_FORMAT,
            hint="install that version again; `decube manual upgrade` describes the way back",
        )
    return error
