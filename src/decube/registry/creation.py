"""Creates objects, like `Store.Create`: defaulting, admission, validation, one transaction.

All kinds take the same steps: the check of the namespace, mutating admission, validation, the
allocation of addresses and ports, and validating admission. The transaction requires that the name
is unused and the namespace is active. A retry repeats validating admission only if it has changed
the object's name or allocations, or if admission has added conditions.
"""

from __future__ import annotations

from functools import cache, partial
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.cohorts import next_stage
from decube.kit.documents.limits import EXPANSION_BYTES_MAX
from decube.kit.errors import DecubeError
from decube.kit.offload import LARGE, offload
from decube.kit.tasks import run_all
from decube.kube.errors import (
    StatusError,
    already_exists,
    conflict,
    forbidden,
    generated_name_conflict_error,
)
from decube.kube.kinds import EVENTS, NAMESPACES, NODES, RESOURCE_QUOTAS, SERVICES, ResourceKind
from decube.kube.metadata import Object, is_terminating, name_of, namespace_of
from decube.kube.validation.metadata import (
    drop_duplicate_owner_references,
    generate_name,
    init_system_metadata,
    wipe_system_metadata,
)
from decube.model.timestamps import rfc3339
from decube.registry.admission.attributes import AdmissionAttributes
from decube.registry.batches import BATCH_SIZE_MAX, create_many
from decube.registry.cel_validation import validate_cel_and_raise_errors
from decube.registry.cpu_cost import estimate_validation_cpu_cost
from decube.registry.decoding import decode_request_object
from decube.registry.field_manager import record_managed_fields_of_create
from decube.registry.quotas.enforcer import QuotaWrite
from decube.registry.reservations import plan_ip_and_port_reservations
from decube.registry.storage.conflicts import RETRY_S_MAX
from decube.registry.storage.rows import (
    encode_for_storage,
    encode_within_size_limit,
    require_size_within_limit,
    with_defaults_of_reads,
)
from decube.registry.storage.transactions import NamespaceLifecycle, stored_object_after_conflict
from decube.registry.storage.unreadable import unreadable_reason
from decube.registry.storage.versioned_store import (
    convert_dry_run_object_for_response,
    convert_written_object_for_response,
    store_with_version_conversion,
)
from decube.registry.strategies.lookup import strategy_for_kind
from decube.store.types import KeyRange, KeyValue, Put, RangeRequest, Txn, is_absent

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.kube.field_errors import FieldErrorList
    from decube.model.cluster_networks import ClusterNetworks
    from decube.registry.admission.chain import AdmissionChain
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.options import WriteOptions
    from decube.registry.quotas.enforcer import QuotaEnforcer
    from decube.registry.storage.transactions import EventTtlLeaseManager
    from decube.store.protocol import Store
    from decube.store.types import Compare

_GENERATED_NAMES_MAX: Final = 32
_COPY_ATTEMPTS_MAX: Final = 32
_COPIED_BYTES_MAX: Final = 1024 * 1024
"""The total size of the copies that are written together."""


