"""Runs StorageVersionMigrations, like the controllers of upstream's `storageversionmigrator`.

A migration scans the objects of its resource page by page, and updates those that are not in the
CRD's storage version. It succeeds after a whole scan has found none, with the CRD unchanged since
that scan began. Only then does `status.storedVersions` of the CRD lose the other versions. A new
leader starts the scan again. Built-in kinds have one storage version, and so nothing to migrate.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, override

import msgspec

from decube.controllers.runtime.controller import ControllerContext, ObjectController
from decube.controllers.runtime.plan import ReconcilePlan, plan_status_update
from decube.kit.tasks import for_each_concurrently
from decube.kube.api import StorageVersionMigration
from decube.kube.conditions import is_condition_true, with_condition
from decube.kube.errors import StatusError, conflict, ignore_status
from decube.kube.kinds import CUSTOM_RESOURCE_DEFINITIONS, STORAGE_VERSION_MIGRATIONS
from decube.kube.metadata import key_of, name_of, uid_of
from decube.registry.options import WriteOptions
from decube.registry.storage.stored_versions import stored_api_version
from decube.registry.storage.unreadable import resource_and_name_from_key
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.controllers.runtime.snapshot import CacheSnapshot
    from decube.kube.api import (
        Condition,
        CustomResourceDefinition,
        CustomResourceDefinitionCondition,
        StorageVersionMigrationStatus,
    )
    from decube.kube.custom_types import CustomResourceVersion
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import ObjectKey
    from decube.store.types import KeyValue

_NAME: Final = "storage-version-migrator-controller"
_DISCOVERY_WAIT: Final = timedelta(minutes=1)
"""A chart may create a migration before its CRD is established."""
_RETRY_S: Final = 5.0
_PAGE_KEYS: Final = 200
_PAGE_BYTES: Final = 4 * 1024 * 1024
_CONCURRENT_UPDATES: Final = 8
_TRANSIENT_REASONS: Final = frozenset(
    {"Conflict", "InternalError", "ServiceUnavailable", "Timeout", "TooManyRequests"}
)
_RUNNING: Final = "The migration is running"


class _Scan(msgspec.Struct):
    """A migration's position among the objects of its resource."""

    identity: tuple[str, tuple[str, int]]
    """The uid of the migration, and the `spec_identity` of the CRD."""
    remaining_keys: KeyRange
    has_found_outdated: bool = False


class StorageVersionMigrationController(ObjectController[StorageVersionMigration]):
    """Rewrites custom resources in the storage version of their CRD, a page in each reconcile."""

    name = _NAME
    kind = STORAGE_VERSION_MIGRATIONS
    workers = 5

    def __init__(self) -> None:
        self._scans: dict[ObjectKey, _Scan] = {}

    @override
    def drop_state_of_deleted_object(self, key: ObjectKey) -> None:
        self._scans.pop(key, None)

    @override
    async def reconcile(
        self,
        migration: StorageVersionMigration,
        snapshot: CacheSnapshot,
        context: ControllerContext,
    ) -> ReconcilePlan:
        status = migration.get("status", {}).copy()
        if any(is_condition_true(status.get("conditions"), end) for end in ("Succeeded", "Failed")):
            self._scans.pop(key_of(migration), None)
            return ReconcilePlan()
        await context.wait_until_caches_are_current([CUSTOM_RESOURCE_DEFINITIONS])
        kind, now = _find_kind_to_migrate(migration, context), snapshot.timestamp
        requeue_after_s: float | None = None
        if kind is None:
            created = datetime.fromisoformat(migration["metadata"]["creationTimestamp"])
            if snapshot.now - created < _DISCOVERY_WAIT:
                return ReconcilePlan(requeue_after_s=_RETRY_S)
            message = "resource does not exist in discovery, or is not stored by this server"
            _set_finished(status, "Failed", message, now)
        else:
            try:
                requeue_after_s = await self._advance(migration, status, kind, context, now)
            except StatusError as error:
                if error.reason in _TRANSIENT_REASONS:
                    _set_running(status, f"{_RUNNING}; transient error: {error.message}", now)
                    requeue_after_s = _RETRY_S
                else:
                    message = f"migration encountered unhandled error: {error.message}"
                    _set_finished(status, "Failed", message, now)
                    with suppress(StatusError):  # The same policy may reject this write too.
                        await _update_crd(kind, "Failed", "The migration has failed", context)
        if status == migration.get("status"):
            return ReconcilePlan(requeue_after_s=requeue_after_s)
        return ReconcilePlan([plan_status_update(migration, status)], requeue_after_s)

    async def _advance(
        self,
        migration: StorageVersionMigration,
        status: StorageVersionMigrationStatus,
        kind: ResourceKind,
        context: ControllerContext,
        now: str,
    ) -> float | None:
        """Take the next step and note it in `status`. Return the requeue delay."""
        if not status.get("resourceVersion"):
            message = f"Migration {name_of(migration)} is running"
            await _update_crd(kind, "Running", message, context)
            status["resourceVersion"] = str(await context.registry.current_store_revision())
            _set_running(status, _RUNNING, now)
            return 0.0
        if kind.custom is not None:
            identity, key = (uid_of(migration), kind.custom.spec_identity), key_of(migration)
            if key not in self._scans or self._scans[key].identity != identity:
                self._scans[key] = _Scan(identity, KeyRange.prefix(kind.key_prefix.encode()))
            scan = self._scans[key]
            if count := await _migrate_next_page(kind, kind.custom, scan, context):
                _set_running(status, f"{_RUNNING}, {count} objects not yet verified", now)
                return 0.0
            del self._scans[key]
            if scan.has_found_outdated:  # A server with an older CRD may have written meanwhile.
                return 0.0
        message = "The migration has succeeded and the stored versions have been updated"
        await _update_crd(kind, "Succeeded", message, context)
        _set_finished(status, "Succeeded", "Migration completed", now)
        return None


