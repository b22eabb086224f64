"""The strategies of ResourceClaims, their templates, and DeviceClasses."""

from __future__ import annotations

from operator import methodcaller
from typing import TYPE_CHECKING, Final

from decube.kube.devices.claims import (
    CONSUMERS_MAX,
    DEVICES_PER_CLAIM_MAX,
    allocated_devices_of,
    device_requests_of,
)
from decube.kube.field_errors import IMMUTABLE
from decube.kube.metadata import Object, is_terminating
from decube.kube.quantities import parse_quantity
from decube.kube.validation import formats
from decube.kube.validation.metadata import validate_conditions, validate_labels
from decube.kube.validation.resources import is_extended_resource
from decube.kube.validation.scheduling import validate_node_selector
from decube.kube.validation.values import (
    validate_enum,
    validate_required_string_format,
    validate_string_format,
)
from decube.registry.strategies.base import StatuslessStrategy, Strategy
from decube.registry.strategies.resource.fields import (
    ITEMS_MAX,
    TAINT_EFFECTS,
    items_with_paths,
    name_of_item,
    validate_attribute_name,
    validate_configuration,
    validate_device_reference,
    validate_label,
    validate_raw_object,
    validate_selectors,
)

if TYPE_CHECKING:
    from decube.kube.field_errors import FieldErrorList

_SUBREQUESTS_MAX: Final = 8
_TOLERATIONS_MAX: Final = 16
_CONDITIONS_MAX: Final = 8
_ONE_REQUEST_TYPE: Final = "exactly one of `exactly` or `firstAvailable` is required"
_UNKNOWN_REQUEST: Final = (
    "must be the name of a request in the claim or the name of a request and a subrequest "
    "separated by '/'"
)


class ResourceClaimStrategy(Strategy[Object]):
    """The strategy of ResourceClaims."""

    has_generation = False

    def set_defaults(self, claim: Object) -> None:
        """Default each device request to `allocationMode: ExactCount` and `count: 1`."""
        _set_request_defaults(claim["spec"])

    def prepare_for_create(self, claim: Object) -> None:
        """Reset the status, and drop alpha fields."""
        super().prepare_for_create(claim)
        _drop_alpha_fields(claim["spec"])

    def prepare_for_update(self, claim: Object, old: Object) -> None:
        """Keep the status, and drop the alpha fields that the stored claim lacks."""
        super().prepare_for_update(claim, old)
        if claim["spec"] != old["spec"]:
            _drop_alpha_fields(claim["spec"])

    def prepare_for_status_update(self, claim: Object, old: Object) -> None:
        """Keep the spec, and drop what drivers have reported about deallocated devices."""
        super().prepare_for_status_update(claim, old)
        released = _allocated_shares(old) - _allocated_shares(claim)
        reports = claim["status"].pop("devices", None) or ()
        if kept := [report for report in reports if _share_of(report) not in released]:
            claim["status"]["devices"] = kept

    def validate_create(self, claim: Object, errors: FieldErrorList) -> None:
        """Validate the requests, constraints and configurations."""
        _validate_claim_spec(claim["spec"], "spec.devices", errors)

    def validate_update(self, claim: Object, old: Object, errors: FieldErrorList) -> None:
        """Validate that the spec is unchanged."""
        _validate_same_spec(claim["spec"], old["spec"], errors)

    def validate_status_update(self, claim: Object, old: Object, errors: FieldErrorList) -> None:
        """Validate the consumers, the drivers' reports, and that an allocation never changes."""
        _validate_consumers(claim, old, errors)
        _validate_device_reports(claim, errors)
        allocation = claim["status"].get("allocation")
        old_allocation = old.get("status", {}).get("allocation")
        if allocation is not None and old_allocation is None:
            _validate_allocation(allocation, _request_names(claim["spec"]), errors)
        elif allocation not in (None, old_allocation):
            errors.invalid("status.allocation", allocation, IMMUTABLE)


class ResourceClaimTemplateStrategy(StatuslessStrategy[Object]):
    """The strategy of ResourceClaimTemplates."""

    def set_defaults(self, template: Object) -> None:
        """Default each device request to `allocationMode: ExactCount` and `count: 1`."""
        _set_request_defaults(template["spec"]["spec"])

    def prepare_for_create(self, template: Object) -> None:
        """Drop alpha fields."""
        _drop_alpha_fields(template["spec"]["spec"])

    def prepare_for_update(self, template: Object, old: Object) -> None:
        """Drop the alpha fields that the stored template lacks."""
        if template["spec"] != old["spec"]:
            _drop_alpha_fields(template["spec"]["spec"])

    def validate_create(self, template: Object, errors: FieldErrorList) -> None:
        """Validate the metadata and the spec for the claims."""
        metadata = template["spec"].get("metadata", {})
        validate_labels(metadata.get("labels"), "spec.metadata.labels", errors)
        for key in metadata.get("annotations", ()):
            if problem := formats.qualified_name_error(key.lower()):
                errors.invalid("spec.metadata.annotations", key, problem)
        _validate_claim_spec(template["spec"]["spec"], "spec.spec.devices", errors)

    def validate_update(self, template: Object, old: Object, errors: FieldErrorList) -> None:
        """Validate that the spec is unchanged."""
        _validate_same_spec(template["spec"], old["spec"], errors)


