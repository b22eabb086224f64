"""The entry point of `decube executor start`: builds the executor and handles signals."""

from __future__ import annotations

import asyncio
import signal
import sys
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import structlog
import uvloop

from decube.client.signed_token import SignedToken
from decube.cri.types import CONTAINERD_SOCKET
from decube.jobs.executor.client import ExecutorClient, TokenSource
from decube.jobs.executor.data_directory import (
    lock_data_directory,
    stored_isolation,
    wait_until_deleted,
)
from decube.jobs.executor.executor import ExecutorWorker
from decube.jobs.executor.identity import IdentityRuntime
from decube.jobs.executor.isolation import (
    attempt_groups_of,
    isolation_problem,
    job_isolation_of,
    sandboxes_of,
)
from decube.jobs.executor.pause import PAUSE_SIGNAL
from decube.jobs.executor.runtimes.simulated import SimulatedJobRuntime
from decube.jobs.executor.runtimes.supervised import (
    containerd_runtime,
    kubernetes_runtime,
    process_runtime,
)
from decube.jobs.executor.servers import ServerTracker
from decube.jobs.executor.session import ExecutorInfo, is_session_over
from decube.jobs.executor.transfers.runtime import TransferOptions, TransferringRuntime
from decube.jobs.executor.transfers.transfer import FileServer
from decube.jobs.protocol import (
    EARLIER_ISOLATION_LABEL,
    FILES_FEATURE,
    IDENTITY_FEATURE,
    ISOLATION_FEATURE,
    OUTPUTS_FEATURE,
    SCRIPTS_FEATURE,
    SECRET_FILES_FEATURE,
)
from decube.kit import logging
from decube.kit.backoff import Backoff
from decube.kit.errors import Conflict, Unavailable
from decube.kit.log_file import Rotation, reopen_logs
from decube.kit.process.installed_package import installed_package
from decube.kit.process.open_files import raise_open_file_limit
from decube.kit.tasks import cancel_and_wait

if TYPE_CHECKING:
    from pathlib import Path

    from decube.jobs.executor.isolation import JobIsolation
    from decube.jobs.executor.options import ExecutorOptions
    from decube.jobs.executor.runtimes.interface import JobRuntime
    from decube.jobs.executor.supervisor.spawn import JobUser

_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)
_KUBERNETES_FEATURES: Final = (OUTPUTS_FEATURE, SECRET_FILES_FEATURE, IDENTITY_FEATURE)
_ALL_FEATURES: Final = (*_KUBERNETES_FEATURES, FILES_FEATURE, SCRIPTS_FEATURE)
_JOBS_WITH_DEFAULT_FILES_MAX: Final = 200
"""These fit into 1,024 open files. Jobs inherit a higher limit, which `select` cannot handle."""
_log = structlog.get_logger("decube.executor")


def run(options: ExecutorOptions) -> int:
    """Run an executor and return the exit code. Raises `DecubeError` if it cannot start."""
    logging.configure(
        level=options.log_level,
        form="auto",
        output=options.log_output,
        rotation=Rotation(max_size_bytes=options.log_bytes_max),
    )
    installed_package()  # before the wait for a server
    if options.capacity * options.count > _JOBS_WITH_DEFAULT_FILES_MAX:
        raise_open_file_limit()
    user, directory = options.job_user(), options.directory()
    with (
        lock_data_directory(directory, user) as instance,
        asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner,
    ):
        if options.runtime == "process" and options.isolation is None:
            options = replace(options, isolation=stored_isolation(directory))
        if _keeps_earlier_isolation(options):
            _log.warning(
                "global jobs share /tmp and a home, as before the upgrade",
                hint="decide as in `decube manual executor-reference#after-an-upgrade`",
            )
        if (isolation := job_isolation_of(options, user)) and isolation.problem:
            _log.warning("jobs with secrets cannot have their own /tmp", reason=isolation.problem)
        if problem := isolation_problem(options):
            _log.info("this executor can serve one namespace, or global jobs", reason=problem)
        runner.run(_run_executors(options, instance, user, isolation, isolates=not problem))
    return 0


def _keeps_earlier_isolation(options: ExecutorOptions) -> bool:
    return options.runtime == "process" and options.isolation is None


