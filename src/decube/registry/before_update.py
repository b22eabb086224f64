"""Defaults, prepares and validates the object of an update, like `rest.BeforeUpdate`."""

from __future__ import annotations

import operator
import re
from collections import Counter
from typing import TYPE_CHECKING

from decube.kube.deleted_volumes import UNDELETER
from decube.kube.errors import invalid
from decube.kube.field_errors import FieldError, FieldErrorList
from decube.kube.local_volumes import MOVER, MOVING
from decube.kube.metadata import annotations_of, name_of
from decube.kube.node_users import node_name_of_user
from decube.kube.schema.json_values import deep_copy, json_equal
from decube.kube.schema.semantic import object_in_notation_of
from decube.kube.validation.metadata import (
    drop_duplicate_owner_references,
    preserve_system_fields,
    validate_object_meta_update,
)
from decube.registry.field_manager import record_managed_fields_of_update
from decube.registry.strategies.lookup import strategy_for_kind
from decube.registry.upgrade_marks import allow_release_of_pod_cidrs, update_marks

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.model.cluster_networks import ClusterNetworks
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.patches.managed.typed_values import ServerSideApplyKindSchema


def set_defaults_and_managed_fields(
    attributes: AdmissionAttributes, now: str, schema: ServerSideApplyKindSchema | None = None
) -> None:
    """Default the updated object and track its managed fields, before mutating admission."""
    new, old, strategy = (
        attributes.new or {},
        attributes.old or {},
        strategy_for_kind(attributes.kind),
    )
    preserve_system_fields(new["metadata"], old["metadata"])
    strategy.set_defaults(new)
    if attributes.options.subresource == "status":
        strategy.prepare_for_status_update(new, old)
    elif attributes.options.user is not None and not attributes.options.subresource:
        update_marks(new, old, is_replaced=attributes.options.replaced_version is not None)
    record_managed_fields_of_update(
        attributes.kind, new, old, attributes.options, now, schema=schema
    )
    strategy.set_status_timestamps(new, old, now)


def prepare_and_validate_update(
    attributes: AdmissionAttributes, networks: ClusterNetworks, *, is_mutated: bool
) -> FieldErrorList:
    """Prepare and validate an updated object with its kind's strategy, like `rest.BeforeUpdate`.

    Returns the field errors. Raises `StatusError` if a Service's IP families are invalid.
    """
    new, old, strategy = (
        attributes.new or {},
        attributes.old or {},
        strategy_for_kind(attributes.kind),
    )
    subresource = attributes.options.subresource
    if subresource != "status":
        if subresource:
            strategy.prepare_for_subresource_update(new, old, subresource)
        else:
            warnings = drop_duplicate_owner_references(
                new["metadata"], is_patch=attributes.options.is_patch
            )
            attributes.options.add_warnings(warnings)
            strategy.prepare_for_update(new, old)
        if errors := strategy.init_ip_families(new, old, networks):
            raise invalid(attributes.kind, name_of(old), errors)
        if attributes.kind.custom is None:
            # From here on, `==` is Kubernetes' semantic equality, also in all strategies.
            old = object_in_notation_of(old, new)
        if _should_increment_generation(attributes.kind, new, old):
            new["metadata"]["generation"] = old["metadata"].get("generation", 0) + 1
    elif is_mutated:
        strategy.prepare_for_status_update(new, old)
    if errors := _validate_update(attributes, new, old):
        errors = _drop_preexisting_errors(attributes, old, errors)
    if not errors and not subresource:
        attributes.options.add_warnings(strategy.warnings_on_update(new, old))
    return errors


def _validate_update(attributes: AdmissionAttributes, new: Object, old: Object) -> FieldErrorList:
    strategy, errors = strategy_for_kind(attributes.kind), FieldErrorList()
    subresource, user = attributes.options.subresource, attributes.options.user
    validate_object_meta_update(new["metadata"], old["metadata"], errors)
    if subresource == "status":
        strategy.validate_status_update(new, old, errors)
        if user is not None and not node_name_of_user(user):
            strategy.validate_status_transition(new, old, errors)
    elif subresource:
        strategy.validate_subresource_update(new, old, subresource, errors)
    else:
        name = "" if user is None else user.name
        is_switch = name == UNDELETER or (name == MOVER and MOVING in annotations_of(old))
        strategy.validate_update(new, _with_volume_of(new, old) if is_switch else old, errors)
        if errors and user is None:
            allow_release_of_pod_cidrs(new, old, errors)
    return strategy.validate_metadata_and_merge_errors(attributes.kind, new, errors)


def _with_volume_of(new: Object, old: Object) -> Object:
    """Return the old claim as if it had the new volume, so that its user may switch it."""
    name = new.get("spec", {}).get("volumeName")
    return {**old, "spec": {**old["spec"], "volumeName": name}} if name else old


def _drop_preexisting_errors(
    attributes: AdmissionAttributes, old: Object, errors: FieldErrorList
) -> FieldErrorList:
    """Drop the validation errors that the stored object already had (validation ratcheting).

    This keeps objects writable when validation gets stricter. It skips custom resources, which have
    their own ratcheting.
    """
    kind = attributes.kind
    if kind.custom is not None or errors.is_truncated:
        return errors
    stored = deep_copy(old)
    strategy_for_kind(kind).set_defaults(stored)
    # Both are compared with the defaulted object. Otherwise a default that it lacks would look
    # like a change of an immutable field, and the same error would hide a real change.
    lacked_defaults = stored != old
    of_update = (
        _validate_update(attributes, attributes.new or {}, stored) if lacked_defaults else errors
    )
    tolerated = Counter(
        map(_error_key_for_ratcheting, _validate_update(attributes, stored, stored))
    )
    fields = {error.field for error in errors}
    remaining = FieldErrorList()
    for error in of_update:
        tolerated[key := _error_key_for_ratcheting(error)] -= 1
        if tolerated[key] < 0 and error.field in fields:
            remaining.append(error)
    return errors if of_update.is_truncated else remaining


def _error_key_for_ratcheting(error: FieldError) -> tuple[str, str]:
    """Return the key for comparing errors: the field path without list indexes, and the message."""
    return re.sub(r"\[\d+\]", "", error.field), error.message


def _should_increment_generation(kind: ResourceKind, new: Object, old: Object) -> bool:
    strategy, equal = strategy_for_kind(kind), operator.eq if kind.custom is None else json_equal
    ignored = ("metadata",) if strategy.status_bumps_generation else ("metadata", "status")
    return strategy.has_generation and any(
        not equal(new.get(name), old.get(name))
        for name in new.keys() | old.keys()
        if name not in ignored
    )