class DeviceClassStrategy(StatuslessStrategy[Object]):
    """The strategy of DeviceClasses."""

    has_generation = True

    def validate(self, device_class: Object, errors: FieldErrorList) -> None:
        """Validate the selectors, the configurations and the name of the extended resource."""
        spec = device_class["spec"]
        validate_selectors(spec, "spec", errors)
        for config, path in items_with_paths(spec.get("config"), ITEMS_MAX, "spec.config", errors):
            validate_configuration(config, path, errors)
        name = spec.get("extendedResourceName")
        if name is not None and not is_extended_resource(name):
            detail = "must be a valid extended resource name"
            errors.invalid("spec.extendedResourceName", name, detail)


def _set_request_defaults(spec: Object) -> None:
    for _, request in device_requests_of(spec):
        for toleration in request.get("tolerations") or ():
            toleration.setdefault("operator", "Equal")
        if request.setdefault("allocationMode", "ExactCount") == "ExactCount":
            request.setdefault("count", 1)


def _drop_alpha_fields(spec: Object) -> None:
    for _, request in device_requests_of(spec):
        request.pop("derivedAttributes", None)


def _validate_same_spec(spec: Object, old: Object, errors: FieldErrorList) -> None:
    if spec != old:
        errors.invalid("spec", spec, IMMUTABLE)


def _request_names(spec: Object) -> set[str]:
    names = set()
    for request in spec["devices"].get("requests") or ():
        name, alternatives = name_of_item(request), request.get("firstAvailable") or ()
        names |= {name, *(f"{name}/{name_of_item(item)}" for item in alternatives)}
    return names


def _validate_claim_spec(spec: Object, path: str, errors: FieldErrorList) -> None:
    devices, names = spec["devices"], _request_names(spec)
    for request, at in items_with_paths(
        devices.get("requests"), ITEMS_MAX, f"{path}.requests", errors, name_of_item
    ):
        _validate_request(request, at, errors)
    for constraint, at in items_with_paths(
        devices.get("constraints"), ITEMS_MAX, f"{path}.constraints", errors
    ):
        _validate_request_references(constraint, names, at, errors)
        fields = [name for name in ("matchAttribute", "distinctAttribute") if name in constraint]
        if len(fields) != 1:
            errors.required(
                at, 'exactly one of "matchAttribute" or "distinctAttribute" is required'
            )
        for field in fields:
            validate_attribute_name(constraint[field], f"{at}.{field}", errors)
            if "/" not in constraint[field]:
                detail = "a fully qualified name must be a domain and a name separated by a slash"
                errors.invalid(f"{at}.{field}", constraint[field], detail)
    for config, at in items_with_paths(devices.get("config"), ITEMS_MAX, f"{path}.config", errors):
        _validate_request_references(config, names, at, errors)
        validate_configuration(config, at, errors)


def _validate_request_references(
    owner: Object, names: set[str], path: str, errors: FieldErrorList
) -> None:
    for name, at in items_with_paths(
        owner.get("requests"), ITEMS_MAX, f"{path}.requests", errors, str
    ):
        if name not in names:
            errors.invalid(at, name, _UNKNOWN_REQUEST)


def _validate_request(request: Object, path: str, errors: FieldErrorList) -> None:
    validate_label(request.get("name"), f"{path}.name", errors)
    alternatives = request.get("firstAvailable")
    if "exactly" in request and alternatives:
        errors.invalid(path, None, f"{_ONE_REQUEST_TYPE}, but multiple fields are set")
    elif "exactly" in request:
        _validate_exact_request(request["exactly"], f"{path}.exactly", errors)
    elif not alternatives:
        errors.required(path, _ONE_REQUEST_TYPE)
    for alternative, at in items_with_paths(
        alternatives, _SUBREQUESTS_MAX, f"{path}.firstAvailable", errors, name_of_item
    ):
        validate_label(alternative.get("name"), f"{at}.name", errors)
        _validate_exact_request(alternative, at, errors)