def _find_kind_to_migrate(
    migration: StorageVersionMigration, context: ControllerContext
) -> ResourceKind | None:
    """Return the resource in its storage version if that is served, which converts only once."""
    resource = migration["spec"]["resource"]
    served = context.caches.catalogue.versions_of_resource(resource["group"], resource["resource"])
    kinds = [kind for kind in served if "update" in kind.verbs]
    stored = (kind for kind in kinds if kind.custom and kind.custom.storage_version == kind.version)
    return next(stored, kinds[0] if kinds else None)


async def _migrate_next_page(
    kind: ResourceKind, custom: CustomResourceVersion, scan: _Scan, context: ControllerContext
) -> int:
    """Migrate a page of objects, and return how many follow it. Raises `StatusError`."""
    page = await context.caches.store.range(
        RangeRequest(range=scan.remaining_keys, limit=_PAGE_KEYS, bytes_max=_PAGE_BYTES)
    )
    api_version = f"{kind.group}/{custom.storage_version}"
    outdated = [row for row in page.kvs if stored_api_version(row) != api_version]
    scan.has_found_outdated |= bool(outdated)
    errors: dict[bytes, StatusError] = {}

    async def migrate(row: KeyValue) -> None:
        if errors:  # A webhook that is down would take its whole timeout for each object.
            return
        try:
            with ignore_status("NotFound"):
                options = WriteOptions(manager=_NAME)
                await context.registry.update(
                    kind, kind.parse_key(row.key), lambda obj: obj, options
                )
        except StatusError as error:
            errors[row.key] = error

    await for_each_concurrently(outdated, migrate, at_once=_CONCURRENT_UPDATES)
    if errors:
        key = min(errors)  # The same one at each retry, so that the status does not change.
        message = f"{resource_and_name_from_key(kind, key)}: {errors[key].message}"
        raise StatusError(errors[key].reason, message)
    if not page.more:
        return 0
    scan.remaining_keys = KeyRange(page.kvs[-1].key + b"\0", scan.remaining_keys.end)
    return max(1, page.count - len(page.kvs))


async def _update_crd(
    kind: ResourceKind, state: str, message: str, context: ControllerContext
) -> None:
    """Set a CRD's condition `StorageMigrating`, and on success its `storedVersions`."""
    if (custom := kind.custom) is None:
        return

    def with_state(definition: CustomResourceDefinition) -> CustomResourceDefinition:
        status, generation = definition["status"].copy(), definition["metadata"]["generation"]
        if state == "Succeeded":
            if (uid_of(definition), generation) != custom.spec_identity:
                raise conflict(CUSTOM_RESOURCE_DEFINITIONS, custom.definition)
            status["storedVersions"] = [custom.storage_version]
        condition: CustomResourceDefinitionCondition = {
            "type": "StorageMigrating",
            "status": str(state == "Running"),
            "lastTransitionTime": context.registry.current_timestamp,
            "reason": f"Migration{state}",
            "message": message,
            "observedGeneration": generation,
        }
        status["conditions"] = with_condition(status.get("conditions"), condition)
        return {**definition, "status": status}

    options = WriteOptions(manager=_NAME, subresource="status")
    await context.registry.update(
        CUSTOM_RESOURCE_DEFINITIONS, ("", custom.definition), with_state, options
    )


def _set_running(status: StorageVersionMigrationStatus, message: str, now: str) -> None:
    _set_condition(status, ("Running", "True"), "MigrationRunning", message, now)


def _set_finished(
    status: StorageVersionMigrationStatus, state: str, message: str, now: str
) -> None:
    _set_condition(status, ("Running", "False"), "MigrationCompleted", "Migration completed", now)
    _set_condition(status, (state, "True"), f"StorageVersionMigration{state}", message, now)


def _set_condition(
    status: StorageVersionMigrationStatus,
    type_and_status: tuple[str, str],
    reason: str,
    message: str,
    now: str,
) -> None:
    condition: Condition = {
        "type": type_and_status[0],
        "status": type_and_status[1],
        "lastTransitionTime": now,
        "reason": reason,
        "message": message,
    }
    status["conditions"] = with_condition(status.get("conditions"), condition)
