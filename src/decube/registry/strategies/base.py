"""`Strategy`: the hooks by which the generic registry defaults and validates each kind."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast

from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.schema.decoder import UnknownFieldCollector, normalize_json_as_go_struct
from decube.kube.schema.types import go_struct_name_of_kind, json_fields_of_struct
from decube.kube.validation import formats
from decube.kube.validation.metadata import validate_finalizer_has_domain, validate_object_meta
from decube.registry.upgrade_marks import drop_tolerated_errors

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from decube.access.users import User
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.model.cluster_networks import ClusterNetworks


class Strategy[ObjectT = Any]:
    """How a kind is defaulted and validated, like `RESTCreateStrategy` and `RESTUpdateStrategy`.

    The registry calls `set_defaults` and one `prepare_for_*` method, which modify the new object in
    place, and then the matching `validate_*` method. This base class suits a kind with a spec, a
    status subresource and no validation.

    For validation, a quantity of `old` that is equal to the new one has the same text. The
    `prepare_for_*` methods get the stored text, and compare with `semantic_equal`.
    """

    has_generation = True
    """Whether changes outside `metadata` and `status` increment `metadata.generation`."""
    status_bumps_generation = False
    """Whether changes of `status` increment it too."""
    status_updates_metadata = False
    """Whether a write to the status subresource may change labels and annotations."""
    finalizer = ""
    """The finalizer that is added on deletion, so that the kind's controller can clean up."""
    orphans_by_default = False
    """Whether the default `propagationPolicy` of a deletion is `Orphan`."""
    requires_resource_version = False
    """Whether a PUT needs a `resourceVersion`: the opposite of `AllowUnconditionalUpdate`."""
    allows_plain_finalizers = False
    """Whether finalizers may lack a domain and a path, as in `example.com/name`."""
    validate_name: Callable[[str], str] = staticmethod(formats.subdomain)
    """Returns the error message for `metadata.name`, "" if it is valid."""

    def set_defaults(self, obj: ObjectT, /) -> None:
        """Set the defaults of an object that a client sent."""

    def prepare_for_create(self, obj: ObjectT, /) -> None:
        """Reset the fields that a client may not set on create: by default, the status."""
        fields = cast("Object", obj)
        if "status" in fields:
            fields["status"] = _empty_status(fields["apiVersion"], fields["kind"])

    def set_requester_identity(self, obj: ObjectT, user: User, /) -> None:
        """Store the requester's identity in a new object, such as in a CSR's `spec.username`."""

    def prepare_for_update(self, obj: ObjectT, old: ObjectT, /) -> None:
        """Restore the fields that an update may not change: by default, the status."""
        copy_or_remove_field(cast("Object", obj), cast("Object", old), "status")

    def prepare_for_subresource_update(
        self, obj: ObjectT, old: ObjectT, _subresource: str, /
    ) -> None:
        """Restore the fields that a subresource such as `finalize` may not change."""
        self.prepare_for_update(obj, old)

    def prepare_for_status_update(self, obj: ObjectT, old: ObjectT, /) -> None:
        """Reset all fields but `status` to their stored values, like `StatusStrategy`.

        With `status_updates_metadata`, changes to the metadata are kept too.
        """
        fields, old_fields = cast("Object", obj), cast("Object", old)
        status, metadata = fields.get("status"), fields["metadata"]
        if not self.status_updates_metadata:
            metadata = {**old_fields["metadata"], "managedFields": metadata.get("managedFields")}
        fields.clear()
        fields.update({**old_fields, "metadata": metadata, "status": status or {}})

    def set_status_timestamps(self, obj: ObjectT, old: ObjectT, now: str, /) -> None:
        """Set timestamps such as `lastTransitionTime` in an updated status, if the kind has any."""

    def init_ip_families(
        self, _obj: ObjectT, _old: ObjectT | None, _networks: ClusterNetworks, /
    ) -> FieldErrorList:
        """Default a Service's IP families from the Service CIDRs; a no-op for other kinds.

        If this returns errors, the write is rejected and the `validate_*` methods are not called.
        """
        return FieldErrorList()

    def validate(self, obj: ObjectT, errors: FieldErrorList, /) -> None:
        """Validate an object, on both create and update."""

    def validate_create(self, obj: ObjectT, errors: FieldErrorList, /) -> None:
        """Validate a new object."""
        self.validate(obj, errors)

    def validate_update(self, obj: ObjectT, old: ObjectT, errors: FieldErrorList, /) -> None:
        """Validate an updated object, and its transition from the stored one."""
        self.validate(obj, errors)
        self.validate_against_old_object(obj, old, errors)

    def validate_subresource_update(
        self, obj: ObjectT, old: ObjectT, _subresource: str, errors: FieldErrorList, /
    ) -> None:
        """Validate an update through a subresource other than `status`."""
        self.validate_update(obj, old, errors)

    def validate_against_old_object(
        self, obj: ObjectT, old: ObjectT, errors: FieldErrorList, /
    ) -> None:
        """Validate an update by comparing it with the stored object, as for immutable fields."""

    def validate_status_update(self, obj: ObjectT, old: ObjectT, errors: FieldErrorList, /) -> None:
        """Validate an update through the status subresource."""

    def validate_status_transition(
        self, obj: ObjectT, old: ObjectT, errors: FieldErrorList, /
    ) -> None:
        """Validate a status change, such as that a finished Job stays finished.

        Not called for writes by node agents (kubelets) and built-in controllers. They report what
        has happened, so a rejected status would stay outdated for ever.
        """

    def validate_metadata_and_merge_errors(
        self, kind: ResourceKind, obj: Object, errors: FieldErrorList, /
    ) -> FieldErrorList:
        """Validate an object's `metadata`, and return those errors followed by `errors`."""
        all_errors = FieldErrorList()
        validate_object_meta(kind, obj["metadata"], self.validate_name, all_errors)
        if not self.allows_plain_finalizers:
            for index, name in enumerate(obj["metadata"].get("finalizers", ())):
                validate_finalizer_has_domain(name, f"metadata.finalizers[{index}]", all_errors)
        all_errors += errors
        if all_errors:
            drop_tolerated_errors(obj, all_errors)
        return all_errors

    def warnings(self, _obj: ObjectT, /) -> Iterable[str]:
        """Return the API warnings (`Warning` headers) that apply to both create and update."""
        return ()

    def warnings_on_create(self, obj: ObjectT, /) -> Iterable[str]:
        """Return the API warnings for a valid new object, like `WarningsOnCreate`."""
        return self.warnings(obj)

    def warnings_on_update(self, obj: ObjectT, old: ObjectT, /) -> Iterable[str]:
        """Return the API warnings for an update, or none if `metadata.generation` is unchanged."""
        metadata, old_metadata = cast("Object", obj)["metadata"], cast("Object", old)["metadata"]
        if self.has_generation and metadata.get("generation") == old_metadata.get("generation"):
            return ()
        return self.warnings(obj)

    def prepare_for_termination(self, obj: ObjectT, now: str, /) -> None:
        """Change the status of an object that gets its `deletionTimestamp`, if its kind does so."""

    def deletion_grace_period_s(self, _obj: ObjectT, _requested_s: int | None, /) -> int:
        """Return the grace period of a deletion, like `CheckGracefulDelete`. 0 deletes at once."""
        return 0


