"""The operations that read whole snapshots: verify, restore in place, and download.

Each is heavy on the location and the CPU, so only `READERS_MAX` run at the same time.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from collections import Counter
from contextlib import aclosing, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
import structlog

from decube.archives.secret_keys import ArchiveKeys
from decube.keyring.keys import SecretMissing
from decube.kit.errors import Corrupt, Damaged, DecubeError, Denied, Exhausted, Invalid, NotFound
from decube.snapshots.activity import Activities, Activity, Phase
from decube.snapshots.dependencies import PreparedRestore
from decube.snapshots.reader import SnapshotReader
from decube.snapshots.tar_archive import pack
from decube.snapshots.types import SnapshotVerification
from decube.store.types import CancelledTooLate, Revision

if TYPE_CHECKING:
    from collections.abc import (
        AsyncGenerator,
        AsyncIterator,
        Awaitable,
        Callable,
        Iterator,
        Sequence,
    )

    from decube.archives.encryption import DecryptionKeys
    from decube.model.recovery import Consequence
    from decube.snapshots.damage import DamagedSnapshots
    from decube.snapshots.dependencies import Restore, SnapshotDependencies
    from decube.snapshots.manifest import Manifest

READERS_MAX: Final = 4
_SNAPSHOT_ERROR_CODES: Final = (Damaged.code, NotFound.code)

_log = structlog.get_logger("decube.snapshots")


class SnapshotReads:
    """Verifies, restores and downloads snapshots. Each operation reloads `identity_file`."""

    def __init__(
        self,
        dependencies: SnapshotDependencies,
        activities: Activities,
        damaged: DamagedSnapshots,
        identity_file: str,
    ) -> None:
        self._index = dependencies.index
        self._restore = dependencies.restore
        self._keys = dependencies.keys
        self._recovery = dependencies.recovery
        self._source = dependencies.source
        self._metrics = dependencies.metrics
        self._clock = dependencies.clock
        self._activities = activities
        self._damaged = damaged
        self._identity_file = identity_file
        self._readers = 0
        self._downloads: Counter[str] = Counter()

    def is_downloading(self, snapshot_id: str) -> bool:
        """Return whether a snapshot is being downloaded, so that its chunks must stay."""
        return self._downloads[snapshot_id] > 0

    async def verify(self, manifest: Manifest, user: str) -> SnapshotVerification:
        """Check every hash, and that this server has the secret. Raises `Exhausted`."""
        async with self._open_snapshot_reader(manifest) as reader:
            with self._track_verification(manifest, user) as activity:
                outcome = await verify(manifest, reader, activity.advance)
                if outcome.first_error is not None:
                    error = await self._not_found_if_deleted(manifest.id, outcome.first_error)
                    if isinstance(error, NotFound):
                        raise error
                    activity.fail(outcome.first_error)
                    self._damaged.record(manifest.id, outcome.first_error)
                else:
                    self._record_intact(manifest.id)
            if outcome.first_error is not None or self._keys is None:
                return outcome.result
            try:
                self._require_secret(manifest)
                await self._keys.check(manifest.id, manifest.keyring, reader.content)
            except SecretMissing as error:
                return msgspec.structs.replace(outcome.result, secret_error=error.message)
            except Denied:
                pass  # without the snapshot's own key, as `image_checked` says
            earlier_secret_id = self._keys.previous_secret_id(manifest.keyring) or msgspec.UNSET
            return msgspec.structs.replace(outcome.result, other_secret_id=earlier_secret_id)

    def _require_restore(self) -> Restore:
        if self._restore is None:
            raise Invalid(
                "a snapshot cannot be restored in place on the backend etcd, cluster, postgres or "
                "tikv: other programs may use that store",
                reason="backend",
                hint="on three servers, `decube cluster restore --replace-data` goes back to an "
                "etcd backup, which `decube cluster snapshot list` shows and can be older; "
                "`decube snapshots restore --to-endpoint URL` fills an empty etcd, and `--from "
                "LOCATION --config FILE` an empty database of PostgreSQL",
            )
        return self._restore

    async def preview(self, manifest: Manifest, *, check_hashes: bool) -> Sequence[Consequence]:
        """Return how restoring a snapshot would affect job runs and credentials."""
        self._require_restore()
        self._require_secret(manifest)
        async with self._open_snapshot_reader(manifest) as reader:
            dump = partial(reader.content, check_hashes=check_hashes)
            if self._keys is not None:
                await self._keys.check(manifest.id, manifest.keyring, dump)
            if self._recovery is None:
                return ()
            async with aclosing(dump()) as pieces:
                return await _corrupt_as_damaged(manifest, self._recovery.preview(pieces))

    async def restore(
        self,
        manifest: Manifest,
        *,
        check_hashes: bool,
        report: Callable[[Sequence[Consequence]], None],
        user: str,
    ) -> Revision:
        """Replace the data of the running store by a snapshot."""
        restore = self._require_restore()
        self._require_secret(manifest)
        self._activities.reject_while("restoring")
        activity = self._begin_activity(manifest, "restoring", user)
        try:
            with activity:
                async with self._open_snapshot_reader(manifest) as reader:
                    dump = partial(reader.content, check_hashes=check_hashes)
                    prepared = await self._prepare_restore(manifest, dump)
                    if (keys := self._keys) is not None:
                        keys.add_snapshot_keys(
                            await keys.check(manifest.id, manifest.keyring, dump)
                        )
                    async with reader.pieces(
                        check_hashes=check_hashes,
                        on_progress=activity.advance,
                        rewrite=prepared.rewrite,
                    ) as pieces:
                        revision = await _corrupt_as_damaged(
                            manifest, prepared.around(restore)(pieces)
                        )
                    report(prepared.consequences)
        except CancelledTooLate as late:
            self._record_restore(activity, manifest, late.result, checked=check_hashes)
            raise
        except BaseException:
            self._metrics.restored("failed")
            _log.warning("a snapshot was not restored", id=manifest.id, error=activity.error)
            raise
        self._record_restore(activity, manifest, revision, checked=check_hashes)
        return revision

    async def _prepare_restore(
        self, manifest: Manifest, dump: Callable[[], AsyncGenerator[bytes]]
    ) -> PreparedRestore:
        if self._recovery is None:
            return PreparedRestore()
        is_own = manifest.cluster_id == f"{(await self._source.status()).cluster_id:016x}"
        async with aclosing(dump()) as pieces:
            return await _corrupt_as_damaged(
                manifest, self._recovery.prepare(pieces, is_own=is_own)
            )

    def _record_restore(
        self, activity: Activity, manifest: Manifest, revision: object, *, checked: bool
    ) -> None:
        self._metrics.restored("completed")
        if checked:
            self._record_intact(manifest.id)
        else:
            self._activities.drop_if_known_damaged(activity)
        _log.warning(
            "a snapshot was restored in place",
            id=manifest.id,
            snapshot_revision=manifest.etcd_revision,
            revision=revision,
        )

    async def packed(self, manifest: Manifest) -> AsyncGenerator[bytes]:
        """Stream a snapshot as a tar archive. Raises `Exhausted`, `Damaged` and `NotFound`."""
        async with (
            self._open_snapshot_reader(manifest) as reader,
            self._protected_from_deletion(manifest.id),
            aclosing(pack(manifest, reader)) as archive,
        ):
            try:
                async for piece in archive:
                    yield piece
            except DecubeError as cause:
                error = await self._not_found_if_deleted(manifest.id, cause)
                _log.warning("a snapshot was not packed", id=manifest.id, error=error.message)
                # A response that has begun can only be aborted. The status has the reason.
                with self._track_verification(manifest):
                    raise error from cause
            self._record_intact(manifest.id)

    def _record_intact(self, snapshot_id: str) -> None:
        self._activities.clear_failures(snapshot_id)
        self._damaged.forget(snapshot_id)

    @contextmanager
    def _track_verification(self, manifest: Manifest, user: str = "") -> Iterator[Activity]:
        """Track a verification. Forget its failure unless the snapshot itself is the cause."""
        activity = self._begin_activity(manifest, "verifying", user)
        try:
            with activity:
                yield activity
        finally:
            if activity.outcome == "failed" and activity.error_code not in _SNAPSHOT_ERROR_CODES:
                self._activities.drop(activity)

    @asynccontextmanager
    async def _protected_from_deletion(self, snapshot_id: str) -> AsyncIterator[None]:
        """Prevent this server from deleting a snapshot that is being downloaded."""
        self._downloads[snapshot_id] += 1
        try:
            yield
        finally:
            self._downloads[snapshot_id] -= 1
            self._downloads += Counter()  # removes counts of 0

    async def _not_found_if_deleted(self, snapshot_id: str, error: DecubeError) -> DecubeError:
        """Return `NotFound` instead of damage if another server has deleted the snapshot."""
        if isinstance(error, Damaged):
            with contextlib.suppress(DecubeError):
                if not await self._index.has_manifest(snapshot_id):
                    return NotFound(f"snapshot {snapshot_id} was deleted")
        return error

    def _begin_activity(self, manifest: Manifest, phase: Phase, user: str) -> Activity:
        return self._activities.add(
            Activity(
                id=manifest.id,
                phase=phase,
                user=user,
                clock=self._clock,
                bytes_total=manifest.size_bytes,
                chunks_total=len(manifest.chunks),
            )
        )

    @asynccontextmanager
    async def _open_snapshot_reader(self, manifest: Manifest) -> AsyncIterator[SnapshotReader]:
        if self._readers >= READERS_MAX:
            raise Exhausted(f"{READERS_MAX} snapshots are already being read: try again later")
        self._readers += 1
        try:
            keys = None
            if manifest.encryption != "none":
                keys = await asyncio.to_thread(self._load_keys, manifest)
            yield SnapshotReader(self._index, manifest, keys=keys)
        except Damaged as error:
            self._damaged.record(manifest.id, error)
            raise
        finally:
            self._readers -= 1

    def _load_keys(self, manifest: Manifest) -> DecryptionKeys | None:
        file = Path(self._identity_file) if self._identity_file else None
        secrets = self._keys.known_secrets() if self._keys else ()
        return ArchiveKeys(file, secrets).load(manifest.encryption_secret_id)

    def _require_secret(self, manifest: Manifest) -> None:
        if self._keys is not None and manifest.encryption_secret_id:
            self._keys.require_secret(manifest.id, manifest.keyring, manifest.encryption_secret_id)


class VerificationOutcome(NamedTuple):
    """The result of a verification, and the first damage that it found."""

    result: SnapshotVerification
    first_error: Damaged | None


def damaged_manifest_result(snapshot_id: str, error: Damaged) -> SnapshotVerification:
    """Return the result for a damaged manifest, without which nothing else can be checked."""
    return SnapshotVerification(
        id=snapshot_id,
        valid=False,
        chunks_checked=0,
        bytes_checked=0,
        image_checked=False,
        errors=[error.message],
    )


async def verify(
    manifest: Manifest, reader: SnapshotReader, on_progress: Callable[[int, int], None]
) -> VerificationOutcome:
    """Check every chunk, and then the whole dump if all chunks are valid and can be decrypted."""
    errors: list[Damaged] = []
    can_decode = reader.can_decode
    key_error: str | msgspec.UnsetType = msgspec.UNSET
    dump_digest = hashlib.sha256()
    checked_bytes = plain_bytes = 0
    for chunk_count, entry in enumerate(manifest.chunks, start=1):
        try:
            try:
                if can_decode:
                    async with aclosing(reader.read_plain_chunk(entry, check_hash=True)) as plain:
                        async for piece in plain:
                            dump_digest.update(piece)
            except Denied as error:
                # A wrong key. If the location has denied the read, it does so again below.
                can_decode, key_error = False, error.message
            if not can_decode:
                async for _ in reader.read_verified_chunk(entry):
                    pass
        except Damaged as error:
            errors.append(error)
        checked_bytes += entry.stored_bytes
        plain_bytes += entry.plain_bytes
        on_progress(plain_bytes, chunk_count)
    # Without all chunks there is no whole dump.
    image_checked = can_decode and not errors
    if image_checked and dump_digest.hexdigest() != manifest.checksum:
        errors.append(
            Damaged(
                f"the SHA-256 of the dump of snapshot {manifest.id} differs from the manifest's"
            )
        )
    result = SnapshotVerification(
        id=manifest.id,
        valid=not errors and not key_error,
        chunks_checked=len(manifest.chunks),
        bytes_checked=checked_bytes,
        image_checked=image_checked,
        # A client may read only `valid` and `errors`.
        errors=[error.message for error in errors] or ([key_error] if key_error else []),
        key_error=key_error,
    )
    return VerificationOutcome(result, next(iter(errors), None))


async def _corrupt_as_damaged[T](manifest: Manifest, decoding: Awaitable[T]) -> T:
    """Await the decoding of a dump, and report `Corrupt` as a damaged snapshot."""
    try:
        return await decoding
    except Damaged:
        raise
    except Corrupt as error:
        raise Damaged(f"snapshot {manifest.id} is damaged: {error.message}") from error
