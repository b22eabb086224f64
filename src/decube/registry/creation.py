"""Prepares a create, like `Store.Create` up to its call of the storage.

All kinds take the same steps: the check of the namespace, mutating admission, validation, the
allocation of addresses and ports, and validating admission. A retry repeats validating admission
only if it has changed the object's name or allocations, or if admission has added conditions.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.cohorts import next_stage
from decube.kit.documents.limits import EXPANSION_BYTES_MAX
from decube.kit.offload import LARGE, offload
from decube.kube.errors import StatusError, forbidden, generated_name_conflict_error
from decube.kube.kinds import NAMESPACES, RESOURCE_QUOTAS, ResourceKind
from decube.kube.metadata import Object, key_of, name_of
from decube.kube.validation.metadata import (
    drop_duplicate_owner_references,
    generate_name,
    init_system_metadata,
    wipe_system_metadata,
)
from decube.model.timestamps import rfc3339
from decube.registry.admission.attributes import AdmissionAttributes
from decube.registry.cel_validation import validate_cel_and_raise_errors
from decube.registry.cpu_cost import estimate_validation_cpu_cost
from decube.registry.decoding import decode_request_object
from decube.registry.field_manager import record_managed_fields_of_create
from decube.registry.options import WriteOptions
from decube.registry.prepared import PreparedWrite
from decube.registry.storage.rows import name_in_use_error, require_size_within_limit
from decube.registry.strategies.lookup import strategy_for_kind

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.kit.ids import Ids
    from decube.kube.field_errors import FieldErrorList
    from decube.model.cluster_networks import ClusterNetworks
    from decube.registry.admission.chain import AdmissionChain
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.reservations import AddressAllocator
    from decube.registry.storage.transactions import NamespaceLifecycle
    from decube.store.types import KeyValue

_GENERATED_NAMES_MAX: Final = 32


class _NewObject(msgspec.Struct, frozen=True):
    """A valid new object before the allocation of its addresses, from which each attempt starts."""

    kind: ResourceKind
    item: Object
    options: WriteOptions
    generated_count: int
    """How many names have been generated for it; 0 if the client has named it."""


class ObjectCreator:
    """Prepares the creates of the `Registry`."""

    def __init__(  # noqa: PLR0913 - the collaborators that `Registry` shares with it
        self,
        clock: Clock,
        ids: Ids,
        *,
        listers: ObjectLister | None,
        admission: AdmissionChain,
        namespaces: NamespaceLifecycle,
        allocator: AddressAllocator,
    ) -> None:
        self._clock = clock
        self._ids = ids
        self._listers = listers
        self._admission = admission
        self._namespaces = namespaces
        self._allocator = allocator

    async def prepare(
        self, kind: ResourceKind, body: Object, options: WriteOptions
    ) -> PreparedWrite:
        """Prepare the create of an object; see `Registry.prepare_create`."""
        if options.is_validated:
            item, is_generated = body, not body["metadata"].get("name")
            init_system_metadata(item["metadata"], self._ids.uid(), rfc3339(self._clock.now()))
        else:
            item, is_generated = await self._default_mutate_and_validate(kind, body, options)
        return await self._allocate_and_admit(_NewObject(kind, item, options, int(is_generated)))

    async def prepare_replica(self, template: PreparedWrite) -> PreparedWrite:
        """Copy a prepared create; see `Registry.prepare_replica`."""
        item = _with_generated_name(template.new)
        item["metadata"]["uid"] = self._ids.uid()
        replica = _NewObject(template.kind, item, template.options, generated_count=1)
        # Admission's conditions hold only as long as nothing else is written.
        return await self._allocate_and_admit(replica, None if template.extra.compares else item)

    async def can_replicas_share_admission(self, kind: ResourceKind, namespace: str) -> bool:
        """Return whether replicas may share one admission: no quota, webhook or policy applies."""
        if self._listers is not None and await self._listers.list_objects(
            RESOURCE_QUOTAS, namespace
        ):
            return False
        return not await self._admission.has_dynamic_admission(kind, user=None)

    async def _default_mutate_and_validate(
        self, kind: ResourceKind, body: Object, options: WriteOptions
    ) -> tuple[Object, bool]:
        """Run defaulting, mutating admission and validation for a create. Raises `StatusError`.

        Returns the object, and whether its name comes from `generateName`.
        """
        await next_stage()
        _reject_if_crd_terminating(kind, body)
        weight = await estimate_validation_cpu_cost(kind, body, options.body_weight)
        now = rfc3339(self._clock.now())
        item = await offload(weight, _decode_and_default, kind, body, options, now, weight)
        await next_stage()
        metadata = item["metadata"]
        await self._namespaces.active_namespace_preconditions(kind, metadata)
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
            weight, _prepare_and_validate_new_object, kind, item, options, self._allocator.networks
        )
        await next_stage()
        attributes.new = item
        await validate_cel_and_raise_errors(attributes, errors)
        return item, is_generated

    async def _allocate_and_admit(
        self, new: _NewObject, admitted: Object | None = None, *, is_retry: bool = False
    ) -> PreparedWrite:
        """Allocate addresses, and run validating admission unless the result is `admitted`."""
        kind, options = new.kind, new.options
        item, extra = await self._allocator.allocate(
            kind, new.item, None, options, is_retry=is_retry
        )
        if not options.is_validated and item != admitted:
            attributes = AdmissionAttributes(
                kind=kind, operation="CREATE", new=item, old=None, options=options
            )
            await self._admission.validate(attributes)
            extra += attributes.extra
            admitted = None if attributes.extra.compares or attributes.extra.writes else item
        return PreparedWrite(
            kind=kind,
            key=kind.key(*key_of(item)),
            operation="CREATE",
            effect="store",
            options=options,
            new=item,
            extra=extra,
            prepare_again=partial(self._prepare_again, new, admitted),
        )

    async def _prepare_again(
        self, new: _NewObject, admitted: Object | None, existing: KeyValue | None
    ) -> PreparedWrite:
        """Prepare another attempt, with another name if the generated one is taken."""
        if existing is not None:
            if not new.generated_count:
                raise name_in_use_error(new.kind, existing)
            if new.generated_count == _GENERATED_NAMES_MAX:
                raise generated_name_conflict_error(new.kind, name_of(new.item))
            renamed = _with_generated_name(new.item)
            new = _NewObject(new.kind, renamed, new.options, new.generated_count + 1)
        return await self._allocate_and_admit(new, admitted, is_retry=True)

    async def _recheck_namespace_if_changed(self, kind: ResourceKind, metadata: Object) -> None:
        """Raise `StatusError` unless the namespace is still active; rereads it if it changed."""
        name = metadata.get("namespace", "")
        row = self._listers and self._listers.get_raw_from_cache(NAMESPACES, ("", name))
        if not (row and self._namespaces.is_active_at_revision(name, row.mod_revision)):
            self._namespaces.invalidate_cached_namespace(name)
            await self._namespaces.active_namespace_preconditions(kind, metadata)


def _with_generated_name(item: Object) -> Object:
    metadata = item["metadata"]
    return {**item, "metadata": {**metadata, "name": generate_name(metadata["generateName"])}}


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