def _validate_exact_request(request: Object, path: str, errors: FieldErrorList) -> None:
    validate_required_string_format(
        request.get("deviceClassName"), formats.subdomain, f"{path}.deviceClassName", errors
    )
    validate_selectors(request, path, errors)
    mode, count = request["allocationMode"], request.get("count", 0)
    validate_enum(mode, ("All", "ExactCount"), f"{path}.allocationMode", errors)
    if mode == "All" and count:
        errors.invalid(f"{path}.count", count, "must not be specified when allocationMode is 'All'")
    elif mode == "ExactCount" and count <= 0:
        errors.invalid(f"{path}.count", count, "must be greater than zero")
    for toleration, at in items_with_paths(
        request.get("tolerations"), _TOLERATIONS_MAX, f"{path}.tolerations", errors
    ):
        _validate_toleration(toleration, at, errors)
    for name, amount in (request.get("capacity", {}).get("requests") or {}).items():
        if parse_quantity(amount).nano < 0:
            errors.invalid(f"{path}.capacity.requests[{name}]", amount, "must not be negative")


def _validate_toleration(toleration: Object, path: str, errors: FieldErrorList) -> None:
    if key := toleration.get("key"):
        validate_string_format(key, formats.qualified_name_error, f"{path}.key", errors)
    operator, value = toleration.get("operator", "Equal"), toleration.get("value", "")
    validate_enum(operator, ("Equal", "Exists"), f"{path}.operator", errors)
    if operator == "Exists" and value:
        errors.invalid(f"{path}.value", value, "must be empty for operator `Exists`")
    else:
        validate_string_format(value, formats.label_value, f"{path}.value", errors)
    if effect := toleration.get("effect"):
        validate_enum(effect, TAINT_EFFECTS, f"{path}.effect", errors)


def _validate_consumers(claim: Object, old: Object, errors: FieldErrorList) -> None:
    path, consumers = "status.reservedFor", claim["status"].get("reservedFor") or ()
    for consumer, at in items_with_paths(
        consumers, CONSUMERS_MAX, path, errors, methodcaller("get", "uid")
    ):
        for field in ("resource", "name", "uid"):
            if not consumer.get(field):
                errors.required(f"{at}.{field}")
    previous = old.get("status", {}).get("reservedFor") or ()
    if consumers and "allocation" not in claim["status"]:
        errors.forbidden(path, "may not be specified when `allocated` is not set")
    elif is_terminating(claim) and any(consumer not in previous for consumer in consumers):
        detail = "`deallocationRequested` or `deletionTimestamp` are set"
        errors.forbidden(path, f"new entries may not be added while {detail}")


def _share_of(device: Object) -> str:
    parts = (device.get(field) for field in ("driver", "pool", "device", "shareID"))
    return "/".join(filter(None, parts))


def _allocated_shares(claim: Object) -> set[str]:
    return set(map(_share_of, allocated_devices_of(claim)))


def _validate_device_reports(claim: Object, errors: FieldErrorList) -> None:
    allocated, reports = _allocated_shares(claim), claim["status"].get("devices")
    for report, path in items_with_paths(
        reports, DEVICES_PER_CLAIM_MAX, "status.devices", errors, _share_of
    ):
        if _share_of(report) not in allocated:
            errors.invalid(path, _share_of(report), "must be an allocated device in the claim")
        conditions = report.get("conditions") or ()
        if len(conditions) > _CONDITIONS_MAX:
            errors.too_many(f"{path}.conditions", len(conditions), _CONDITIONS_MAX)
        validate_conditions(conditions, f"{path}.conditions", errors)
        if report.get("data") is not None:
            validate_raw_object(report["data"], f"{path}.data", errors)


def _validate_allocation(allocation: Object, names: set[str], errors: FieldErrorList) -> None:
    path, devices = "status.allocation.devices", allocation.get("devices", {})
    for result, at in items_with_paths(
        devices.get("results"), DEVICES_PER_CLAIM_MAX, f"{path}.results", errors
    ):
        if (request := result.get("request", "")) not in names:
            errors.invalid(f"{at}.request", request, _UNKNOWN_REQUEST)
        validate_device_reference(result, at, errors)
    for config, at in items_with_paths(
        devices.get("config"), 2 * ITEMS_MAX, f"{path}.config", errors
    ):
        validate_enum(config.get("source"), ("FromClaim", "FromClass"), f"{at}.source", errors)
        _validate_request_references(config, names, at, errors)
        validate_configuration(config, at, errors)
    if "nodeSelector" in allocation:
        validate_node_selector(allocation["nodeSelector"], "status.allocation.nodeSelector", errors)
