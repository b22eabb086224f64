"""Updates objects, like `Store.Update`: admission, validation, one compare-and-swap.

The transaction compares the object's revision, so it replaces exactly the version from which the
update was computed.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from decube.kit.cohorts import next_stage
from decube.kit.offload import offload
from decube.kube.errors import StatusError, bad_request, conflict
from decube.kube.metadata import name_of
from decube.kube.schema.json_values import deep_copy
from decube.model.timestamps import rfc3339
from decube.registry.admission.attributes import AdmissionAttributes
from decube.registry.before_update import (
    prepare_and_validate_update,
    set_defaults_and_managed_fields,
)
from decube.registry.cel_validation import validate_cel_and_raise_errors
from decube.registry.cpu_cost import estimate_validation_cpu_cost
from decube.registry.decoding import decode_request_object
from decube.registry.deletion import should_delete_during_update
from decube.registry.field_conversion import ConvertingKindSchema, offload_with_conversions
from decube.registry.field_manager import is_noop_update
from decube.registry.full_store import update_unblocks_deletion
from decube.registry.quotas.enforcer import QuotaWrite
from decube.registry.reservations import plan_ip_and_port_release, plan_ip_and_port_reservations
from decube.registry.storage.rows import (
    decode_stored_object,
    encode_for_storage,
    encode_update_for_storage,
    encode_within_size_limit,
    read_stored_object,
    with_defaults_of_reads,
    with_update_timestamp,
    without_dropped_fields,
)
from decube.registry.storage.stored_versions import require_defined_version
from decube.registry.storage.transactions import (
    NO_EXTRA_OPERATIONS,
    EventTtlLeaseManager,
    ExtraTxnOperations,
    compare_and_swap_txn,
    stored_object_after_conflict,
)
from decube.registry.storage.unreadable import require_readable_object
from decube.registry.storage.versioned_store import (
    convert_dry_run_object_for_response,
    convert_written_object_for_response,
    needs_storage_version_migration,
    store_with_version_conversion,
)
from decube.store.types import Delete, KeyRange, KeyValue, Operation, Put

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.kit.clock import Clock
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object, ObjectKey
    from decube.model.cluster_networks import ClusterNetworks
    from decube.registry.admission.chain import AdmissionChain
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.options import WriteOptions
    from decube.registry.quotas.enforcer import QuotaEnforcer
    from decube.registry.storage.conflicts import ConflictRetrier
    from decube.registry.storage.node_leases import NodeLeaseStore
    from decube.store.protocol import Store


class ObjectUpdater:
    """Updates objects for the `Registry`: defaults, admits, validates and stores them."""

    def __init__(  # noqa: PLR0913 - the collaborators that `Registry` shares with it
        self,
        store: Store,
        clock: Clock,
        *,
        listers: ObjectLister | None,
        admission: AdmissionChain,
        quotas: QuotaEnforcer,
        retrier: ConflictRetrier,
        event_leases: EventTtlLeaseManager,
        node_leases: NodeLeaseStore | None,
        networks: ClusterNetworks,
        is_store_remote: Callable[[], bool],
    ) -> None:
        self._store = store
        self._clock = clock
        self._listers = listers
        self._converter = None if listers is None else listers.converter
        self._admission = admission
        self._quotas = quotas
        self._retrier = retrier
        self._event_leases = event_leases
        self._node_leases = node_leases
        self._networks = networks
        self._plan_reservations = partial(
            plan_ip_and_port_reservations, store, networks=networks, reserved=admission.reserved
        )
        self._is_store_remote = is_store_remote

    async def update(
        self,
        kind: ResourceKind,
        key: ObjectKey,
        change: Callable[[Any], Any],
        options: WriteOptions,
    ) -> Object:
        """Replace an object with the result of `change`; see `Registry.update`."""
        if (cached := self._cached_object_to_update(kind, key, options)) is not None:
            updated = await self._update_from_cached_object(kind, cached, change, options)
        else:
            store = store_with_version_conversion(self._store, kind, self._converter)
            row = await read_stored_object(store, kind, *key)
            updated = await self._update_with_retries(store, kind, row, change, options)
        return with_defaults_of_reads(kind, updated)

    async def update_quota(
        self,
        kind: ResourceKind,
        key: ObjectKey,
        change: Callable[[Any], Any],
        options: WriteOptions,
    ) -> Object:
        """Update a ResourceQuota, while the writes that would change its usage are paused."""
        async with self._quotas.pause_quota_updates(key[0]):
            return await self.update(kind, key, change, options)

    def _cached_object_to_update(
        self, kind: ResourceKind, key: ObjectKey, options: WriteOptions
    ) -> KeyValue | None:
        """Return the cached object if an update should start from it, not from a store read."""
        if self._listers is None:
            return None
        if version := options.replaced_version:
            cached = self._listers.get_raw_from_cache(kind, key)
            return cached if cached and str(cached.mod_revision) == version else None
        if not self._is_store_remote():
            return None  # A second attempt after a stale object would cost more than many reads.
        if self._admission.may_have_dynamic_admission(kind, options.user):
            return None  # Webhooks and policies must not see a stale object.
        return self._listers.get_raw_from_cache(kind, key)

    async def _update_from_cached_object(
        self,
        kind: ResourceKind,
        row: KeyValue,
        change: Callable[[Any], Any],
        options: WriteOptions,
    ) -> Object:
        """Update an object starting from its cached, possibly stale, key-value pair.

        A successful compare-and-swap proves that the cache was current. After an error or a no-op
        update, the store is read, and the update is repeated if the cache was stale.
        """
        warning_count = len(options.warnings)
        try:
            updated = await self._update_with_retries(self._store, kind, row, change, options)
        except StatusError as error:
            if error.reason == "Timeout":
                raise
            current = await read_stored_object(self._store, kind, *kind.parse_key(row.key))
            if current.mod_revision == row.mod_revision:
                raise
        else:
            if updated["metadata"]["resourceVersion"] != str(row.mod_revision):
                return updated
            current = await read_stored_object(self._store, kind, *kind.parse_key(row.key))
            if current.mod_revision == row.mod_revision:
                return updated
        del options.warnings[warning_count:]
        return await self._update_with_retries(self._store, kind, current, change, options)

    def _update_with_retries(
        self,
        store: Store,
        kind: ResourceKind,
        row: KeyValue,
        change: Callable[[Any], Any],
        options: WriteOptions,
    ) -> Awaitable[Object]:
        warning_count = len(options.warnings)

        async def attempt(row: KeyValue, *, is_retry: bool) -> Object | KeyValue | None:
            if is_retry:
                require_readable_object(kind, row)
            del options.warnings[warning_count:]  # They were about an outdated object.
            await next_stage()
            stored, old, new, weight = await _compute_updated_object(kind, row, change, options)
            expected_version = new["metadata"].pop("resourceVersion", "")
            if expected_version not in ("", "0", str(row.mod_revision)):
                raise conflict(kind, kind.parse_key(row.key)[1])
            if self._node_leases is not None and self._node_leases.try_renew_in_memory(
                row, new, old, options
            ):
                renewed = {**old, "spec": new["spec"]}
                # In the field order of later renewals, so that the client's next request matches.
                options.stored_json = encode_for_storage(kind, renewed)
                return renewed
            new["metadata"]["resourceVersion"] = str(row.mod_revision)
            attributes = AdmissionAttributes(
                kind=kind, operation="UPDATE", new=new, old=old, options=options
            )
            now = rfc3339(self._clock.now())
            new = await self._mutate_and_validate_update(attributes, now, weight)
            await next_stage()
            is_noop = is_noop_update(new, stored) and not needs_storage_version_migration(
                store, kind, row
            )
            read_taken = is_retry or options.is_dry_run
            new, extra = (
                (new, NO_EXTRA_OPERATIONS)
                if is_noop
                else await self._plan_reservations(kind, new, old, read_taken=read_taken)
            )
            attributes.new = new
            await self._admission.validate(attributes)
            if is_noop:
                return with_update_timestamp(kind, old, row.value)
            encode = partial(encode_update_for_storage, kind, row=row, now=now)
            value = encode_within_size_limit(encode, new, is_applied=options.is_applied)
            if options.is_dry_run:
                await self._quotas.check_dry_run_against_quotas(_as_write(attributes, row, value))
                new = with_update_timestamp(kind, new, row.value)
                return await convert_dry_run_object_for_response(store, new)
            lease = await self._event_leases.get_or_grant_etcd_lease_if_event(kind) or row.lease
            write: Operation = Put(row.key, value, lease)
            if should_delete_during_update(new):
                write, extra = (
                    Delete(KeyRange(row.key)),
                    await plan_ip_and_port_release(self._store, kind, old),
                )
            outcome = await self._commit_update(store, row, write, extra, attributes)
            if not isinstance(outcome, int):
                return outcome
            new["metadata"]["resourceVersion"], options.stored_json = str(outcome), value
            if isinstance(write, Delete):
                return new
            return await convert_written_object_for_response(store, new)

        return self._retrier.write_with_retry_on_conflict(store, kind, row, attempt)

    async def _commit_update(
        self,
        store: Store,
        row: KeyValue,
        write: Operation,
        extra: ExtraTxnOperations,
        attributes: AdmissionAttributes,
    ) -> int | KeyValue | None:
        """Store an update and its ResourceQuota usage by compare-and-swap. Raises `StatusError`."""
        kind = attributes.kind
        growth_bytes = len(write.value) - row.value_size if isinstance(write, Put) else 0
        frees_space = isinstance(write, Delete) or update_unblocks_deletion(
            attributes, growth_bytes
        )
        txn = compare_and_swap_txn(row, write, extra + attributes.extra, frees_space=frees_space)
        await next_stage()
        charged = _as_write(attributes, row, write.value if isinstance(write, Put) else b"")
        result = await self._quotas.commit_with_quota_usage(store, txn, charged)
        if not result.succeeded:
            current = stored_object_after_conflict(result.results)
            is_conditional = attributes.options.replaced_version == str(row.mod_revision)
            if is_conditional and current and current.mod_revision != row.mod_revision:
                raise conflict(kind, kind.parse_key(row.key)[1])  # no retry can succeed
            return current
        if self._listers is not None:
            self._listers.record_write_revision(kind, result.revision)
        return result.revision

    async def _mutate_and_validate_update(
        self, attributes: AdmissionAttributes, now: str, weight: int
    ) -> Object:
        """Default, mutate and validate an update. Raises `StatusError`."""
        await next_stage()
        if attributes.kind.has_conversion_webhook and self._converter is not None:
            schema = ConvertingKindSchema(
                attributes.kind, name_of(attributes.old or {}), self._converter
            )
            await offload_with_conversions(
                weight, set_defaults_and_managed_fields, attributes, now, schema
            )
        else:
            await offload(weight, set_defaults_and_managed_fields, attributes, now)
        await next_stage()
        unmutated = attributes.new
        new = attributes.new = await self._admission.mutate(attributes)
        errors = await offload(
            weight,
            prepare_and_validate_update,
            attributes,
            self._networks,
            is_mutated=new is not unmutated,
        )
        await validate_cel_and_raise_errors(attributes, errors)
        return new


def _as_write(attributes: AdmissionAttributes, row: KeyValue, value: bytes) -> QuotaWrite:
    new, old, user = attributes.new or {}, attributes.old, attributes.options.user
    return QuotaWrite(attributes.kind, new, old, len(value), row.value_size, user)


async def _compute_updated_object(
    kind: ResourceKind, row: KeyValue, change: Callable[[Object], Object], options: WriteOptions
) -> tuple[Object, Object, Object, int]:
    """Decode a stored object and apply `change` to it, without storing the result.

    Returns the object as reads show it, the same pruned by its current schema, the new object, and
    the estimated CPU cost of validating it.
    """
    require_defined_version(kind, row)
    weight = await estimate_validation_cpu_cost(kind, row.value)
    old = stored = await offload(weight, decode_stored_object, kind, row.value, row.mod_revision)
    if kind.custom is not None:
        old = await offload(weight, without_dropped_fields, kind, stored)
    live = await offload(weight, deep_copy, old) if options.replaced_version is None else old
    if options.is_applied and kind.has_conversion_webhook:
        changed = await offload_with_conversions(
            max(weight, options.patch_weight or 0), change, live
        )
    elif options.patch_weight is None:
        changed = change(live)
    else:
        changed = await offload(max(weight, options.patch_weight), change, live)
    if not isinstance(changed, dict):
        raise bad_request("the result of the patch is not an object")
    weight = max(weight, await estimate_validation_cpu_cost(kind, changed, options.body_weight))
    new = await offload(weight, decode_request_object, kind, changed, options, stored)
    return stored, old, new, weight
