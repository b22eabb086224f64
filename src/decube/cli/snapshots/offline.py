"""Restores without a server: into an empty etcd, or into a new data directory."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

import structlog

from decube.cli.kv.target import EtcdTarget, run_with_store
from decube.cli.snapshots.directories import RestoreTarget, creating_target
from decube.cli.snapshots.postgres import configured_postgres_url, open_postgres
from decube.cli.snapshots.recovery import (
    OfflineRecovery,
    list_or_revoke_restored_tokens,
    restore_consequences_field,
)
from decube.cli.snapshots.secret import RestoreSecret
from decube.cli.terminal.errors import report as write_message
from decube.kit.errors import Corrupt, DecubeError, Invalid, NotFound, Unavailable, system_reason
from decube.model.timestamps import rfc3339_micro
from decube.snapshots.offline import consume_in_thread, find_snapshots, open_snapshot

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable
    from contextlib import AbstractAsyncContextManager
    from pathlib import Path

    from decube.cli.options import Server
    from decube.cli.snapshots.options import OfflineOptions
    from decube.cli.terminal.progress import ProgressCallback
    from decube.snapshots.locations import SnapshotIndex
    from decube.snapshots.manifest import Manifest
    from decube.snapshots.offline import OpenSnapshot
    from decube.store.embedded import ReplayLog, RestoredStore
    from decube.store.remote import RemoteStore

_REVISION_MARGIN: Final = 1_000_000_000
"""More than the old store can have written after its snapshot."""
# etcd finds out in the same way whether a file has a checksum: the database has only whole sectors.
_SECTOR_SIZE, _CHECKSUM_SIZE = 512, 32
_CHECKSUM_HINT: Final = (
    "`etcdutl hashkv` changes a snapshot, but not its checksum. If that is the reason, remove the"
    " checksum: truncate --size=-32 FILE"
)


async def restore_to_etcd(
    options: OfflineOptions, report: ProgressCallback, server: Server
) -> dict[str, Any]:
    """Restore a snapshot into an empty etcd, or into the empty PostgreSQL of `--config`."""
    from decube.model.access_state import KEY
    from decube.store.remote.restore import RemoteRestore, check_largest_key_fits
    from decube.store.types import Put

    index, (manifest, *_) = await _find_snapshots(options.source)

    def opened() -> AbstractAsyncContextManager[OpenSnapshot]:
        reporter = _progress_callback(report, manifest)
        return open_snapshot(index, manifest, secret.keys, reporter)

    secret = RestoreSecret(options)

    async def fill(store: RemoteStore) -> dict[str, Any]:
        revision = (await store.status()).revision
        await RemoteRestore(store, manifest.checksum).check_target()
        await secret.check_snapshot(manifest, opened)
        _warn_about_lower_revision(revision, int(manifest.etcd_revision))
        # Reads the snapshot twice: a key that etcd rejects must not end the fill halfway.
        async with opened() as snapshot:
            await check_largest_key_fits(store, snapshot.dump)
        async with opened() as snapshot:
            recovery = OfflineRecovery(options, (index, manifest), keys=secret.keys)
            plan = await recovery.plan_snapshot_repairs(snapshot.dump, int(manifest.etcd_revision))
        if options.dry_run:
            return restore_consequences_field(plan)
        state = plan.writes.pop(KEY, None)
        async with opened() as snapshot:
            # With this key, a server turns access control on, and rejects the keys after it.
            filling = RemoteRestore(store, manifest.checksum, omitted={KEY}, replaced=plan.writes)
            keys = await filling.fill(snapshot.dump)
        if filling.left_out:
            write_message(
                f"{filling.left_out} keys of jobs were left out: that server accepts them only over"
                " its own API",
                "publish the jobs there, or restore the snapshot in place or with --data-dir",
            )
        result = {
            "keys": keys,
            **await list_or_revoke_restored_tokens(store, end=options.end_tokens),
        }
        result |= await secret.finish_etcd_restore(store)
        # A store must not count as complete with revoked tokens, or without its access control.
        state = state or filling.omitted.get(KEY)
        await filling.finish(*([Put(KEY, state)] if state else ()))
        return result | restore_consequences_field(plan)

    if url := configured_postgres_url(options):
        first_revision = int(manifest.etcd_revision) + _REVISION_MARGIN
        async with open_postgres(url, first_revision) as store:
            return {"snapshot": manifest.id, "to": "postgres", **await fill(store)}
    target = EtcdTarget(
        endpoints=options.to_endpoint,
        timeout=server.timeout,
        cacert=server.cacert,
        cert=server.cert,
        key_file=server.key_file,
    )
    result = await run_with_store(target, fill, chosen_by="--to-endpoint", patient=True)
    return {"snapshot": manifest.id, "to": options.to_endpoint, **result}


def _warn_about_lower_revision(target: int, snapshot: int) -> None:
    """Warn if clients know later revisions than the target's. etcd's API cannot skip any."""
    if target <= snapshot:
        write_message(
            f"warning: the etcd is at revision {target}, the snapshot at {snapshot}: running nodes "
            "and controllers will miss changes, and fencing tokens will fall",
            "before a server uses it, raise its revision with `etcdutl snapshot restore "
            f"--bump-revision {snapshot + _REVISION_MARGIN} --mark-compacted`, or restart them "
            "all: see `decube manual snapshots#restore-into-an-etcd`",
        )


async def restore_to_data_directory(
    options: OfflineOptions, report: ProgressCallback, _server: Server
) -> dict[str, Any]:
    """Create a data directory from a snapshot, and replay the log on it if one is given."""
    replay = _replay_log_from_options(options)
    index, candidates = await _find_snapshots(options.source, _replayable_snapshot_filter(replay))
    secret = RestoreSecret(options)
    if replay is None or candidates[0].encryption_secret_id:  # a log can change the keyring
        secret.check_manifest(candidates[0])
    with creating_target(options) as target:
        for manifest in candidates:
            async with open_snapshot(
                index, manifest, secret.keys, _progress_callback(report, manifest)
            ) as snapshot:
                try:
                    restored = await _restore_store(target, snapshot.dump, replay)
                except Invalid as error:
                    # The snapshot was started before the target time, but its data is newer.
                    if manifest is candidates[-1] or not _is_newer_than_target_time(
                        error, manifest, replay
                    ):
                        raise await asyncio.to_thread(
                            _explain_replay_error, error, replay
                        ) from error
                    continue
                newest = await _newer_snapshot(index, restored.restored_revision)
                lost = await secret.finish_directory_restore(manifest, target, newest)
                recovery = OfflineRecovery(
                    options, (index, manifest), secret.encryption, secret.keys
                )
                tokens = await recovery.recover_directory(target, restored.restored_revision)
                fields = _restore_result_fields(manifest, target.directory, restored)
                return {**fields, "location": index.location.url, **lost, **tokens}
    raise NotFound("there is no snapshot to restore")


async def _newer_snapshot(index: SnapshotIndex, revision: int) -> Manifest | None:
    """Return the newest snapshot if it is from after a revision. It only serves a message."""
    with contextlib.suppress(DecubeError):
        newest = (await index.newest()).manifest
        return newest if newest and int(newest.etcd_revision) > revision else None
    return None


async def _restore_store(
    target: RestoreTarget, dump: AsyncGenerator[bytes], replay: ReplayLog | None
) -> RestoredStore:
    from decube.store.embedded import restore_offline

    options = target.store_options()
    return await consume_in_thread(
        lambda pieces: restore_offline(pieces, options, replay=replay), dump
    )


def _replay_log_from_options(options: OfflineOptions) -> ReplayLog | None:
    """Return the log to replay, with the revision or time to stop at."""
    if options.log_dir is None:
        return None
    from decube.daemon.backends.stores import find_log_directory
    from decube.store.embedded import ReplayLog
    from decube.store.types import Revision

    to_time_s = _parse_timestamp(options.to_time).timestamp() if options.to_time else None
    return ReplayLog(
        log_dir=find_log_directory(options.log_dir),
        to_revision=None if options.to_revision is None else Revision(options.to_revision),
        to_time_s=to_time_s,
    )


def _replayable_snapshot_filter(replay: ReplayLog | None) -> Callable[[Manifest], bool] | None:
    """Return a filter for snapshots on which the log can be replayed; None without a log."""
    if replay is None:
        return None

    def is_early_enough(manifest: Manifest) -> bool:
        if replay.to_revision is not None:
            return int(manifest.etcd_revision) <= replay.to_revision
        return _parse_timestamp(manifest.created_at).timestamp() <= (replay.to_time_s or 0.0)

    return is_early_enough


def _is_newer_than_target_time(
    error: Invalid, manifest: Manifest, replay: ReplayLog | None
) -> bool:
    """Return whether the snapshot's data is newer than the target time."""
    if replay is None or replay.to_time_s is None or error.field != "to":
        return False
    made_s = error.details.get("time_s")
    of_dump = error.details.get("revision") == int(manifest.etcd_revision)
    return of_dump and isinstance(made_s, int) and made_s >= int(replay.to_time_s)


