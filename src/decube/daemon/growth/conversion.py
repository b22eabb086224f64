"""Converts the stopped embedded store into the data of a single etcd member.

    export it as etcd's snapshot -> etcdutl restores that -> a trial start of etcd
    -> `servers.json` gets the backend `cluster` -> the directories move into place

Revisions, history, leases and keys stay the same. Until `servers.json` changes, all work is in
`cluster/conversion`, and a crash leaves the embedded store valid. After it, each start completes
the moves. The embedded data stays in `etcd.before-growth`.
"""

from __future__ import annotations

import asyncio
import importlib
import shutil
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Final

import msgspec
import structlog

from decube.access.server_secrets import ServerSecrets
from decube.access.state import KEPT_FILE as KEPT_ACCESS_FILE
from decube.config.cluster_paths import CLUSTER_DIRECTORY
from decube.daemon.backends.stores import open_embedded
from decube.daemon.growth.member import plan_own_member
from decube.daemon.recovery.server import PENDING_FILE
from decube.etcd_clusters.backups.restore_tool import RestoreTool
from decube.etcd_clusters.bootstrap.backup_restorer import new_token
from decube.etcd_clusters.machine.binaries import EtcdBinaries
from decube.etcd_clusters.machine.disk import MEMBER
from decube.etcd_clusters.pki.renewal import CertificateRenewer
from decube.etcd_clusters.process.binary import Version
from decube.etcd_clusters.process.etcd_process import LOG_FILE, EtcdProcess
from decube.etcd_clusters.process.flags import command_line
from decube.etcd_clusters.process.log_forwarder import LogForwarder
from decube.installation.server_list import EMBEDDED_DIRECTORY
from decube.keyring.service import KEPT_FILE as KEPT_KEYRING_FILE
from decube.kit.clock import SystemClock
from decube.kit.errors import (
    DecubeError,
    Exhausted,
    Invalid,
    Unavailable,
    system_reason,
)
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.files import sync_directory
from decube.kit.grpc.status import RpcError
from decube.kit.grpc.transport import Call, ConnectOptions, Transport
from decube.kit.net.addresses import parse_address
from decube.kit.presence import directory_exists, path_exists
from decube.model.reserved_keys import SECRET_HEADER, SECRETS_BY_STRENGTH
from decube.store.embedded import EtcdListenerOptions
from decube.store.table import RowDamaged, commit
from decube.store.timeline import TIMELINE
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from pathlib import Path

    from decube.config.settings import Settings
    from decube.daemon.backends.cluster import MemberPlan
    from decube.daemon.growth.registry import ServerRegistry
    from decube.etcd_clusters.etcd_api.messages import StatusResponse
    from decube.etcd_clusters.process.binary import EtcdBinary
    from decube.store.embedded import EmbeddedStore

_WORK_DIRECTORY: Final = f"{CLUSTER_DIRECTORY}/conversion"
_OLD_DIRECTORY: Final = f"{EMBEDDED_DIRECTORY}.before-growth"
# The format of the snapshots that the embedded store writes.
_ETCD_MIN: Final = Version(3, 7)
_TRIAL_S_MAX: Final = 600.0
_TRIAL_POLL_S: Final = 0.05
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.cluster")


def etcd_problem(version: str) -> str:
    """Return why this version of etcd cannot take the embedded store's data, or ""."""
    if Version.parse(version) >= _ETCD_MIN:
        return ""
    return f"it needs etcd {_ETCD_MIN.line} or later, and has {version}"


async def prepare_conversion(plan: MemberPlan, directory: Path) -> tuple[EtcdBinary, RestoreTool]:
    """Do what is possible while the server still serves, and return etcd and its restore tool.

    Repeatable. Raises `DecubeError` if a conversion cannot work now.
    """
    for name in (PENDING_FILE, KEPT_ACCESS_FILE, KEPT_KEYRING_FILE):
        if await asyncio.to_thread(path_exists, directory / name):
            raise Unavailable("a snapshot is being restored")
    binary = (await EtcdBinaries.find(plan.options.binary, plan.options.binaries)).current
    if problem := etcd_problem(str(binary.version)):
        raise Invalid(problem)
    await CertificateRenewer(plan.options.ca, _CLOCK).prepare()
    await asyncio.to_thread(importlib.import_module, "decube.pb.etcd.rpc_pb2")
    return binary, await asyncio.to_thread(RestoreTool.find, binary.path)


async def convert_store(settings: Settings, registry: ServerRegistry, directory: Path) -> None:
    """Convert the closed store. A failure is recorded in the state, and keeps the store."""
    # Recorded first, so that a conversion that crashes the process does not repeat at once.
    failures = registry.state.failed_conversions + 1
    try:
        registry.save(failed_conversions=failures, conversion_error="it was interrupted")
        revision = await _create_member_data(settings, registry, directory)
    except (DecubeError, OSError) as error:
        reason = error.message if isinstance(error, DecubeError) else system_reason(error)
        _log.error("the store stays embedded", error=reason)
        await discard_conversion(directory)
        with suppress(DecubeError):  # the disk can be full
            registry.save(conversion_error=reason)
        return
    registry.save(backend="cluster", failed_conversions=0, conversion_error="")
    _log.info("the store has moved to etcd", revision=revision, old_data=_OLD_DIRECTORY)