class ObjectCreator:
    """Creates objects for the `Registry`: defaults, admits, validates and stores them."""

    def __init__(  # noqa: PLR0913 - the collaborators that `Registry` shares with it
        self,
        store: Store,
        clock: Clock,
        ids: Ids,
        *,
        listers: ObjectLister | None,
        admission: AdmissionChain,
        quotas: QuotaEnforcer,
        event_leases: EventTtlLeaseManager,
        networks: ClusterNetworks,
    ) -> None:
        self._networks = networks
        self._store = store
        self._clock = clock
        self._ids = ids
        self._listers = listers
        self._converter = None if listers is None else listers.converter
        self._admission = admission
        self._event_leases = event_leases
        self._quotas = quotas
        self._namespaces = NamespaceLifecycle(store)

    async def create(self, kind: ResourceKind, body: Object, options: WriteOptions) -> Object:
        """Create an object whose `metadata.namespace` is set. Raises `StatusError`."""
        attributes, namespace_conditions, is_generated = await self._default_mutate_and_validate(
            kind, body, options
        )
        item = attributes.new or {}
        metadata = item["metadata"]
        store = store_with_version_conversion(self._store, kind, self._converter)
        deadline_s = self._clock.monotonic_s() + RETRY_S_MAX
        is_retry, generated_count, admitted = False, 1, None
        while self._clock.monotonic_s() < deadline_s:
            key = kind.key(metadata.get("namespace", ""), metadata["name"])
            read_taken = is_retry or options.is_dry_run
            allocated, extra = await plan_ip_and_port_reservations(
                self._store,
                kind,
                item,
                None,
                networks=self._networks,
                reserved=self._admission.reserved,
                read_taken=read_taken,
            )
            if allocated != admitted or attributes.extra.compares:
                attributes.new = admitted = allocated
                await self._admission.validate(attributes)
            extra += attributes.extra
            if options.is_dry_run:
                return await self._check_and_return_dry_run_create(store, kind, key, allocated)
            # In Kubernetes this is an error of the storage: it comes last, and not in a dry run.
            if metadata.pop("resourceVersion", "") not in ("", "0"):
                message = "resourceVersion should not be set on objects to be created"
                raise StatusError("InternalError", message)
            encode = partial(encode_for_storage, kind)
            value = encode_within_size_limit(encode, allocated, is_applied=options.is_applied)
            put = Put(key, value, await self._event_leases.get_or_grant_etcd_lease_if_event(kind))
            txn = Txn(
                compares=(is_absent(key), *namespace_conditions, *extra.compares),
                success=(put, *extra.writes),
                failure=(RangeRequest(range=KeyRange(key)),),
            )
            write = QuotaWrite(kind, allocated, None, len(value), user=options.user)
            await next_stage()
            result = await self._quotas.commit_with_quota_usage(store, txn, write)
            if self._listers is not None:
                self._listers.record_write_revision(kind, result.revision)
            if result.succeeded:
                options.stored_json = value
                metadata["resourceVersion"] = str(result.revision)
                written = await convert_written_object_for_response(store, allocated)
                return with_defaults_of_reads(kind, written)
            if not (existing := stored_object_after_conflict(result.results)):
                self._handle_failed_create_transaction(kind, allocated)
            elif not is_generated:
                raise _name_in_use_error(kind, existing)
            elif generated_count == _GENERATED_NAMES_MAX:
                raise generated_name_conflict_error(kind, metadata["name"])
            else:
                metadata["name"] = generate_name(metadata["generateName"])
                generated_count, admitted = generated_count + 1, None
            is_retry = True
            namespace_conditions = await self._namespaces.active_namespace_preconditions(
                kind, metadata
            )
        raise _create_retries_exhausted_error(kind)

    async def _check_and_return_dry_run_create(
        self, store: Store, kind: ResourceKind, key: bytes, item: Object
    ) -> Object:
        """Check a dry-run create's quota and name; return its response. Raises `StatusError`."""
        size_bytes = len(encode_for_storage(kind, item))
        await self._quotas.check_dry_run_against_quotas(QuotaWrite(kind, item, None, size_bytes))
        if rows := (await self._store.range(RangeRequest(range=KeyRange(key)))).kvs:
            raise _name_in_use_error(kind, rows[0])
        unwritten = await convert_dry_run_object_for_response(store, item)
        return with_defaults_of_reads(kind, unwritten)

    def _handle_failed_create_transaction(self, kind: ResourceKind, item: Object) -> None:
        """Prepare to retry a failed create transaction, by dropping the cached namespace.

        For a Node, raises a 409 `StatusError` instead, because its pod CIDR is already taken.
        """
        if kind is NODES:
            reason = f"another node has the pod CIDR {' or '.join(item['spec']['podCIDRs'])}"
            raise conflict(kind, name_of(item), reason)
        if kind.is_namespaced:
            self._namespaces.invalidate_cached_namespace(item["metadata"]["namespace"])

    async def can_replicas_share_admission(self, kind: ResourceKind, namespace: str) -> bool:
        """Return whether replicas may share one admission: no quota, webhook or policy applies."""
        if self._listers is not None and await self._listers.list_objects(
            RESOURCE_QUOTAS, namespace
        ):
            return False
        return not await self._admission.has_dynamic_admission(kind, user=None)

    async def create_replicas_from_template(
        self, kind: ResourceKind, body: Object, options: WriteOptions, count: int
    ) -> tuple[int, list[str]]:
        """Create `count` objects from one template, each with its own generated name and uid.

        Returns the last revision and the names, fewer than `count` if some copies fail. Raises
        `StatusError` if none could be created.
        """
        attributes, _, _ = await self._default_mutate_and_validate(kind, body, options)
        await self._admission.validate(attributes)
        item = attributes.new or {}
        size = len(require_size_within_limit(encode_for_storage(kind, item)))
        batch_size = max(1, min(BATCH_SIZE_MAX, _COPIED_BYTES_MAX // size))
        revisions: dict[str, int] = {}
        errors: list[Exception] = []

        async def store_copy() -> None:
            try:
                name, revision = await self._create_replica_with_generated_name(kind, item)
                revisions[name] = revision
            except (StatusError, DecubeError) as error:
                errors.append(error)

        while len(revisions) < count and not errors:
            await run_all(*(store_copy() for _ in range(min(batch_size, count - len(revisions)))))
        for error in errors:
            # After an error of the store, the caller must expect copies that it does not know.
            if not revisions or not isinstance(error, StatusError):
                raise error
        last_revision = max(revisions.values())
        if self._listers is not None:
            self._listers.record_write_revision(kind, last_revision)
        return last_revision, list(revisions)

    async def _create_replica_with_generated_name(
        self, kind: ResourceKind, item: Object
    ) -> tuple[str, int]:
        """Create one replica in its own transaction (see `batches.py`); return name, revision."""
        metadata = {**item["metadata"], "uid": self._ids.uid()}
        namespace = metadata.get("namespace", "")
        for _ in range(_COPY_ATTEMPTS_MAX):
            name = metadata["name"] = generate_name(metadata["generateName"])
            conditions = await self._namespaces.active_namespace_preconditions(kind, metadata)
            put = Put(
                kind.key(namespace, name), encode_for_storage(kind, {**item, "metadata": metadata})
            )
            result = await self._store.txn(
                Txn(compares=(is_absent(put.key), *conditions), success=(put,))
            )
            if result.succeeded:
                return name, result.revision
            self._namespaces.invalidate_cached_namespace(namespace)
        raise StatusError("ServiceUnavailable", "the namespace changes all the time: try again")

    async def create_many(self, kind: ResourceKind, items: Sequence[Object]) -> int:
        """Create already defaulted objects in batches, without admission or validation."""
        if kind is EVENTS:
            allowance = cache(self._quotas.storage_allowance)
            items = [item for item in items if allowance(namespace_of(item)).has_room_for_events]
        now = rfc3339(self._clock.now())
        for item in items:
            init_system_metadata(item["metadata"], self._ids.uid(), now)
        lease = await self._event_leases.get_or_grant_etcd_lease_if_event(kind)
        return await create_many(self._store, self._namespaces, kind, items, lease)

    async def _default_mutate_and_validate(
        self, kind: ResourceKind, body: Object, options: WriteOptions
    ) -> tuple[AdmissionAttributes, tuple[Compare, ...], bool]:
        """Run defaulting, mutating admission and validation for a create. Raises `StatusError`.

        Returns the admission attributes, the transaction preconditions that the namespace is
        active, and whether the name comes from `generateName`.
        """
        await next_stage()
        _reject_if_crd_terminating(kind, body)
        weight = await estimate_validation_cpu_cost(kind, body, options.body_weight)
        now = rfc3339(self._clock.now())
        item = await offload(weight, _decode_and_default, kind, body, options, now, weight)
        await next_stage()
        metadata = item["metadata"]
        conditions = await self._namespaces.active_namespace_preconditions(kind, metadata)
        if options.is_dry_run:  # It has no transaction that would check the conditions.
            await self._recheck_namespace_if_changed(kind, metadata)
        attributes = AdmissionAttributes(
            kind=kind, operation="CREATE", new=item, old=None, options=options
        )
        try:
            item = await self._admission.mutate(attributes)
        except StatusError:
            # A missing or terminating namespace is the better reason, as for a lost ServiceAccount.
            await self._recheck_namespace_if_changed(kind, metadata)
            raise
        # Only now: mutating webhooks recognize a new or unnamed object by the lack of these fields.
        is_generated = not item["metadata"].get("name")
        init_system_metadata(item["metadata"], self._ids.uid(), now)
        errors = await offload(
            weight, _prepare_and_validate_new_object, kind, item, options, self._networks
        )
        await next_stage()
        attributes.new = item
        await validate_cel_and_raise_errors(attributes, errors)
        return attributes, conditions, is_generated

    async def _recheck_namespace_if_changed(self, kind: ResourceKind, metadata: Object) -> None:
        """Raise `StatusError` unless the namespace is still active; rereads it if it changed."""
        name = metadata.get("namespace", "")
        row = self._listers and self._listers.get_raw_from_cache(NAMESPACES, ("", name))
        if not (row and self._namespaces.is_active_at_revision(name, row.mod_revision)):
            self._namespaces.invalidate_cached_namespace(name)
            await self._namespaces.active_namespace_preconditions(kind, metadata)


def _create_retries_exhausted_error(kind: ResourceKind) -> StatusError:
    contended = "free cluster IPs or node ports" if kind is SERVICES else "namespace or its quotas"
    message = f"other requests kept changing the {contended}: try again"
    return StatusError("ServiceUnavailable", message)


def _name_in_use_error(kind: ResourceKind, row: KeyValue) -> StatusError:
    """Return the 409 AlreadyExists error, noting if the existing object is being deleted."""
    error = already_exists(kind, kind.parse_key(row.key)[1])
    if not unreadable_reason(row) and is_terminating(msgspec.json.decode(row.value)):
        return StatusError(
            error.reason, f"object is being deleted: {error.message}", **error.details
        )
    return error


def _decode_and_default(
    kind: ResourceKind, body: Object, options: WriteOptions, now: str, weight: int
) -> Object:
    """Decode and default a new object before mutating admission. Raises `StatusError`."""
    item = decode_request_object(kind, body, options)
    wipe_system_metadata(item["metadata"])
    _reject_oversized_object(item, weight)
    strategy_for_kind(kind).set_defaults(item)
    _reject_oversized_object(item, weight)
    record_managed_fields_of_create(kind, item, options, now)
    return item


def _reject_oversized_object(item: Object, weight: int) -> None:
    """Reject an object that decoding or defaulting has expanded beyond the size limit."""
    if weight >= LARGE and len(encoded := msgspec.json.encode(item)) > EXPANSION_BYTES_MAX:
        require_size_within_limit(encoded)


def _prepare_and_validate_new_object(
    kind: ResourceKind, item: Object, options: WriteOptions, networks: ClusterNetworks
) -> FieldErrorList:
    """Prepare a new object after mutating admission, and return its validation errors."""
    strategy, metadata = strategy_for_kind(kind), item["metadata"]
    options.add_warnings(drop_duplicate_owner_references(metadata, is_patch=False))
    strategy.prepare_for_create(item)
    if options.user is not None:
        strategy.set_requester_identity(item, options.user)
    if strategy.has_generation:
        metadata["generation"] = 1
    errors = strategy.init_ip_families(item, None, networks)
    if not errors:
        strategy.validate_create(item, errors)
    if not (errors := strategy.validate_metadata_and_merge_errors(kind, item, errors)):
        options.add_warnings(strategy.warnings_on_create(item))
    return errors


def _reject_if_crd_terminating(kind: ResourceKind, body: Object) -> None:
    """Reject a new custom resource while its CustomResourceDefinition is being deleted."""
    if kind.custom is not None and kind.custom.is_terminating:
        message = "create not allowed while custom resource definition is terminating"
        raise forbidden(kind, body["metadata"].get("name", ""), message)
