"""Applies the migrations that a store lacks. The leader does that before its controllers start.

The record is written first, and a migration is added to it after its last object. So after a crash
the next leader continues, with the same view of which objects are old.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec
import structlog

from decube.kit.backoff import Backoff
from decube.kit.errors import Exhausted, Unavailable
from decube.parts.orchestrator.diagnosis.findings import DiagnosedObjectRef
from decube.parts.orchestrator.migrations.catalogue import MIGRATIONS
from decube.parts.orchestrator.migrations.origin import (
    RECORD_NAMESPACE,
    infer_record,
    read_record,
    with_record,
)
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import FLOW_SCHEMAS, NAMESPACES
from decube.parts.orchestrator.model.metadata import key_of
from decube.parts.orchestrator.registry.options import WriteOptions
from decube.parts.orchestrator.registry.storage.rows import decode_stored_object
from decube.parts.orchestrator.registry.storage.unreadable import unreadable_reason
from decube.store.pages import read_all
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kit.clock import Clock
    from decube.parts.orchestrator.migrations.origin import MigrationRecord
    from decube.parts.orchestrator.migrations.planning import Migration, MigrationContext
    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import AnyObject
    from decube.parts.orchestrator.registry.service import Registry
    from decube.reconcile.supervisor import ControllerStatus
    from decube.store.protocol import Store

_RETRY_S: Final = 30.0
_log = structlog.get_logger("decube.kubernetes")


async def try_migrating_objects(registry: Registry, store: Store, clock: Clock) -> None:
    """Migrate what can be migrated now. Controllers must also start on a full store."""
    backoff = Backoff(clock=clock)
    with suppress(Exhausted, StatusError):
        while True:
            with suppress(Unavailable):
                await migrate_objects(registry, store, clock)
                return
            await backoff.pause()


async def complete_migrations(
    registry: Registry, store: Store, clock: Clock, status: ControllerStatus
) -> None:
    """Repeat the migrations until all are complete, and report the objects that fail to health."""
    while True:
        with suppress(Exhausted, Unavailable):  # The store reports these.
            failures = await migrate_objects(registry, store, clock)
            status.failing.clear()
            status.failing.update(failures.items())
            if not failures:
                return
        await clock.sleep(_RETRY_S)


async def migrate_objects(registry: Registry, store: Store, clock: Clock) -> dict[str, str]:
    """Run the outstanding migrations. Return the type of error of each object that failed.

    Raises `DecubeError` if the store fails, and `StatusError` without the system namespaces.
    """
    source, failures = partial(_read_objects, store), dict[str, str]()
    record = read_record(await registry.get(NAMESPACES, "", RECORD_NAMESPACE))
    if record is None:
        record = infer_record([schema async for schema in source(FLOW_SCHEMAS)], clock.now())
        await _store_record(registry, record)
    done = list(record.done)
    for migration in MIGRATIONS:
        if migration.name in done:
            continue
        context = await migration.load_context(source, record, clock.now())
        failed_before = len(failures)
        for kind in migration.kinds:
            async for obj in source(kind):
                subject = DiagnosedObjectRef.from_object(kind, obj)
                try:
                    await _migrate_object(registry, migration, kind, obj, context)
                except (StatusError, LookupError, TypeError, ValueError, AttributeError) as error:
                    # Old releases stored some kinds unvalidated. Such an object fails alone.
                    _log.exception("cannot migrate", object=str(subject), migration=migration.name)
                    failures[f"{subject} in {migration.name}"] = type(error).__name__
        if len(failures) == failed_before:
            done.append(migration.name)
    if tuple(done) != record.done:
        await _store_record(registry, msgspec.structs.replace(record, done=tuple(done)))
    return failures


async def _migrate_object(
    registry: Registry,
    migration: Migration,
    kind: ResourceKind,
    obj: AnyObject,
    context: MigrationContext,
) -> None:
    change = migration.plan_if_old(kind, obj, context)
    await asyncio.sleep(0)  # A plan can take milliseconds.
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


async def _store_record(registry: Registry, record: MigrationRecord) -> None:
    await registry.update(
        NAMESPACES, ("", RECORD_NAMESPACE), partial(with_record, record=record), _write_options()
    )


def _write_options(subresource: str = "") -> WriteOptions:
    # The servers of webhooks may wait for the controllers. And a field manager of its own would
    # make the next server-side apply of a migrated field conflict.
    return WriteOptions(subresource=subresource, is_admitted=True, is_applied=True)


async def _read_objects(store: Store, kind: ResourceKind) -> AsyncIterator[Any]:
    async for row in read_all(store, KeyRange.prefix(kind.key_prefix.encode())):
        if not unreadable_reason(row):  # The server's health names these.
            yield decode_stored_object(kind, row.value, row.mod_revision)
