"""Applies the migrations that a store lacks. The leader does that before its controllers start.

The record is written first, and the migrations are added to it at the end. So after a crash the
next leader continues, with the same view of which objects are old. After that only the objects that
failed are tried again: a second pass would bring back the marks that users have removed.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef
from decube.kit.backoff import Backoff
from decube.kit.errors import Exhausted, Unavailable
from decube.kit.tasks import run_all
from decube.kube.errors import StatusError
from decube.kube.kinds import FLOW_SCHEMAS, NAMESPACES
from decube.kube.metadata import key_of
from decube.orchestrator.migrations.catalogue import MIGRATIONS
from decube.orchestrator.migrations.origin import infer_record, read_record, with_record
from decube.registry.options import WriteOptions
from decube.registry.storage.rows import decode_stored_object
from decube.registry.storage.unreadable import unreadable_reason
from decube.registry.upgrade_marks import RECORD_NAMESPACE
from decube.store.pages import read_all
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import AnyObject
    from decube.orchestrator.migrations.origin import MigrationRecord
    from decube.orchestrator.migrations.planning import Migration, MigrationContext
    from decube.reconcile.supervisor import ControllerStatus
    from decube.registry.service import Registry
    from decube.store.protocol import Store

_RETRY_S: Final = 30.0
_BATCH_SIZE: Final = 32
"""The objects that are planned without a pause, and then written concurrently."""
_RECORDED_FAILURES_MAX: Final = 50
"""With more, the whole migration is repeated: the record is an annotation."""
_log = structlog.get_logger("decube.kubernetes")


async def try_migrating_objects(
    registry: Registry, store: Store, clock: Clock
) -> MigrationRecord | None:
    """Migrate what can be migrated now. Controllers must also start on a full or damaged store.

    Returns the record for a store that still has none. It cannot be inferred later, because the
    controllers create the default FlowSchemas.
    """
    backoff, inferred = Backoff(clock=clock), None
    with suppress(Exception):  # `complete_migrations` meets it again, and reports it.
        while True:
            with suppress(Unavailable):
                inferred = inferred or await _infer_record(store, clock)
                await migrate_objects(registry, store, clock, inferred)
                break
            await backoff.pause()
    return inferred


async def complete_migrations(
    registry: Registry,
    store: Store,
    clock: Clock,
    inferred: MigrationRecord | None,
    status: ControllerStatus,
) -> None:
    """Repeat the migrations until all are complete, and report the objects that fail to health."""
    backoff = Backoff(clock=clock)
    while True:
        try:
            failures = await migrate_objects(registry, store, clock, inferred)
        except Exhausted, Unavailable:  # The store reports these.
            await backoff.pause()
            continue
        status.failing.clear()
        status.failing.update(failures.items())
        if not failures:
            return
        await clock.sleep(_RETRY_S)


async def migrate_objects(
    registry: Registry, store: Store, clock: Clock, inferred: MigrationRecord | None = None
) -> dict[str, str]:
    """Run the outstanding migrations. Return the type of error of each object that failed.

    Raises `DecubeError` if the store fails, and `StatusError` without the system namespaces.
    """
    record = read_record(await registry.get(NAMESPACES, "", RECORD_NAMESPACE))
    if record is None:
        record = inferred or await _infer_record(store, clock)
        await _store_record(registry, record)
    done, failed, failures = list(record.done), dict(record.failed), dict[str, str]()
    for migration in MIGRATIONS:
        keys = failed.pop(migration.name, None)
        if migration.name in done and keys is None:
            continue
        context = await migration.load_context(partial(_read_objects, store), record, clock.now())
        run = _MigrationRun(registry, migration, context)
        for kind in migration.kinds:
            await run.migrate_all(kind, _read_objects(store, kind, keys))
        failures |= run.error_types
        if len(run.failed_keys) > _RECORDED_FAILURES_MAX:
            continue
        if migration.name not in done:
            done.append(migration.name)
        if run.failed_keys:
            failed[migration.name] = sorted(run.failed_keys)
    if (updated := msgspec.structs.replace(record, done=tuple(done), failed=failed)) != record:
        await _store_record(registry, updated)
    return failures


@dataclass
class _MigrationRun:
    """One pass of a migration, and the objects that fail in it."""

    registry: Registry
    migration: Migration
    context: MigrationContext
    failed_keys: list[str] = field(default_factory=list)
    error_types: dict[str, str] = field(default_factory=dict)

    async def migrate_all(self, kind: ResourceKind, objects: AsyncIterator[AnyObject]) -> None:
        batch: list[AnyObject] = []
        async for obj in objects:
            batch.append(obj)
            if len(batch) == _BATCH_SIZE:
                await run_all(*(self._try_migrating(kind, member) for member in batch))
                batch.clear()
        await run_all(*(self._try_migrating(kind, member) for member in batch))

    async def _try_migrating(self, kind: ResourceKind, obj: AnyObject) -> None:
        try:
            await _migrate_object(self.registry, self.migration, kind, obj, self.context)
        except Exhausted, Unavailable:
            raise
        except Exception as error:  # noqa: BLE001 - old releases stored some kinds unvalidated
            subject, name = DiagnosedObjectRef.from_object(kind, obj), self.migration.name
            _log.exception("cannot migrate", object=str(subject), migration=name)
            self.failed_keys.append(kind.key(*key_of(obj)).decode())
            self.error_types[f"{subject} in {name}"] = type(error).__name__


async def _migrate_object(
    registry: Registry,
    migration: Migration,
    kind: ResourceKind,
    obj: AnyObject,
    context: MigrationContext,
) -> None:
    change = migration.plan_if_old(kind, obj, context)
    if change is None or change.migrated == obj:
        return

    def migrate(current: AnyObject) -> AnyObject:
        latest = migration.plan_if_old(kind, current, context)
        return current if latest is None else latest.migrated

    try:
        await registry.update(kind, key_of(obj), migrate, _write_options(change.subresource))
    except StatusError as error:
        if error.reason != "NotFound":
            raise
    else:
        _log.warning(f"{DiagnosedObjectRef.from_object(kind, obj)} {change.message}")


async def _infer_record(store: Store, clock: Clock) -> MigrationRecord:
    schemas = [schema async for schema in _read_objects(store, FLOW_SCHEMAS)]
    return infer_record(schemas, clock.now())


async def _store_record(registry: Registry, record: MigrationRecord) -> None:
    await registry.update(
        NAMESPACES, ("", RECORD_NAMESPACE), partial(with_record, record=record), _write_options()
    )


def _write_options(subresource: str = "") -> WriteOptions:
    # The servers of webhooks may wait for the controllers. And a field manager of its own would
    # make the next server-side apply of a migrated field conflict.
    return WriteOptions(subresource=subresource, is_admitted=True, is_applied=True)


async def _read_objects(
    store: Store, kind: ResourceKind, keys: list[str] | None = None
) -> AsyncIterator[Any]:
    """Yield the objects of a kind: all, or those among some keys."""
    ranges = [KeyRange.prefix(kind.key_prefix.encode())]
    if keys is not None:
        ranges = [KeyRange(key.encode()) for key in keys if key.startswith(kind.key_prefix)]
    for key_range in ranges:
        async for row in read_all(store, key_range):
            if not unreadable_reason(row):  # The server's health names these.
                yield decode_stored_object(kind, row.value, row.mod_revision)
