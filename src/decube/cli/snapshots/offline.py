"""`decube snapshots restore` without a server."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import shutil
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

from decube.cli.failures import report as write_message
from decube.cli.kv.target import EtcdTarget, with_store
from decube.cli.snapshots.places import find_snapshots
from decube.cli.snapshots.recovery import OfflineRecovery, consequences_of
from decube.cli.snapshots.secret import RestoreSecret
from decube.cli.snapshots.tokens import restored_tokens
from decube.kit.errors import (
    Conflict,
    Denied,
    Exhausted,
    Invalid,
    NotFound,
    Unavailable,
    system_reason,
)
from decube.model.timestamps import rfc3339_micro
from decube.parts.snapshots.offline import blocking_iterator, open_snapshot

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable
    from contextlib import AbstractAsyncContextManager
    from pathlib import Path

    from decube.cli.options import Node
    from decube.cli.progress import Report
    from decube.cli.snapshots.restore import Offline
    from decube.parts.snapshots.manifest import Manifest
    from decube.parts.snapshots.offline import OpenSnapshot
    from decube.store.embedded import EmbeddedOptions, ReplayLog, RestoredStore
    from decube.store.remote import RemoteStore


async def fill_endpoint(offline: Offline, report: Report, node: Node) -> dict[str, Any]:
    """Fill an empty etcd from a snapshot."""
    from decube.access.state import KEY
    from decube.store.remote.fill import Filling, check_sizes
    from decube.store.types import Put

    index, (manifest, *_) = await find_snapshots(offline.from_place)

    def opened() -> AbstractAsyncContextManager[OpenSnapshot]:
        reporter = _reporter(report, manifest)
        return open_snapshot(index, manifest, offline.identity_file, reporter)

    secret = RestoreSecret(offline)

    async def fill(store: RemoteStore) -> dict[str, Any]:
        await store.status()
        await secret.check_snapshot(manifest, opened)
        # Reads the snapshot twice: a key that etcd refuses must not end the fill halfway.
        async with opened() as snapshot:
            await check_sizes(store, snapshot.dump)
        async with opened() as snapshot:
            recovery = OfflineRecovery(offline, (index, manifest))
            plan = await recovery.plan_dump(snapshot.dump, int(manifest.etcd_revision))
        if offline.dry_run:
            return consequences_of(plan)
        state = plan.writes.pop(KEY, None)
        async with opened() as snapshot:
            # With this key, a server turns access control on, and refuses the keys after it.
            filling = Filling(store, manifest.checksum, omitted={KEY}, replaced=plan.writes)
            keys = await filling.run(snapshot.dump)
        if filling.left_out:
            write_message(
                f"{filling.left_out} keys of jobs were left out: that server accepts them only over"
                " its own API",
                "publish the jobs there, or restore the snapshot in place or with --data-dir",
            )
        result = {"keys": keys, **await restored_tokens(store, end=offline.end_tokens)}
        result |= await secret.finish_endpoint(store)
        if state := state or filling.omitted.get(KEY):
            await store.put(Put(KEY, state))
        return result | consequences_of(plan)

    target = EtcdTarget(
        endpoints=offline.to_endpoint,
        timeout=node.timeout,
        cacert=node.cacert,
        cert=node.cert,
        key_file=node.key_file,
    )
    result = await with_store(target, fill, chosen_by="--to-endpoint", patient=True)
    return {"snapshot": manifest.id, "to": offline.to_endpoint, **result}


async def fill_directory(offline: Offline, report: Report, _node: Node) -> dict[str, Any]:
    """Make a new data directory from a snapshot, and replay a log on it if there is one."""
    directory = offline.data_dir
    if directory is None:
        raise Invalid("--data-dir is needed", field="data_dir")
    directory = directory.expanduser().absolute()
    replay = _replay(offline)
    index, candidates = await find_snapshots(offline.from_place, _is_early_enough(replay))
    secret = RestoreSecret(offline)
    if replay is None:  # a log can change the keyring
        secret.check_manifest(candidates[0])
    is_new = claim(directory)
    try:
        for manifest in candidates:
            async with open_snapshot(
                index, manifest, offline.identity_file, _reporter(report, manifest)
            ) as snapshot:
                try:
                    made = await _make(directory, snapshot.dump, replay)
                except Invalid as error:
                    # The snapshot was started before the moment, but its data is from after it.
                    if manifest is candidates[-1] or not _is_too_new(error, manifest, replay):
                        raise await asyncio.to_thread(_explained, error, replay) from error
                    continue
                lost = await secret.finish_directory(manifest, directory)
                recovery = OfflineRecovery(offline, (index, manifest), secret.encryption)
                tokens = await recovery.recover_directory(directory, made.restored_revision)
                if offline.dry_run:
                    release(directory, is_new=is_new)
                return {**_result(manifest, directory, made), **lost, **tokens}
    except BaseException:
        release(directory, is_new=is_new)
        raise
    raise NotFound("there is no snapshot to restore")


async def _make(
    directory: Path, dump: AsyncGenerator[bytes, None], replay: ReplayLog | None
) -> RestoredStore:
    from decube.store.embedded import restore_offline

    options = new_store_options(directory)
    with blocking_iterator(dump) as pieces:
        return await asyncio.to_thread(restore_offline, pieces, options, replay=replay)


def new_store_options(directory: Path) -> EmbeddedOptions:
    """Create the directories of a new store, and return its options."""
    from decube.config.settings import Settings
    from decube.daemon.backends.stores import embedded_options

    options = embedded_options(Settings(), directory)
    for folder in (options.checkpoint_dir, options.log_dir):
        if folder is not None:
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    return options


def _replay(offline: Offline) -> ReplayLog | None:
    """Return the log to replay and its last point."""
    if offline.log_dir is None:
        return None
    from decube.daemon.backends.stores import find_log_directory
    from decube.store.embedded import ReplayLog
    from decube.store.types import Revision

    to_time_s = parse_moment(offline.to_time).timestamp() if offline.to_time else None
    return ReplayLog(
        log_dir=find_log_directory(offline.log_dir),
        to_revision=None if offline.to_revision is None else Revision(offline.to_revision),
        to_time_s=to_time_s,
    )


def _is_early_enough(replay: ReplayLog | None) -> Callable[[Manifest], bool] | None:
    """Return a filter for snapshots on which the log can be replayed; None without a log."""
    if replay is None:
        return None

    def is_early_enough(manifest: Manifest) -> bool:
        if replay.to_revision is not None:
            return int(manifest.etcd_revision) <= replay.to_revision
        return parse_moment(manifest.created_at).timestamp() <= (replay.to_time_s or 0.0)

    return is_early_enough


def _is_too_new(error: Invalid, manifest: Manifest, replay: ReplayLog | None) -> bool:
    """Return whether the data of the snapshot is newer than the wanted moment."""
    if replay is None or replay.to_time_s is None or error.field != "to":
        return False
    made_s = error.details.get("time_s")
    of_dump = error.details.get("revision") == int(manifest.etcd_revision)
    return of_dump and isinstance(made_s, int) and made_s >= int(replay.to_time_s)


def _explained(error: Invalid, replay: ReplayLog | None) -> Invalid:
    """Return the error with the time of the last replayed write, and the right next step.

    A log only has the times of writes. On a quiet store it ends before a later moment, although it
    is complete. But a restore in place divides the log: the writes after it cannot be replayed on
    an earlier snapshot, and must not be dropped without notice.
    """
    reached_us, revision = error.details.get("time_us"), error.details.get("revision")
    if replay is None or not isinstance(reached_us, int) or not isinstance(revision, int):
        return error
    reached = datetime.fromtimestamp(0, UTC) + timedelta(microseconds=reached_us)
    moment = rfc3339_micro(reached)
    if (last := _last_revision(replay.log_dir)) > revision:
        explained = Invalid(
            f"the log cannot be replayed beyond revision {revision} ({moment}), because a snapshot "
            f"was restored in place after it; the log continues to revision {last}",
            field=error.field,
        )
        hint = (
            "restore a snapshot that was created after that (--from LOCATION/ID); the old data "
            "directory still has all writes, and a server can be started on it"
        )
        explained.details = {**error.details, "hint": hint}
        return explained
    explained = Invalid(f"{error.message} (written at {moment})", field=error.field)
    explained.details = error.details
    is_before = reached.timestamp() < (replay.to_time_s or 0.0) or revision < (
        replay.to_revision or 0
    )
    if is_before:
        hint = f"--to-revision {revision} restores everything in the log"
        explained.details = {"hint": hint, **error.details}
    return explained


def _last_revision(log_dir: Path) -> int:
    """Return the last revision in a log, also after a restore in place."""
    from decube.store.embedded.log import LogEntry, read_log

    last = 0

    def take(entry: LogEntry) -> None:
        nonlocal last
        last = max(last, entry.revision)

    read_log(log_dir, take)
    return last


def _result(manifest: Manifest, directory: Path, made: RestoredStore) -> dict[str, Any]:
    return {
        "snapshot": manifest.id,
        "data_dir": str(directory),
        "restored_revision": str(made.restored_revision),
        "revision": str(made.revision),
        "keys": made.keys,
        "leases": made.leases,
    }


def claim(directory: Path) -> bool:
    """Create the directory if it is absent, and return whether it was. Refuse one with files."""
    from decube.daemon.data_directory import contents

    try:
        is_new = not directory.exists()
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        held = next(contents(directory), None)
    except OSError as error:
        reason = system_reason(error)
        kind = {errno.ENOSPC: Exhausted, errno.EACCES: Denied}.get(error.errno or 0, Unavailable)
        raise kind(f"cannot use the data directory {directory}: {reason}") from error
    if held is not None:
        raise Conflict(
            f"the data directory {directory} is not empty: it has {held.name}",
            hint="choose a new directory: existing files are never replaced",
        )
    return is_new


def release(directory: Path, *, is_new: bool) -> None:
    """Leave the directory as it was: empty or absent."""
    from decube.daemon.data_directory import contents

    for held in contents(directory):
        if held.is_dir():
            shutil.rmtree(held, ignore_errors=True)
        else:
            held.unlink(missing_ok=True)
    if is_new:
        # The cause of the failed restore is more important than this one.
        with contextlib.suppress(OSError):
            directory.rmdir()


def parse_moment(text: str) -> datetime:
    """Return a moment with its time zone. Raises `Invalid`."""
    with contextlib.suppress(ValueError):
        moment = datetime.fromisoformat(text)
        if moment.tzinfo is not None:
            return moment
    raise Invalid(
        f'"{text}" is not a time with a time zone: write it like 2026-01-31T12:00:00Z',
        field="to_time",
    )


def _reporter(report: Report, manifest: Manifest) -> Callable[[int, int], None]:
    return lambda bytes_done, _chunks: report(bytes_done, manifest.size_bytes)
