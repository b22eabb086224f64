"""The stand-in for `etcd`: a store with its etcd port, which also serves the API servers."""

from __future__ import annotations

import asyncio
import gc
import importlib
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import uvloop

from decube.daemon.envtest.handover import listen_for_api_servers, receive_api_server
from decube.daemon.process import run_until_signal
from decube.kit.errors import DecubeError, Invalid, system_reason
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.imports import import_structlog
from decube.kit.net.addresses import Address
from decube.kit.process.memory import SERVER_GC_THRESHOLDS
from decube.kit.tasks import wait_until_readable
from decube.store.embedded import EmbeddedOptions, EmbeddedStore, EtcdListenerOptions

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    from decube.daemon.envtest.flags import Flags

_TEMPORARY_PREFIX: Final = "k8s_test_framework_"
"""Starts the name of a directory that envtest removes when etcd has stopped."""
_COMPACTION_INTERVAL_S: Final = 300.0
"""kube-apiserver's default."""


def run_etcd(flags: Flags, warn: Callable[[str], None]) -> None:
    """Run the store until SIGTERM or SIGINT. Raises `DecubeError`."""
    address = flags.take_url("listen-client-urls", "http://127.0.0.1:2379")
    port = EtcdListenerOptions(
        address=str(Address("127.0.0.1", address.port) if address.host == "localhost" else address),
        advertise_client_urls=flags.take_list("advertise-client-urls"),
        member_name=flags.take("name", "default"),
        is_guarded=True,
    )
    directory = Path(flags.take("data-dir", "default.etcd")).absolute()
    flags.take("listen-peer-urls")  # envtest's only member has no peers.
    for warning in flags.warnings():
        warn(warning)
    if not address.port:
        raise Invalid("--listen-client-urls needs a port, by which kube-apiserver finds the store")
    try:
        api_servers = listen_for_api_servers(address.port)
    except OSError as error:
        raise StartFailure(
            f"cannot listen on {address}: {system_reason(error)}",
            ExitCode.ADDRESS_IN_USE,
            hint="set another port in --listen-client-urls",
        ) from error
    gc.disable()  # Imports make little garbage, and many collections.
    with api_servers, asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        # It never reports readiness, so that a signal cancels it.
        runner.run(run_until_signal(lambda *_: _serve_store(directory, port, api_servers)))


async def _serve_store(
    directory: Path, port: EtcdListenerOptions, api_servers: socket.socket
) -> None:
    """Serve the etcd port and all API servers that connect, until cancelled."""
    async with AsyncExitStack() as resources:
        is_temporary = directory.name.startswith(_TEMPORARY_PREFIX)
        store = await EmbeddedStore.open(
            EmbeddedOptions(log_dir=None if is_temporary else directory)
        )
        resources.push_async_callback(store.close)
        resources.push_async_callback((await store.serve_etcd(port)).stop, 0.0)
        # The etcd port needs no Python, so envtest starts kube-apiserver meanwhile.
        _import_api_server()
        from decube.daemon.maintenance.tasks.history_compaction import HistoryCompaction  # noqa: PLC0415 - see above

        tasks = await resources.enter_async_context(asyncio.TaskGroup())
        tasks.create_task(HistoryCompaction(store, _COMPACTION_INTERVAL_S).run(), name="compaction")
        api_servers.setblocking(False)  # noqa: FBT003 - its only parameter
        while True:
            connection, _ = await asyncio.get_running_loop().sock_accept(api_servers)
            tasks.create_task(_serve_api_server(store, connection), name="kube-apiserver")


def _import_api_server() -> None:
    import_structlog()
    importlib.import_module("decube.daemon.envtest.api_server")
    from decube.kit import logging  # noqa: PLC0415 - needs structlog

    logging.configure(level="info", form="console", output="stderr")
    gc.freeze()
    gc.set_threshold(*SERVER_GC_THRESHOLDS)
    gc.enable()


async def _serve_api_server(store: EmbeddedStore, connection: socket.socket) -> None:
    """Serve the API of a `kube-apiserver` until it disconnects, and send it any failure."""
    from decube.daemon.envtest.api_server import serve_api  # noqa: PLC0415 - preloaded

    with connection:
        try:
            await wait_until_readable(connection)
            flags, api_socket = receive_api_server(connection)
            with api_socket:
                async with serve_api(store, flags, api_socket):
                    await wait_until_readable(connection)
        except DecubeError as error:
            with suppress(OSError):
                connection.send(error.message.encode(errors="replace"))
