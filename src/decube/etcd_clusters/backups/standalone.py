"""Reads the data of a member whose cluster has lost quorum, through a standalone etcd.

An etcd that starts without quorum never responds to clients. So this takes a crash-consistent copy
of its files, and starts a second etcd on the copy with `--force-new-cluster`. That etcd serves
everything that the member has in its WAL.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import socket
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.etcd_clusters.backups.wal import commit_all
from decube.etcd_clusters.machine.disk import MEMBER
from decube.etcd_clusters.process.etcd_process import LOG_FILE, EtcdProcess
from decube.etcd_clusters.process.flags import command_line
from decube.kit.errors import DecubeError, Unavailable, system_reason

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from decube.etcd_clusters.machine.context import ManagerContext
    from decube.etcd_clusters.process.options import MemberOptions

_DIRECTORY: Final = "lone-member"
_START_S_MAX: Final = 300.0
_POLL_S: Final = 0.2
_LOG_BYTES: Final = 300
_log = structlog.get_logger("decube.cluster")


@contextlib.asynccontextmanager
async def standalone_etcd(
    context: ManagerContext, running: EtcdProcess | None
) -> AsyncIterator[str]:
    """Run a standalone etcd on a copy of the local member's data, and yield its client URL.

    `running` is the etcd that uses the data. Raises `Unavailable` if the copy does not start.
    """
    scratch = context.options.directory / _DIRECTORY
    member = _standalone_options(context.options.member, scratch)
    await asyncio.to_thread(shutil.rmtree, scratch, ignore_errors=True)
    process = None
    try:
        with _suspend_process(running):
            await asyncio.to_thread(_copy_member_data, context.options.member, scratch)
        index = await asyncio.to_thread(commit_all, scratch / MEMBER / "wal")
        _log.info("starts etcd on a copy of the data, to read it without the others", index=index)
        arguments = command_line(member, None, context.binary.version)
        process = EtcdProcess.start(context.binary, arguments, scratch)
        await _wait_until_leader(context, member.client_url, process, scratch / LOG_FILE)
        yield member.client_url
    finally:
        if process is not None:
            await process.stop()
        await asyncio.to_thread(shutil.rmtree, scratch, ignore_errors=True)


async def remove_orphaned_etcd(directory: Path) -> None:
    """Stop the standalone etcd that a killed manager left in its directory, and delete the copy."""
    if (process := EtcdProcess.adopt(directory / _DIRECTORY)) is not None:
        await process.stop(within_s=0)
    shutil.rmtree(directory / _DIRECTORY, ignore_errors=True)


def _standalone_options(member: MemberOptions, directory: Path) -> MemberOptions:
    """Return the options of the standalone etcd: free loopback ports, and the same certificates."""
    scheme = member.client_url.partition("://")[0]
    client, peer = (f"{scheme}://127.0.0.1:{port}" for port in _find_free_ports())
    tuning = msgspec.structs.replace(
        member.tuning,
        metrics_url="",
        no_fsync=True,
        flags={**member.tuning.flags, "force-new-cluster": "true"},
    )
    return msgspec.structs.replace(
        member,
        directory=directory,
        wal_directory=None,
        listen_client_urls=(client,),
        client_url=client,
        listen_peer_url=peer,
        peer_url=peer,
        tuning=tuning,
    )


def _find_free_ports() -> tuple[int, int]:
    address = ("127.0.0.1", 0)
    with socket.create_server(address) as client, socket.create_server(address) as peer:
        return client.getsockname()[1], peer.getsockname()[1]


@contextlib.contextmanager
def _suspend_process(running: EtcdProcess | None) -> Iterator[None]:
    """Suspend a process with SIGSTOP, so that a copy of its files is crash-consistent."""
    if running is None:
        yield
        return
    os.kill(running.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(running.pid, signal.SIGCONT)


def _copy_member_data(member: MemberOptions, destination: Path) -> None:
    try:
        destination.mkdir(mode=0o700)
        shutil.copytree(member.directory / MEMBER, destination / MEMBER)
        if member.wal_directory is not None:
            shutil.copytree(member.wal_directory, destination / MEMBER / "wal")
    except OSError as error:
        # `copytree` collects a source, a destination and a reason for each file.
        reason = error.args[0][0][2] if isinstance(error, shutil.Error) else system_reason(error)
        raise Unavailable(f"cannot copy the data of etcd to {destination}: {reason}") from error


async def _wait_until_leader(
    context: ManagerContext, url: str, process: EtcdProcess, log: Path
) -> None:
    """Wait until the standalone etcd has elected itself leader. Raises `Unavailable`."""
    exited = asyncio.create_task(process.wait())
    deadline_s = context.clock.monotonic_s() + _START_S_MAX
    try:
        while not exited.done() and context.clock.monotonic_s() < deadline_s:
            with contextlib.suppress(DecubeError):
                if (await context.etcd.status(url)).leader:
                    return
            await context.clock.sleep(_POLL_S)
        output = await asyncio.to_thread(log.read_bytes)
        tail = output[-_LOG_BYTES:].decode(errors="replace")
        raise Unavailable(f"etcd does not start on the data of this machine: {tail}")
    finally:
        exited.cancel()
        await asyncio.wait({exited})
