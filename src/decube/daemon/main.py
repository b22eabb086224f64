"""`decube up`: runs a server until a signal, or until a part of it fails.

Open requests have `node.shutdown_timeout` to finish. No acknowledged write is lost when a second
signal ends the server at once, because the log is synced before.
"""

from __future__ import annotations

import asyncio
import os
from typing import TYPE_CHECKING

import uvloop

from decube.config import changed_defaults
from decube.config.clusters import is_joinable_on_postgres
from decube.config.data_path import choose_path
from decube.daemon import data_directory
from decube.daemon.boot import check_first_start, run_server
from decube.daemon.process import run_until_signal
from decube.kit.process.memory import use_single_malloc_arena

if TYPE_CHECKING:
    from pathlib import Path

    from decube.config.load import LoadedSettings


def run(loaded: LoadedSettings) -> int:
    """Run a server and return the exit code. Raises `DecubeError` if it fails."""
    if loaded.settings.store.backend == "cluster":
        from decube.daemon.backends.local_member import (  # noqa: PLC0415 - only this backend
            find_local_member,
            with_member_identity,
        )

        loaded = with_member_identity(loaded, find_local_member(loaded.settings))
    use_single_malloc_arena()
    path = choose_path(loaded.settings.node.data_dir, os.environ)
    record = changed_defaults.read_record(loaded.settings, path)
    loaded = changed_defaults.with_earlier_defaults(loaded, record)
    changed_defaults.require_long_secret(loaded.settings)
    if not path.exists():
        check_first_start(loaded.settings, path)
    if loaded.settings.store.backend == "auto" or is_joinable_on_postgres(loaded.settings):
        return _run_growing_server(loaded, path, record)
    with (
        data_directory.DataDirectory(path) as directory,
        asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner,
    ):
        changed_defaults.write_record(record, path)
        runner.run(run_until_signal(lambda ready, stop: run_server(loaded, directory, ready, stop)))
    return 0


def _run_growing_server(loaded: LoadedSettings, path: Path, record: changed_defaults.Record) -> int:
    from decube.daemon.growth.server import (  # noqa: PLC0415 - only this backend
        GrowingServer,
        restart_process,
    )

    with (
        data_directory.DataDirectory(path) as directory,
        asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner,
    ):
        changed_defaults.write_record(record, path)
        server = GrowingServer(loaded, path)

        async def run_stage(ready: asyncio.Event, stop: asyncio.Event) -> None:
            running = run_server(
                server.loaded, directory, ready, server.stopping, server.open_backend
            )
            await server.supervise(running, stop)

        runner.run(run_until_signal(run_stage))
    if server.must_restart:
        restart_process()
    return 0
