"""Keeps the store's record of the location, this server's copy, and the location in use alike.

The later record wins. So a server that joins takes that of the store, and the leader writes its own
again after a restore has brought back an earlier one, or that of another cluster.
"""

from __future__ import annotations

import asyncio
from datetime import timedelta
from typing import TYPE_CHECKING, Final

import msgspec
import structlog
from msgspec.structs import replace

from decube.keyring.keys import KUBERNETES, key_id
from decube.kit.clock import SystemClock
from decube.kit.errors import Closed, Conflict, Corrupt, DecubeError, system_reason
from decube.kit.tasks import cancel_and_wait
from decube.model.reserved_keys import BACKUP_LOCATION_KEY
from decube.snapshots.location_record import LocationRecord, with_current, write_record_file
from decube.snapshots.ownership import is_marked_as_copy
from decube.store.table import RowDamaged, StoredRow, Table, commit
from decube.store.types import KeyRange, WatchRequest

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.keyring.service import Keyring
    from decube.server_state import NodeState
    from decube.store.protocol import Store

_FIELD: Final = "secret"
"""That of Kubernetes' Secrets, with which a rotation encrypts the row again."""
_POLL_S: Final = 10.0
_RETRY_S: Final = 1.0
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.snapshots")


class _Row(msgspec.Struct, frozen=True):
    encrypted: str


LOCATION: Final = Table(BACKUP_LOCATION_KEY, _Row, "the location of backups").row()


class LocationKeeper:
    """Reads and writes the record. `error` says why this server cannot follow it, or is ""."""

    def __init__(self, node: NodeState, store: Store, keyring: Keyring) -> None:
        self._node, self._store, self._keyring = node, store, keyring
        self._lock = asyncio.Lock()
        self._saved: tuple[LocationRecord, str] | None = None
        self._is_restored = is_marked_as_copy(keyring.sources.data_directory)
        self.error = ""

    async def run(self) -> None:
        """Follow the row, and each new cluster secret, until cancelled."""
        while True:
            try:
                request = WatchRequest(range=KeyRange(BACKUP_LOCATION_KEY))
                async with self._store.watch(request) as watch:
                    changed = asyncio.ensure_future(anext(watch, None))
                    try:
                        while not changed.done():
                            await self.refresh()
                            await asyncio.wait([changed], timeout=_POLL_S)
                        changed.result()
                    finally:
                        await cancel_and_wait(changed)
            except Closed:
                return
            except DecubeError:  # The store's failure has its own reports.
                await _CLOCK.sleep(_RETRY_S)

    async def refresh(self) -> None:
        """Use the later record. Raises the errors of the store."""
        async with self._lock:
            await self._reconcile()

    async def change(self, user: str, edit: Callable[[LocationRecord], LocationRecord]) -> None:
        """Store and use an edited record. Raises `Conflict` if another server was faster."""
        async with self._lock:
            revision, now = await self._reconcile(), _CLOCK.now()
            known = self._node.location.record
            # The clock of the server that made the last change may be ahead.
            set_at = max(now, known.set_at + timedelta(seconds=1)) if known else now
            base = known or LocationRecord(cluster="", set_at=now, set_by=user, current=None)
            record = edit(replace(base, cluster=self._cluster, set_at=set_at, set_by=user))
            if not await self._write(record, revision):
                raise Conflict("the location was changed at the same time: try again")
            await self._reconcile()

    @property
    def _cluster(self) -> str:
        return key_id(self._keyring.identity(), KUBERNETES)

    async def _reconcile(self) -> int:
        """Return the revision of the row."""
        location = self._node.location
        row = await LOCATION.read_even_damaged(self._store)
        revision, own, error = row.revision if row else 0, location.record, ""
        stored = None
        try:
            stored = self._decrypt(row) if row else None
            if (latest := self._later_of(own, stored)) and latest != own:
                location.use(latest)
                _log.info("snapshots and backups have a new location", location=location.name)
        except DecubeError as failure:
            error, latest = failure.message, own if isinstance(failure, Corrupt) else None
        self.error = error or await asyncio.to_thread(self._save_copy)
        if latest and latest != stored and self._node.leadership.is_leader:
            _log.info("the store gets the current location of backups", location=location.name)
            return await self._write(latest, revision) or revision
        return revision

    def _later_of(
        self, own: LocationRecord | None, stored: LocationRecord | None
    ) -> LocationRecord | None:
        if own is not None and not own.cluster and own.current is not None:
            # An installation was restored from this location. The store knows the earlier ones.
            base = stored or replace(own, current=None, earlier=())
            set_at = max(own.set_at, base.set_at + timedelta(seconds=1))
            base = replace(base, cluster=self._cluster, set_at=set_at, set_by=own.set_by)
            for spec in (*own.earlier, own.current):
                base = with_current(base, spec, None)
            return base
        if own is None and stored is not None and self._has_new_setting(stored):
            set_at = max(_CLOCK.now(), stored.set_at + timedelta(seconds=1))
            return with_current(replace(stored, set_at=set_at, set_by="a restore"), None, None)
        records = [record for record in (stored, own) if record and record.cluster == self._cluster]
        return max(records, key=lambda record: record.set_at, default=None)

    def _has_new_setting(self, stored: LocationRecord) -> bool:
        """Return whether a restored copy was given a location that its original never had."""
        configured, known = self._node.location.configured_spec, (stored.current, *stored.earlier)
        if not self._is_restored or configured is None or stored.cluster != self._cluster:
            return False
        return not any(spec and spec.is_same_as(configured) for spec in known)

    def _decrypt(self, row: StoredRow[_Row] | RowDamaged) -> LocationRecord:
        if isinstance(row, RowDamaged):
            raise row
        try:
            encrypted = row.value.encrypted
            content = self._keyring.kubernetes.decrypt(encrypted, _FIELD, BACKUP_LOCATION_KEY)
            return msgspec.json.decode(content, type=LocationRecord)
        except ValueError:  # Without the cause, whose text can contain a credential.
            raise Corrupt(f"the row {BACKUP_LOCATION_KEY.decode()} is damaged") from None

    async def _write(self, record: LocationRecord, revision: int) -> int:
        """Return the new revision of the row; 0 if it has changed since `revision`."""
        content, key = msgspec.json.encode(record), BACKUP_LOCATION_KEY
        row = _Row(self._keyring.kubernetes.encrypt(content, _FIELD, key))
        return await commit(self._store, LOCATION.replacing(revision, row))

    def _save_copy(self) -> str:
        """Write the copy after a change of the record or of the secret; return the error or ""."""
        record, secret = self._node.location.record, self._keyring.cluster_secret
        if record is not None and secret and (record, secret) != self._saved:
            try:
                write_record_file(self._keyring.sources, record, secret)
            except OSError as error:
                return f"cannot write its copy in the data directory: {system_reason(error)}"
            self._saved = record, secret
        return ""
