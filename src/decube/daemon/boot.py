"""Starts and stops a server.

Order of the start: first the store and the etcd port, which are Rust, then `application`. Its
imports take about a second, and run in a thread while the store opens. With
`security.issue_certificates` the etcd port waits for the CA in the keyring. Order of the stop:
background tasks end while the listeners drain together, then the store closes. `StartFailure` from
a background task stops the server in the same way; after other errors the task starts again.
"""

from __future__ import annotations

import asyncio
import gc
import importlib
import os
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

from decube.daemon.backends.abandoned_stores import UsedStores
from decube.daemon.backends.backend import Backend, open_backend
from decube.daemon.certificates import read_certificates
from decube.daemon.listeners import Listeners, check_listeners
from decube.kit.clock import SystemClock
from decube.kit.imports import import_structlog
from decube.kit.process.memory import SERVER_GC_THRESHOLDS, freeze_startup_objects
from decube.kit.process.service_manager import notify_systemd
from decube.kit.tasks import wait_at_most
from decube.server_state import NodeState

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from decube.config.load import LoadedSettings
    from decube.config.sections.snapshot import SnapshotSettings
    from decube.config.settings import Settings
    from decube.daemon.data_directory import DataDirectory

    OpenBackend = Callable[
        [DataDirectory, Listeners, NodeState, AsyncExitStack], Awaitable[Backend]
    ]

_IMPORT_DELAY_S_MAX = 0.25


def check_first_start(settings: Settings, data_directory: Path) -> None:
    """Fail before a store is created, which a later start would open.

    Wrong settings come before a port that is taken, because trying again does not help with them.
    """
    _validate_snapshot_settings(settings.snapshot, data_directory)
    check_listeners(settings)


async def run_server(
    loaded: LoadedSettings,
    directory: DataDirectory,
    ready: asyncio.Event,
    stop: asyncio.Event,
    open_store: OpenBackend = open_backend,
) -> None:
    """Run a server until `stop`; sets `ready` when clients can use all its APIs.

    Raises `StartFailure` and other `DecubeError`s, and the error of a failed background task in an
    exception group.
    """
    settings = loaded.settings
    node = NodeState(settings, loaded.file)
    certificates = read_certificates(settings, SystemClock().now())
    _validate_snapshot_settings(settings.snapshot, directory.path)
    async with AsyncExitStack() as resources:
        listeners = Listeners(settings, node, certificates, directory.path)
        opened = asyncio.Event()
        importing = asyncio.create_task(_import_in_thread(opened), name="import-application")
        resources.callback(importing.cancel)
        used_stores = UsedStores(settings, directory.path)
        used_stores.check_before_opening()
        backend = await open_store(directory, listeners, node, resources)
        await used_stores.check_and_record(backend.store)
        opened.set()
        await importing
        from decube.daemon.announce import log_warnings  # noqa: PLC0415 - preloaded
        from decube.daemon.server import open_application  # noqa: PLC0415 - preloaded
        from decube.kit.supervision import run_supervised  # noqa: PLC0415 - preloaded

        application = await open_application(node, backend, listeners, certificates, directory)
        # Last, so that the audit log has all requests.
        resources.push_async_callback(application.access.close)
        resources.push_async_callback(application.close)
        if backend.start_leases is not None:
            backend.start_leases()
        async with asyncio.TaskGroup() as tasks:
            background = [
                tasks.create_task(run_supervised(task), name=task.name)
                for task in application.tasks
            ]
            log_warnings(
                loaded,
                directory.path,
                was_primary=backend.was_primary,
                is_access_controlled=application.access.is_on,
            )
            await application.wait_until_ready(stop)
            await _announce_ready(loaded, directory, node, backend)
            ready.set()
            await stop.wait()
            _announce_stopping()
            # First, so that another server becomes the leader while this one drains.
            for task in background:
                task.cancel()
            await asyncio.gather(application.close(), listeners.drain())


def _validate_snapshot_settings(snapshots: SnapshotSettings, data_directory: Path) -> None:
    """Reject an invalid snapshot location or key before any client is served."""
    if not snapshots.has_location_or_keys:
        return  # saves the import
    import_structlog()
    from decube.snapshots.locations import open_configured_location  # noqa: PLC0415 - see above

    open_configured_location(snapshots, data_directory)


async def _import_in_thread(opened: asyncio.Event) -> None:
    """Import the application's modules in a thread, once the store is open or after a delay.

    A small store opens in milliseconds, and imports would only compete with it; a large store
    recovers for a while without the interpreter.
    """
    await wait_at_most(opened.wait(), _IMPORT_DELAY_S_MAX)
    await asyncio.to_thread(_import_application)


def _import_application() -> None:
    import_structlog()
    for module in ("daemon.announce", "daemon.server", "kit.supervision"):
        importlib.import_module(f"decube.{module}")


def _announce_stopping() -> None:
    from decube.daemon.announce import log_stopping  # noqa: PLC0415 - preloaded

    log_stopping()


async def _announce_ready(
    loaded: LoadedSettings, directory: DataDirectory, node: NodeState, backend: Backend
) -> None:
    """Report that the server is ready: in the log, in a file, and to the service manager."""
    from decube.daemon.announce import report_ready  # noqa: PLC0415 - preloaded

    info, settings = node.node_info(), loaded.settings
    directory.publish(
        {
            "pid": os.getpid(),
            "node_id": info.node_id,
            "version": info.version,
            "rest_address": info.address,
            "grpc_address": info.grpc_address,
            "etcd_address": info.etcd_address,
            "is_secured": settings.security.issue_certificates or settings.access.required,
            "etcd_client_files": [str(file.absolute()) for file in node.etcd_client_files],
        }
    )
    freeze_startup_objects()
    gc.set_threshold(*SERVER_GC_THRESHOLDS)
    gc.enable()
    report_ready(info, loaded.settings, directory.path, (await backend.store.status()).backend)
    notify_systemd(f"READY=1\nMAINPID={os.getpid()}")
