"""Runs a server with `store.backend: auto` in the stage that its `servers.json` names.

The rest of the server sees only the backend `embedded` or `cluster`. To change the stage, the
process executes itself again: it keeps its pid, so this works with and without a service manager.
An installed server on PostgreSQL has the same list of servers, and only one stage.
"""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import os
import socket
import sys
from functools import partial
from typing import TYPE_CHECKING, NoReturn

from decube.config.load import DEFAULT
from decube.daemon.backends.backend import Backend, open_backend
from decube.daemon.data_directory import directory_failure
from decube.daemon.growth.member import resolve_settings
from decube.daemon.growth.registry import ServerRegistry
from decube.daemon.process import ping_watchdog, watchdog_interval_s
from decube.installation.server_list import prepare_first_server, read_server_state
from decube.kit.errors import Invalid
from decube.kit.imports import import_structlog
from decube.kit.net.addresses import Address
from decube.kit.net.local_addresses import is_own_host
from decube.kit.tasks import cancel_and_wait
from decube.server_state import advertised_address

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from contextlib import AsyncExitStack
    from pathlib import Path

    from decube.config.load import LoadedSettings
    from decube.daemon.data_directory import DataDirectory
    from decube.daemon.listeners import Listeners
    from decube.installation.server_list import ServerState
    from decube.server_state import NodeState


class GrowingServer:
    """A server whose store depends on the number of servers. `loaded` has resolved settings."""

    def __init__(self, loaded: LoadedSettings, directory: Path) -> None:
        """Read or create the state in a locked data directory. Raises `DecubeError`."""
        state = _load_state(loaded, directory)
        if state.uses_postgres and loaded.settings.store.backend == "auto":
            raise Invalid(
                "store.backend is auto, but the data of this server is in PostgreSQL",
                field="store.backend",
                hint="set it to postgres, or see `decube manual postgresql#move-an-installation`",
            )
        self.loaded = dataclasses.replace(loaded, settings=resolve_settings(loaded.settings, state))
        self.must_restart = False
        self.stopping = asyncio.Event()
        """Stops the server: after a signal, and at the end of a stage."""
        self._directory = directory
        self._registry = ServerRegistry(directory, state)

    async def supervise(self, server: Awaitable[None], stop: asyncio.Event) -> None:
        """Run the server. If it ends for the next stage, prepare that and set `must_restart`."""
        signalled = asyncio.create_task(stop.wait(), name="signal")
        signalled.add_done_callback(lambda _: self.stopping.set())
        # The application pings only while it runs, and waits and conversions can be long.
        interval_s = watchdog_interval_s()
        pings = [asyncio.create_task(ping_watchdog(interval_s))] if interval_s else []
        try:
            await server
            if self.must_restart and self._is_embedded and not stop.is_set():
                from decube.daemon.growth.conversion import convert_store  # noqa: PLC0415 - slow

                await convert_store(self.loaded.settings, self._registry, self._directory)
            self.must_restart &= not stop.is_set()
        finally:
            await cancel_and_wait(signalled, *pings)

    async def _run_stage(self, stage: Callable[[], Awaitable[None]]) -> None:
        await stage()
        self.must_restart = True
        self.stopping.set()

    @property
    def _is_embedded(self) -> bool:
        return self.loaded.settings.store.backend == "embedded"

    async def open_backend(
        self,
        directory: DataDirectory,
        listeners: Listeners,
        node: NodeState,
        resources: AsyncExitStack,
    ) -> Backend:
        """Open the store of the present stage. Raises `StartFailure`."""
        import_structlog()
        from decube.daemon.growth import conversion  # noqa: PLC0415 - after structlog
        from decube.serving.part import Task  # noqa: PLC0415

        if node.settings.store.uses_postgres:
            from decube.daemon.growth.postgres_stage import PostgresStage  # noqa: PLC0415

            stage = PostgresStage(self._registry, node)
            backend = await stage.open_backend(directory, listeners, resources)
            tasks = [*backend.tasks, Task("growth", partial(self._run_stage, stage.run))]
        elif self._is_embedded:
            from decube.daemon.growth.embedded_stage import EmbeddedStage  # noqa: PLC0415

            await conversion.discard_conversion(self._directory)
            backend = await open_backend(directory, listeners, node, resources)
            first = EmbeddedStage(self._registry, node, backend, self._directory)
            node.part_problems.append(lambda: first.waits_for)
            tasks = [
                Task("growth", partial(self._run_stage, first.run)),
                Task("cluster-commands", first.serve_commands),
            ]
        else:
            from decube.daemon.growth.cluster_stage import ClusterStage  # noqa: PLC0415

            try:
                conversion.finish_conversion(self._directory)
            except OSError as error:
                raise directory_failure(self._directory, error) from error
            member = ClusterStage(self._registry, node, self._directory)
            store = await member.open_store(resources)
            resources.push_async_callback(listeners.drain)
            backend = Backend(store, store, etcd=store)
            node.part_problems.append(lambda: member.waits_for)
            tasks = [Task("growth", partial(self._run_stage, member.run))]
        self._registry.store = backend.store
        node.servers = self._registry
        return backend._replace(share_secrets=self._registry.share_secrets, tasks=tuple(tasks))


def restart_process() -> NoReturn:
    """Replace this process by a new one with the same command line."""
    logging.shutdown()
    sys.stdout.flush()
    sys.stderr.flush()
    os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])  # noqa: S606 - this program


def _load_state(loaded: LoadedSettings, directory: Path) -> ServerState:
    """Return the state. A server that is alone takes its name and host from the settings."""
    state, settings = read_server_state(directory), loaded.settings
    if state is not None and len(state.server_list.servers) > 1:
        return state
    name, host = settings.node.id, settings.node.advertise_host
    if loaded.origins["node.id"] == DEFAULT:
        name = state.own.name if state else socket.gethostname().lower()
    if not host and state and not Address(state.own.host, 0).is_loopback:
        host = state.own.host if is_own_host(state.own.host) else ""
    host = host or advertised_address(settings.orchestrator.address, "").host
    return prepare_first_server(directory, name, host, uses_postgres=settings.store.uses_postgres)