def _explain_replay_error(error: Invalid, replay: ReplayLog | None) -> Invalid:
    """Return the error with the time of the last replayed write, and the right next step.

    A log only has the times of writes. On a quiet store it ends before a later time, although it
    is complete. But a restore in place divides the log: the writes after it cannot be replayed on
    an earlier snapshot, and must not be dropped without notice.
    """
    reached_us, revision = error.details.get("time_us"), error.details.get("revision")
    if replay is None or not isinstance(reached_us, int) or not isinstance(revision, int):
        return error
    reached = datetime.fromtimestamp(0, UTC) + timedelta(microseconds=reached_us)
    timestamp = rfc3339_micro(reached)
    from decube.store.embedded.wal import last_revision_in_log

    if (last := last_revision_in_log(replay.log_dir)) > revision:
        explained = Invalid(
            f"the log cannot be replayed beyond revision {revision} ({timestamp}), because a "
            f"snapshot was restored in place after it; the log continues to revision {last}",
            field=error.field,
        )
        hint = (
            "restore a snapshot that was created after that (--from LOCATION/ID); the old data "
            "directory still has all writes, and a server can be started on it"
        )
        explained.details = {**error.details, "hint": hint}
        return explained
    explained = Invalid(f"{error.message} (written at {timestamp})", field=error.field)
    explained.details = error.details
    is_before = reached.timestamp() < (replay.to_time_s or 0.0) or revision < (
        replay.to_revision or 0
    )
    if is_before:
        hint = f"--to-revision {revision} restores everything in the log"
        explained.details = {"hint": hint, **error.details}
    return explained


