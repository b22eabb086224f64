"""Prepares an update, like `Store.Update` up to its call of the storage.

An update is computed from one stored version, and its commit replaces exactly that version. After a
conflict, all steps are repeated with the current one.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from decube.kit.cohorts import next_stage
from decube.kit.offload import offload
from decube.kube.errors import bad_request, conflict
from decube.kube.kinds import ResourceKind
from decube.kube.metadata import Object, name_of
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
from decube.registry.options import WriteOptions
from decube.registry.prepared import PreparedWrite
from decube.registry.storage.rows import (
    decode_stored_object,
    encode_for_storage,
    without_dropped_fields,
)
from decube.registry.storage.stored_versions import require_defined_version
from decube.registry.storage.transactions import NO_EXTRA_OPERATIONS, ExtraTxnOperations
from decube.registry.storage.unreadable import require_readable_object
from decube.registry.storage.versioned_store import (
    needs_storage_version_migration,
    row_in_request_version,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from decube.kit.clock import Clock
    from decube.registry.admission.chain import AdmissionChain
    from decube.registry.prepared import Effect
    from decube.registry.reservations import AddressAllocator
    from decube.registry.storage.node_leases import NodeLeaseStore
    from decube.registry.webhooks.conversion import CustomResourceConverter
    from decube.store.types import KeyValue


class _UpdateRequest(msgspec.Struct, frozen=True):
    """What all attempts of an update have in common."""

    kind: ResourceKind
    change: Callable[[Any], Any]
    options: WriteOptions
    warning_count: int
    """How many warnings the request had before its first attempt."""


class _UpdatedObject(msgspec.Struct, frozen=True):
    """An object before and after an update, and what the update adds to the transaction."""

    old: Object
    new: Object
    is_noop: bool
    extra: ExtraTxnOperations = NO_EXTRA_OPERATIONS
    updated_at: str = ""


class ObjectUpdater:
    """Prepares the updates of the `Registry`."""

    def __init__(
        self,
        clock: Clock,
        *,
        admission: AdmissionChain,
        allocator: AddressAllocator,
        converter: CustomResourceConverter | None,
        node_leases: NodeLeaseStore | None,
    ) -> None:
        self._clock = clock
        self._admission = admission
        self._allocator = allocator
        self._converter = converter
        self._node_leases = node_leases

    def prepare(
        self, kind: ResourceKind, row: KeyValue, change: Callable[[Any], Any], options: WriteOptions
    ) -> Awaitable[PreparedWrite]:
        """Prepare the update of a stored object; see `Registry.prepare_update`."""
        return self._prepare(_UpdateRequest(kind, change, options, len(options.warnings)), row)

    async def _prepare(
        self, request: _UpdateRequest, row: KeyValue, *, is_retry: bool = False
    ) -> PreparedWrite:
        kind, options = request.kind, request.options
        if is_retry:
            require_readable_object(kind, row)
            del options.warnings[request.warning_count :]  # They were about an outdated object.
        if options.is_validated:
            readable = await row_in_request_version(kind, row, self._converter)
            old = decode_stored_object(kind, readable.value, row.mod_revision)
            new = request.change(old)
            updated = _UpdatedObject(old, new, is_noop=new is old)
        else:
            updated = await self._change_admit_and_validate(request, row, is_retry=is_retry)
        return PreparedWrite(
            kind=kind,
            key=row.key,
            operation="UPDATE",
            effect=_effect_of_update(updated),
            options=options,
            new=updated.new,
            old=updated.old,
            row=row,
            extra=updated.extra,
            updated_at=updated.updated_at,
            prepare_again=partial(self._prepare, request, is_retry=True),
        )

    async def _change_admit_and_validate(
        self, request: _UpdateRequest, row: KeyValue, *, is_retry: bool
    ) -> _UpdatedObject:
        """Run all steps of an update, in upstream's order. Raises `StatusError`."""
        kind, change, options = request.kind, request.change, request.options
        await next_stage()
        readable = await row_in_request_version(kind, row, self._converter)
        stored, old, new, weight = await _compute_updated_object(kind, readable, change, options)
        if new["metadata"].pop("resourceVersion", "") not in ("", "0", str(row.mod_revision)):
            raise conflict(kind, kind.parse_key(row.key)[1])
        if self._node_leases is not None and self._node_leases.try_renew_in_memory(
            row, new, old, options
        ):
            renewed = {**old, "spec": new["spec"]}
            # In the field order of later renewals, so that the client's next request matches.
            options.stored_json = encode_for_storage(kind, renewed)
            return _UpdatedObject(old, renewed, is_noop=True)
        new["metadata"]["resourceVersion"] = str(row.mod_revision)
        attributes = AdmissionAttributes(
            kind=kind, operation="UPDATE", new=new, old=old, options=options
        )
        now = rfc3339(self._clock.now())
        new = await self._mutate_and_validate_update(attributes, now, weight)
        await next_stage()
        if is_noop_update(new, stored) and not needs_storage_version_migration(kind, row):
            await self._admission.validate(attributes)
            return _UpdatedObject(old, old, is_noop=True)
        new, extra = await self._allocator.allocate(kind, new, old, options, is_retry=is_retry)
        attributes.new = new
        await self._admission.validate(attributes)
        extra += attributes.extra
        return _UpdatedObject(old, new, is_noop=False, extra=extra, updated_at=now)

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
            self._allocator.networks,
            is_mutated=new is not unmutated,
        )
        await validate_cel_and_raise_errors(attributes, errors)
        return new


def _effect_of_update(updated: _UpdatedObject) -> Effect:
    if updated.is_noop:
        return "none"
    return "remove" if should_delete_during_update(updated.new) else "store"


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
