"""Runs an executor until a signal."""

from __future__ import annotations

import asyncio
import signal
import sys
from typing import TYPE_CHECKING, Final

import uvloop

from decube.client.http_client import HttpClient
from decube.client.rest import RestClient
from decube.client.signed_token import SignedToken
from decube.client.tokens import validate_token, with_token
from decube.kit import logging
from decube.kit.errors import Conflict
from decube.kit.log_file import Rotation, reopen_logs
from decube.parts.jobs.executor.client import Server, Token
from decube.parts.jobs.executor.data_directory import own_directory
from decube.parts.jobs.executor.executor import Executor
from decube.parts.jobs.executor.reports import is_over
from decube.parts.jobs.executor.runtimes.simulated import Simulated
from decube.parts.jobs.executor.runtimes.supervised import containers, kubernetes, processes
from decube.parts.jobs.executor.session import Identity

if TYPE_CHECKING:
    from decube.parts.jobs.executor.options import Options
    from decube.parts.jobs.executor.runtimes.interface import Runtime
    from decube.parts.jobs.executor.supervisor.spawn import Identity as JobUser

_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)


def run(options: Options) -> int:
    """Run an executor and return the exit code. Raises `DecubeError` if it cannot start."""
    logging.configure(
        level=options.log_level,
        form="auto",
        output=options.log_output,
        rotation=Rotation(max_size_bytes=options.log_bytes_max),
    )
    identity = options.identity()
    with (
        own_directory(options.directory(), identity) as instance,
        asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner,
    ):
        runner.run(_run(options, instance, identity))
    return 0


async def _run(options: Options, instance: str, user: JobUser | None) -> None:
    http = HttpClient(connect(options).destination)
    token = Token(SignedToken(lambda: connect(options)))
    executors = []
    for number in range(options.count):
        suffix = f"-{number + 1}" if options.count > 1 else ""
        runtime = _runtime(options, instance, user)
        labels = {"runtime": options.runtime, **options.labels}
        own = Identity(instance + suffix, labels, options.capacity, options.runtime)
        server = Server(http, token, options.name + suffix)
        executors.append(Executor(server, runtime, own))
    signals = 0

    def stop() -> None:
        nonlocal signals
        signals += 1
        for executor in executors:
            executor.drain(options.grace_s if signals == 1 else 0.0)

    loop = asyncio.get_running_loop()
    for number in _SIGNALS:
        loop.add_signal_handler(number, stop)
    # On a terminal, SIGHUP means that it was closed.
    loop.add_signal_handler(signal.SIGHUP, stop if sys.stderr.isatty() else reopen_logs)
    try:
        await asyncio.gather(*(executor.run() for executor in executors))
    finally:
        http.close()


def _runtime(options: Options, instance: str, user: JobUser | None) -> Runtime:
    if options.runtime == "process":
        return processes(options.directory(), user)
    if options.runtime == "container":
        return containers(options.directory(), instance, options.containerd, options.network)
    if options.runtime == "kubernetes":
        return kubernetes(options.directory(), instance, options.cluster)
    return Simulated()


def check(options: Options) -> None:
    """Ask the server whether it accepts this executor. Raises the error in its answer."""

    async def ask() -> None:
        http = HttpClient(connect(options).destination)
        try:
            # No session has this id. Other errors mean that the executor may not work at all.
            token = Token(SignedToken(lambda: connect(options)))
            await Server(http, token, options.name).work("none", 0, 0.0)
        except Conflict as error:
            if not is_over(error):
                raise
        finally:
            http.close()

    asyncio.run(ask())


def connect(options: Options) -> RestClient:
    """Return a client with the long-lived credential. Raises `Invalid`."""
    client = RestClient(options.server, options.timeout_s, options.tls)
    if options.token:
        client.token = validate_token(options.token, "--token")
        return client
    return with_token(client, options.token_file)