class StatuslessStrategy[ObjectT = Any](Strategy[ObjectT]):
    """The base strategy of kinds without a status, such as ConfigMap."""

    has_generation = False

    def prepare_for_create(self, obj: ObjectT, /) -> None:
        """Leave a new object unchanged, because its kind has no status to reset."""

    def prepare_for_update(self, obj: ObjectT, old: ObjectT, /) -> None:
        """Leave an updated object unchanged, because its kind has no status to restore."""


class CoreV1BaseStrategy[ObjectT = Any](Strategy[ObjectT]):
    """The base strategy of core kinds with a status, such as Node, Pod and Service."""

    has_generation = False

    def prepare_for_status_update(self, obj: ObjectT, old: ObjectT, /) -> None:
        """Keep the stored spec and owner references when the status is updated."""
        fields, old_fields = cast("Object", obj), cast("Object", old)
        copy_or_remove_field(fields, old_fields, "spec")
        copy_or_remove_field(fields["metadata"], old_fields["metadata"], "ownerReferences")


def copy_or_remove_field(
    target: Mapping[str, object], source: Mapping[str, object], field: str
) -> None:
    """Copy a field from `source` to `target`, or remove it if `source` does not have it."""
    if field in source:
        cast("Object", target)[field] = source[field]
    else:
        cast("Object", target).pop(field, None)


def copy_missing_fields(
    target: Mapping[str, object], source: Mapping[str, object], *fields: str
) -> None:
    """Copy each named field that `source` has and `target` lacks to `target`."""
    for field in fields:
        if field in source:
            cast("Object", target).setdefault(field, source[field])


def validate_immutable_fields(
    obj: Mapping[str, object],
    old: Mapping[str, object],
    fields: tuple[str, ...],
    errors: FieldErrorList,
    path_prefix: str = "",
) -> None:
    """Validate that the named fields are unchanged, like `ValidateImmutableField`."""
    for field in fields:
        if obj.get(field) != old.get(field):
            errors.invalid(path_prefix + field, obj.get(field), IMMUTABLE)


def _empty_status(api_version: str, kind: str) -> Object:
    """Return a kind's empty status as Go serializes it: only the fields without `omitempty`."""
    status = json_fields_of_struct(go_struct_name_of_kind(api_version, kind))["status"]
    return normalize_json_as_go_struct({}, status.type, UnknownFieldCollector())