async def _run_executors(
    options: ExecutorOptions,
    instance: str,
    user: JobUser | None,
    isolation: JobIsolation | None,
    *,
    isolates: bool,
) -> None:
    if options.runtime == "container":
        options = replace(options, containerd=await _ensure_containerd(options.containerd))
    servers = await _wait_for_servers(options)
    signed = SignedToken(servers.connect)
    http, token = servers.http, TokenSource(signed)
    transfers = TransferOptions(
        directory=options.directory(),
        owner=None if user is None else (user.uid, user.gid),
        is_in_pod=options.runtime in ("container", "kubernetes"),
        sandboxes=sandboxes_of(options) if isolates and options.runtime == "process" else None,
        groups=attempt_groups_of(options),
    )
    features: tuple[str, ...] = (
        _KUBERNETES_FEATURES if options.runtime == "kubernetes" else _ALL_FEATURES
    )
    features += (ISOLATION_FEATURE,) * isolates
    labels = {"runtime": options.runtime, **options.labels}
    if _keeps_earlier_isolation(options):
        labels[EARLIER_ISOLATION_LABEL] = "true"
    executors, access = [], servers.access_for_jobs()
    for number in range(options.count):
        suffix = f"-{number + 1}" if options.count > 1 else ""
        files = FileServer(options.name + suffix, servers.copy_client, signed)
        inner = IdentityRuntime(
            _create_runtime(options, instance, user, transfers, isolation),
            access,
            options.directory(),
        )
        runtime = TransferringRuntime(inner, files, transfers)
        info = ExecutorInfo(instance + suffix, labels, options.capacity, options.runtime, features)
        client = ExecutorClient(http, token, options.name + suffix)
        servers.confirmations.append(client.confirm_trust)
        executors.append(ExecutorWorker(client, runtime, info, runtime.recent.by_run))
    signals = 0

    def stop() -> None:
        nonlocal signals
        signals += 1
        for executor in executors:
            executor.drain(options.grace_s if signals == 1 else 0.0)

    async def drain_without_directory() -> None:
        await wait_until_deleted(options.directory())
        _log.error("draining, because no job can start without the data directory")
        for executor in executors:
            executor.drain(options.grace_s)

    loop = asyncio.get_running_loop()
    for number in _SIGNALS:
        loop.add_signal_handler(number, stop)
    loop.add_signal_handler(PAUSE_SIGNAL, executors[0].pause)  # Only a simulation has more.
    # On a terminal, SIGHUP means that it was closed.
    loop.add_signal_handler(signal.SIGHUP, stop if sys.stderr.isatty() else reopen_logs)
    tracking = asyncio.create_task(servers.run(), name="servers")
    checking = asyncio.create_task(drain_without_directory(), name="data-directory")
    watching = asyncio.create_task(installed_package().watch(), name="package")
    try:
        await asyncio.gather(*(executor.run() for executor in executors))
    finally:
        await cancel_and_wait(tracking, checking, watching)
        http.close()


async def _ensure_containerd(socket: Path | None) -> Path:
    """Return containerd's socket, and start that if it is DeCube's own. Raises `Unavailable`."""
    from decube.cri.containerd_paths import OWN_PATHS, locate_containerd  # noqa: PLC0415

    socket = locate_containerd(socket).socket
    if socket == OWN_PATHS.socket:
        from decube.cri.managed_containerd import ManagedContainerd  # noqa: PLC0415

        await ManagedContainerd(socket).ensure()
    return socket


async def _wait_for_servers(options: ExecutorOptions) -> ServerTracker:
    """Create the tracker. With a fingerprint, the first start waits until a server sends the CA."""
    backoff = Backoff()
    while True:
        try:
            servers = ServerTracker(options, options.directory())
        except Unavailable as error:
            if not backoff.failures:
                _log.warning("waiting for the server", error=error.message)
            await backoff.pause()
        else:
            servers.connect()  # rejects an unusable token file at once
            return servers


def _create_runtime(
    options: ExecutorOptions,
    instance: str,
    user: JobUser | None,
    transfers: TransferOptions,
    isolation: JobIsolation | None,
) -> JobRuntime:
    if options.runtime == "process":
        return process_runtime(
            options.directory(), user, transfers.sandboxes, transfers.groups, isolation
        )
    if options.runtime == "container":
        socket = options.containerd or CONTAINERD_SOCKET
        return containerd_runtime(
            options.directory(), instance, socket, options.registries, options.network
        )
    if options.runtime == "kubernetes":
        return kubernetes_runtime(options.directory(), instance, options.cluster)
    return SimulatedJobRuntime(options.directory())


def check_access(options: ExecutorOptions) -> None:
    """Verify that the server accepts this executor's credentials. Raises the server's error."""

    async def probe() -> None:
        servers = ServerTracker(options, None)
        http = servers.http
        try:
            # Poll in a session that cannot exist. Any error but `session_over` is a real one.
            token = TokenSource(SignedToken(servers.connect))
            await ExecutorClient(http, token, options.name).work("none", 0, 0.0)
        except Conflict as error:
            if not is_session_over(error):
                raise
        finally:
            http.close()

    logging.configure(level="warning", form="console", output="stderr")
    asyncio.run(probe())