async def _create_member_data(settings: Settings, registry: ServerRegistry, directory: Path) -> int:
    plan = await asyncio.to_thread(plan_own_member, settings, registry.state, directory)
    binary, tool = await prepare_conversion(plan, directory)
    await discard_conversion(directory)
    work = directory / _WORK_DIRECTORY
    work.mkdir(mode=0o700, parents=True, exist_ok=True)
    snapshot = work / "snapshot.db"
    registry.store = store = await open_embedded(settings, directory)
    try:
        await ServerSecrets.of(store).renew()
        await registry.synchronize()
        await _forget_cluster_id(store)
        revision = (await store.status()).revision
        await _export_snapshot(store, snapshot)
    finally:
        await store.close()
    member = msgspec.structs.replace(plan.options.member, directory=work / "data")
    await tool.restore(
        snapshot,
        member.directory,
        name=member.name,
        initial_cluster={member.name: member.peer_url},
        token=new_token(),
        peer_url=member.peer_url,
    )
    snapshot.unlink()
    process = EtcdProcess.start(binary, command_line(member, None, binary.version), work)
    try:
        status = await _wait_for_trial(process, plan, work)
    finally:
        await process.stop()
    if status.header.revision < revision:
        raise Unavailable(f"etcd has the revision {status.header.revision} instead of {revision}")
    if 0 < settings.etcd.quota_backend_bytes <= status.db_size:
        raise Exhausted(f"etcd needs {status.db_size} bytes: raise etcd.quota_backend_bytes")
    await asyncio.to_thread(_sync_directories, work)
    return revision


async def _forget_cluster_id(store: EmbeddedStore) -> None:
    """Remove the id of an etcd that the data once came from: a new id would mean a rollback."""
    with suppress(RowDamaged):  # The first server on etcd replaces it.
        if (stored := await TIMELINE.read(store)) and stored.value.cluster_id:
            write = TIMELINE.updating(stored, msgspec.structs.replace(stored.value, cluster_id=0))
            await commit(store, write._replace(beyond_quota=True))


async def _export_snapshot(store: EmbeddedStore, file: Path) -> None:
    """Write etcd's snapshot of the store, through a guarded port on loopback."""
    from decube.pb.etcd.rpc_pb2 import SnapshotResponse  # noqa: PLC0415 - needed once

    rows = [
        (await store.range(RangeRequest(range=KeyRange(key)))).kvs for key in SECRETS_BY_STRENGTH
    ]
    metadata = [(SECRET_HEADER, row[0].value.decode()) for row in rows if row][:1]
    listener = await store.serve_etcd(EtcdListenerOptions(address="127.0.0.1:0", is_guarded=True))
    if (user_token := store.peer_auth_token()) is not None:
        metadata.append(("token", user_token))
    address, decode = parse_address(listener.address), SnapshotResponse.FromString
    call = Call("/etcdserverpb.Maintenance/Snapshot", b"", tuple(metadata), None)
    try:
        with closing(Transport("the store")) as transport, file.open("wb") as output:
            channel = await transport.connect(ConnectOptions(host=address.host, port=address.port))
            with transport.stream(channel, call, decode, is_bidirectional=False) as stream:
                while pieces := await stream.read_until_end():
                    output.writelines(piece.blob for piece in pieces)
    except RpcError as error:
        raise Unavailable(f"cannot export the store: {error.reason}") from error
    finally:
        await listener.stop(0)


async def _wait_for_trial(process: EtcdProcess, plan: MemberPlan, work: Path) -> StatusResponse:
    """Return etcd's status once it leads. No other server joins it: nobody gossips about it."""
    logs = LogForwarder(work / LOG_FILE)
    deadline_s = _CLOCK.monotonic_s() + _TRIAL_S_MAX
    while process.code is None and _CLOCK.monotonic_s() < deadline_s:
        with suppress(DecubeError):
            status = await plan.dependencies.etcd.status(plan.options.local_url)
            if status.leader:
                return status
        await _CLOCK.sleep(_TRIAL_POLL_S)
        logs.forward()
    cause = logs.recent_errors[-1] if logs.recent_errors else "it does not respond"
    raise Unavailable(f"etcd does not start with the converted data: {cause}")


def _sync_directories(work: Path) -> None:
    for path in (*work.rglob("*"), work, work.parent, work.parent.parent):
        if directory_exists(path):
            sync_directory(path)


async def discard_conversion(directory: Path) -> None:
    """Remove what an unfinished conversion has left, including its etcd, which has the ports."""
    work = directory / _WORK_DIRECTORY
    if (process := EtcdProcess.adopt(work)) is not None:
        await process.stop(within_s=0)
    await asyncio.to_thread(shutil.rmtree, work, ignore_errors=True)


def finish_conversion(directory: Path) -> None:
    """Move the directories of a committed conversion into place. Repeatable.

    Raises `OSError`, and `StartFailure` for embedded data that appeared later, as by a restore.
    """
    work = directory / _WORK_DIRECTORY
    if path_exists(directory / EMBEDDED_DIRECTORY) and not path_exists(work):
        raise StartFailure(
            f"{directory / EMBEDDED_DIRECTORY} has an embedded store, but this server uses etcd",
            ExitCode.DATA_DIRECTORY_IN_USE,
            hint="move it away; to start a new cluster with it, use a data directory of its own",
        )
    moves = (
        (work / "data" / MEMBER, directory / CLUSTER_DIRECTORY / MEMBER),
        (directory / EMBEDDED_DIRECTORY, directory / _OLD_DIRECTORY),
    )
    for source, target in moves:
        if path_exists(source):
            source.rename(target)
            sync_directory(target.parent)
    shutil.rmtree(work, ignore_errors=True)
