"""The strategies of ResourceSlices and DeviceTaintRules."""

from __future__ import annotations

import re
from operator import methodcaller
from typing import TYPE_CHECKING, Final

from decube.kube.field_errors import IMMUTABLE
from decube.kube.metadata import Object
from decube.kube.quantities import parse_quantity
from decube.kube.validation import formats
from decube.kube.validation.metadata import validate_conditions
from decube.kube.validation.scheduling import validate_node_selector
from decube.kube.validation.values import validate_string_format
from decube.kube.validation.volume_sources import validate_csi_driver_name
from decube.registry.strategies.base import StatuslessStrategy, Strategy
from decube.registry.strategies.resource.fields import (
    ITEMS_MAX,
    items_with_paths,
    name_of_item,
    validate_attribute_name,
    validate_label,
    validate_pool_name,
    validate_taint,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.kube.field_errors import FieldErrorList

_DEVICES_MAX: Final = 128
_DEVICES_WITH_TAINTS_OR_COUNTERS_MAX: Final = 64
_COUNTER_SETS_MAX: Final = 8
_CONSUMED_SETS_MAX: Final = 2
_TAINTS_MAX: Final = 16
_BINDING_CONDITIONS_MAX: Final = 4
_VALUE_BYTES_MAX: Final = 64
_NODE_FIELDS: Final = ("nodeName", "nodeSelector", "allNodes")
_NUMBER: Final = "(0|[1-9][0-9]*)"
_PRERELEASE: Final = f"({_NUMBER}|[0-9]*[a-zA-Z-][0-9a-zA-Z-]*)"
_SEMVER: Final = re.compile(
    rf"{_NUMBER}(\.{_NUMBER}){{2}}(-{_PRERELEASE}(\.{_PRERELEASE})*)?"
    r"(\+[0-9a-zA-Z-]+(\.[0-9a-zA-Z-]+)*)?"
)


class ResourceSliceStrategy(StatuslessStrategy[Object]):
    """The strategy of ResourceSlices."""

    has_generation = True

    def prepare_for_create(self, item: Object) -> None:
        """Drop alpha fields, and date the taints."""
        _drop_alpha_fields(item["spec"])
        _set_time_added(_taints_of_slice(item), (), item["metadata"]["creationTimestamp"])

    def prepare_for_update(self, item: Object, _old: Object) -> None:
        """Drop alpha fields. A driver sees from the response that they have no effect."""
        _drop_alpha_fields(item["spec"])

    def set_status_timestamps(self, item: Object, old: Object, now: str) -> None:
        """Date new taints."""
        _set_time_added(_taints_of_slice(item), _taints_of_slice(old), now)

    def validate(self, item: Object, errors: FieldErrorList) -> None:
        """Validate the pool, the nodes, and the devices or counters."""
        spec, pool = item["spec"], item["spec"]["pool"]
        validate_csi_driver_name(spec.get("driver", ""), "spec.driver", errors)
        validate_pool_name(pool.get("name"), "spec.pool.name", errors)
        if (count := pool.get("resourceSliceCount", 0)) <= 0:
            errors.invalid("spec.pool.resourceSliceCount", count, "must be greater than zero")
        if (generation := pool.get("generation", 0)) < 0:
            detail = "must be greater than or equal to zero"
            errors.invalid("spec.pool.generation", generation, detail)
        _validate_node_selection(spec, (*_NODE_FIELDS, "perDeviceNodeSelection"), "spec", errors)
        devices = spec.get("devices") or ()
        if devices and spec.get("sharedCounters"):
            errors.invalid("spec", "", "only one of `sharedCounters` or `devices` is allowed")
        is_advanced = any(item.get("taints") or item.get("consumesCounters") for item in devices)
        count_max = _DEVICES_WITH_TAINTS_OR_COUNTERS_MAX if is_advanced else _DEVICES_MAX
        for device, at in items_with_paths(
            devices, count_max, "spec.devices", errors, name_of_item
        ):
            _validate_description(device, at, errors)
            _validate_availability(device, spec, at, errors)
        for counters, at in items_with_paths(
            spec.get("sharedCounters"),
            _COUNTER_SETS_MAX,
            "spec.sharedCounters",
            errors,
            name_of_item,
        ):
            _validate_counters(counters, "name", at, errors)

    def validate_against_old_object(
        self, item: Object, old: Object, errors: FieldErrorList
    ) -> None:
        """Validate that the slice keeps its pool, driver and node."""
        spec, old_spec = item["spec"], old["spec"]
        if (name := spec["pool"].get("name")) != old_spec["pool"].get("name"):
            errors.invalid("spec.pool.name", name, IMMUTABLE)
        for field in ("driver", "nodeName"):
            if spec.get(field) != old_spec.get(field):
                errors.invalid(f"spec.{field}", spec.get(field), IMMUTABLE)


class DeviceTaintRuleStrategy(Strategy[Object]):
    """The strategy of DeviceTaintRules."""

    def prepare_for_create(self, rule: Object) -> None:
        """Reset the status, and date the taint."""
        super().prepare_for_create(rule)
        rule["spec"]["taint"].setdefault("timeAdded", rule["metadata"]["creationTimestamp"])

    def set_status_timestamps(self, rule: Object, old: Object, now: str) -> None:
        """Date a changed taint: `tolerationSeconds` counts from the start of its effect."""
        taint, old_taint = rule["spec"]["taint"], old["spec"]["taint"]
        is_same_time = taint.get("timeAdded") == old_taint.get("timeAdded")
        if is_same_time and taint.get("effect") != old_taint.get("effect"):
            taint["timeAdded"] = now
        _set_time_added([("", taint)], [("", old_taint)], now)

    def validate(self, rule: Object, errors: FieldErrorList) -> None:
        """Validate the selector and the taint."""
        selector, path = rule["spec"].get("deviceSelector", {}), "spec.deviceSelector"
        for field, validate in (
            ("driver", validate_csi_driver_name),
            ("pool", validate_pool_name),
            ("device", validate_label),
        ):
            if field in selector:
                validate(selector[field], f"{path}.{field}", errors)
        validate_taint(rule["spec"]["taint"], "spec.taint", errors)

    def validate_status_update(self, rule: Object, _old: Object, errors: FieldErrorList) -> None:
        """Validate the conditions."""
        validate_conditions(rule["status"].get("conditions") or (), "status.conditions", errors)


def _drop_alpha_fields(spec: Object) -> None:
    for field in ("partitionTypeAttribute", "skipNodeOperations"):
        spec.pop(field, None)
    for device in spec.get("devices") or ():
        device.pop("nodeAllocatableResources", None)
        for attribute in (device.get("attributes") or {}).values():
            for field in ("ints", "bools", "strings", "versions"):
                attribute.pop(field, None)
        for consumption in device.get("consumesCounters") or ():
            consumption.pop("compatibilityGroups", None)


def _taints_of_slice(item: Object) -> Iterator[tuple[str, Object]]:
    for device in item["spec"].get("devices") or ():
        for taint in device.get("taints") or ():
            yield name_of_item(device), taint


def _set_time_added(
    taints: Iterable[tuple[str, Object]], old: Iterable[tuple[str, Object]], now: str
) -> None:
    """Default `timeAdded` of each device's taints. Writing a taint again keeps its time."""

    def identity(device: str, taint: Object) -> tuple[object, ...]:
        return device, taint.get("key"), taint.get("value"), taint.get("effect")

    times = {identity(device, taint): taint.get("timeAdded") for device, taint in old}
    for device, taint in taints:
        if not taint.get("timeAdded"):
            taint["timeAdded"] = times.get(identity(device, taint)) or now


def _validate_node_selection(
    owner: Object, fields: tuple[str, ...], path: str, errors: FieldErrorList
) -> None:
    for field in fields:
        if owner.get(field) in ("", False):
            expected = "a non-empty string" if field == "nodeName" else "true"
            detail = f"must be either unset or set to {expected}"
            errors.invalid(f"{path}.{field}", owner[field], detail)
    if name := owner.get("nodeName"):
        validate_string_format(name, formats.subdomain, f"{path}.nodeName", errors)
    if (selector := owner.get("nodeSelector")) is not None:
        validate_node_selector(selector, f"{path}.nodeSelector", errors)
        if len(terms := selector.get("nodeSelectorTerms") or ()) != 1:
            detail = "must have exactly one node selector term"
            errors.invalid(f"{path}.nodeSelector.nodeSelectorTerms", terms, detail)
    present = [f"`{field}`" for field in fields if owner.get(field)]
    rule = f"exactly one of {', '.join(f'`{field}`' for field in fields)} is required"
    if not present:
        errors.required(path, rule)
    elif len(present) > 1:
        errors.invalid(path, f"{{{', '.join(present)}}}", f"{rule}, but multiple fields are set")


def _validate_description(device: Object, path: str, errors: FieldErrorList) -> None:
    validate_label(device.get("name"), f"{path}.name", errors)
    attributes, capacities = device.get("attributes") or {}, device.get("capacity") or {}
    if (count := len(attributes) + len(capacities)) > ITEMS_MAX:
        detail = f"the total number of attributes and capacities must not exceed {ITEMS_MAX}"
        errors.invalid(path, count, detail)
    for name, attribute in attributes.items():
        validate_attribute_name(name, f"{path}.attributes", errors)
        _validate_attribute(attribute, f"{path}.attributes[{name}]", errors)
    for name, capacity in capacities.items():
        validate_attribute_name(name, f"{path}.capacity", errors)
        at = f"{path}.capacity[{name}].requestPolicy"
        if "requestPolicy" in capacity and not device.get("allowMultipleAllocations"):
            errors.forbidden(at, "allowMultipleAllocations must be true")
        elif "requestPolicy" in capacity:
            _validate_request_policy(capacity["requestPolicy"], at, errors)


def _validate_availability(device: Object, spec: Object, path: str, errors: FieldErrorList) -> None:
    """Validate the taints, counters, nodes and binding conditions of a device."""
    for taint, at in items_with_paths(device.get("taints"), _TAINTS_MAX, f"{path}.taints", errors):
        validate_taint(taint, at, errors)
    for consumption, at in items_with_paths(
        device.get("consumesCounters"),
        _CONSUMED_SETS_MAX,
        f"{path}.consumesCounters",
        errors,
        methodcaller("get", "counterSet"),
    ):
        _validate_counters(consumption, "counterSet", at, errors)
    if spec.get("perDeviceNodeSelection"):
        _validate_node_selection(device, _NODE_FIELDS, path, errors)
    elif any(field in device for field in _NODE_FIELDS):
        detail = (
            "`nodeName`, `nodeSelector` and `allNodes` can only be set if "
            "`perDeviceNodeSelection` is set to true in the ResourceSlice spec"
        )
        errors.invalid(path, None, detail)
    for field in ("bindingConditions", "bindingFailureConditions"):
        for name, at in items_with_paths(
            device.get(field), _BINDING_CONDITIONS_MAX, f"{path}.{field}", errors, str
        ):
            validate_string_format(name, formats.qualified_name_error, at, errors)


def _validate_attribute(attribute: Object, path: str, errors: FieldErrorList) -> None:
    if len(attribute) != 1:
        errors.invalid(path, attribute or "", "exactly one value must be specified")
    for field in ("string", "version"):
        if len((value := attribute.get(field, "")).encode()) > _VALUE_BYTES_MAX:
            errors.too_long(f"{path}.{field}", _VALUE_BYTES_MAX)
        elif field == "version" and field in attribute and not _SEMVER.fullmatch(value):
            detail = "must be a string compatible with semver.org spec 2.0.0"
            errors.invalid(f"{path}.version", value, detail)


def _validate_counters(owner: Object, name_field: str, path: str, errors: FieldErrorList) -> None:
    validate_label(owner.get(name_field), f"{path}.{name_field}", errors)
    if not (counters := owner.get("counters") or {}):
        errors.required(f"{path}.counters")
    elif len(counters) > ITEMS_MAX:
        errors.too_many(f"{path}.counters", len(counters), ITEMS_MAX)
    for name in counters:
        validate_label(name, f"{path}.counters", errors)


def _validate_request_policy(policy: Object, path: str, errors: FieldErrorList) -> None:
    values, limits = policy.get("validValues"), policy.get("validRange")
    if values and limits is not None:
        detail = 'cannot specify "validValues" and "validRange" at the same time'
        errors.forbidden(path, f"exactly one policy can be specified, {detail}")
    elif (values or limits is not None) and "default" not in policy:
        field = "validValues" if values else "validRange"
        errors.required(f"{path}.{field}.default", f"required when {field} is defined")
    if limits is not None and "min" not in limits:
        errors.required(f"{path}.validRange.min", "required when validRange is defined")
    if limits and parse_quantity(limits.get("step", "1")).nano <= 0:
        errors.invalid(f"{path}.validRange.step", limits["step"], "must be greater than zero")