def _restore_result_fields(
    manifest: Manifest, directory: Path, restored: RestoredStore
) -> dict[str, Any]:
    return {
        "snapshot": manifest.id,
        "created_at": manifest.created_at,
        "data_dir": str(directory),
        "restored_revision": str(restored.restored_revision),
        "revision": str(restored.revision),
        "keys": restored.keys,
        "leases": restored.leases,
    }


def _parse_timestamp(text: str) -> datetime:
    """Parse an ISO 8601 timestamp that has a time zone. Raises `Invalid`."""
    with contextlib.suppress(ValueError):
        timestamp = datetime.fromisoformat(text)
        if timestamp.tzinfo is not None:
            return timestamp
    raise Invalid(
        f'"{text}" is not a time with a time zone: write it like 2026-01-31T12:00:00Z',
        field="to_time",
    )


def _progress_callback(report: ProgressCallback, manifest: Manifest) -> Callable[[int, int], None]:
    return lambda bytes_done, _chunks: report(bytes_done, manifest.size_bytes)


async def restore_from_etcd_file(file: Path, options: OfflineOptions) -> dict[str, Any]:
    """Create a data directory from an etcd snapshot or the database of a stopped member."""
    # Without these options, the server checks its secret when it starts.
    secret = RestoreSecret(options) if options.secret_file or options.lost_secret else None
    with creating_target(options) as target:
        restored = await asyncio.to_thread(_import_etcd_file, file, target)
        lost = await secret.finish_directory_restore(None, target) if secret else {}
        recovery = OfflineRecovery(options, encryption=secret.encryption if secret else None)
        tokens = await recovery.recover_directory(target, restored.revision)
    return {
        "file": str(file),
        "data_dir": str(target.directory),
        "revision": str(restored.revision),
        "keys": restored.keys,
        "leases": restored.leases,
        **lost,
        **tokens,
    }


def _import_etcd_file(file: Path, target: RestoreTarget) -> RestoredStore:
    """Import the file into a new store. Every error names the file."""
    from decube.store.embedded import import_etcd_file

    try:
        return import_etcd_file(file, target.store_options())
    except FileNotFoundError as error:
        raise NotFound(f"{file} does not exist") from error
    except OSError as error:
        raise Unavailable(f"cannot read {file}: {system_reason(error)}") from error
    except Corrupt as error:
        has_checksum = file.stat().st_size % _SECTOR_SIZE == _CHECKSUM_SIZE
        hint = _CHECKSUM_HINT if has_checksum else ""
        raise Corrupt(f"cannot restore {file}: {error.message}", hint=hint) from error
    except (Invalid, Unavailable) as error:
        raise type(error)(f"cannot restore {file}: {error.message}") from error


async def _find_snapshots(
    source: str, accepts: Callable[[Manifest], bool] | None = None
) -> tuple[SnapshotIndex, list[Manifest]]:
    """Return the snapshots of `--from LOCATION`, `LOCATION/ID` or `LOCATION/NAME`."""
    # The index logs damaged snapshots, by default into the command's result on stdout.
    if not structlog.is_configured():
        structlog.configure(logger_factory=lambda *_: structlog.PrintLogger(sys.stderr))
    if await asyncio.to_thread(os.path.isfile, source):
        raise Invalid(
            f"{source} is a file, not a folder or a bucket",
            field="from",
            hint="unpack a downloaded snapshot: `mkdir snapshots && tar -C snapshots -xf FILE`; "
            "a file of etcdctl needs `decube snapshots restore --from-etcd`",
        )
    try:
        return await find_snapshots(source, accepts)
    except (Invalid, NotFound) as error:
        location, _, name = source.rstrip("/").rpartition("/")
        if not location or not name:
            raise
        try:
            index, named = await find_snapshots(location, lambda candidate: candidate.name == name)
        except DecubeError:
            raise error from None
    if len(named) > 1:
        ids = ", ".join(manifest.id for manifest in named[:5])
        raise Invalid(
            f'{len(named)} snapshots in {location} have the name "{name}"',
            field="from",
            hint=f"use an id, as in --from {location}/ID: {ids}",
        )
    return index, named
