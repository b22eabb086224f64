"""Validation of the fields that several kinds of `resource.k8s.io` have.

The expressions of selectors are compiled later, by `registry/cel_validation.py`.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.kube.validation import formats
from decube.kube.validation.values import validate_enum, validate_string_format
from decube.kube.validation.volume_sources import validate_csi_driver_name

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Iterator, Sequence

    from decube.kube.field_errors import FieldErrorList
    from decube.kube.metadata import Object

ITEMS_MAX: Final = 32
"""The limit of most lists: requests, selectors, constraints and configurations."""
TAINT_EFFECTS: Final = ("NoExecute", "NoSchedule", "None")
_POOL_NAME_MAX: Final = 253
_IDENTIFIER_MAX: Final = 32
_PARAMETERS_BYTES_MAX: Final = 10 * 1024
_IDENTIFIER: Final = re.compile("[A-Za-z_][A-Za-z0-9_]*")
_NOT_AN_IDENTIFIER: Final = (
    "a valid C identifier must start with alphabetic character or '_', followed by a string of "
    "alphanumeric characters or '_' (e.g. 'my_name',  or 'MY_NAME',  or 'MyName', regex used for "
    "validation is '[A-Za-z_][A-Za-z0-9_]*')"
)


def items_with_paths(
    items: Sequence[Any] | None,
    count_max: int,
    path: str,
    errors: FieldErrorList,
    key: Callable[[Any], Hashable] | None = None,
) -> Iterator[tuple[Any, str]]:
    """Yield each item of a list with its path. Reports too many items, and duplicate keys."""
    items = items or ()
    if len(items) > count_max:
        errors.too_many(path, len(items), count_max)
        return
    for index, item in enumerate(items):
        yield item, f"{path}[{index}]"
    seen = set()
    for index, value in enumerate(map(key, items) if key else ()):
        if value in seen:
            errors.duplicate(f"{path}[{index}]", value)
        seen.add(value)


def name_of_item(item: Object) -> str:
    """Return the key of a list whose items have unique names."""
    return str(item.get("name", ""))


def validate_label(name: str | None, path: str, errors: FieldErrorList) -> None:
    """Validate the name of a request, device or counter."""
    validate_string_format(name or "", formats.dns_label_error, path, errors)


def validate_pool_name(name: str | None, path: str, errors: FieldErrorList) -> None:
    """Validate DNS subdomains that are separated by slashes."""
    if not name:
        errors.required(path)
        return
    if len(name) > _POOL_NAME_MAX:
        errors.too_long(path, _POOL_NAME_MAX)
    for part in name.split("/"):
        validate_string_format(part, formats.subdomain, path, errors)


def validate_device_reference(reference: Object, path: str, errors: FieldErrorList) -> None:
    """Validate the `driver`, `pool` and `device` that identify a device."""
    validate_csi_driver_name(reference.get("driver", ""), f"{path}.driver", errors)
    validate_pool_name(reference.get("pool"), f"{path}.pool", errors)
    validate_label(reference.get("device"), f"{path}.device", errors)


def validate_attribute_name(name: str, path: str, errors: FieldErrorList) -> None:
    """Validate the `[DOMAIN/]IDENTIFIER` of an attribute or a capacity."""
    domain, slash, identifier = name.rpartition("/")
    if slash:
        validate_csi_driver_name(domain, path, errors)
    if len(identifier) > _IDENTIFIER_MAX:
        errors.too_long(path, _IDENTIFIER_MAX)
    if not _IDENTIFIER.fullmatch(identifier):
        errors.invalid(path, identifier, _NOT_AN_IDENTIFIER)


def validate_selectors(owner: Object, path: str, errors: FieldErrorList) -> None:
    """Validate the `selectors` of a request or a class, without their expressions."""
    for selector, at in items_with_paths(
        owner.get("selectors"), ITEMS_MAX, f"{path}.selectors", errors
    ):
        if "cel" not in selector:
            errors.required(f"{at}.cel")


def validate_configuration(config: Object, path: str, errors: FieldErrorList) -> None:
    """Validate the opaque parameters for a driver."""
    if (opaque := config.get("opaque")) is None:
        errors.required(f"{path}.opaque")
        return
    validate_csi_driver_name(opaque.get("driver", ""), f"{path}.opaque.driver", errors)
    validate_raw_object(opaque.get("parameters"), f"{path}.opaque.parameters", errors)


def validate_raw_object(value: object, path: str, errors: FieldErrorList) -> None:
    """Validate a `RawExtension` that must be a small JSON object."""
    if value is None:
        errors.required(path)
    elif len(msgspec.json.encode(value)) > _PARAMETERS_BYTES_MAX:
        errors.too_long(path, _PARAMETERS_BYTES_MAX)
    elif not isinstance(value, dict):
        errors.invalid(path, "<value omitted>", "must be a valid JSON object")


def validate_taint(taint: Object, path: str, errors: FieldErrorList) -> None:
    """Validate the taint of a device or a DeviceTaintRule."""
    validate_string_format(
        taint.get("key", ""), formats.qualified_name_error, f"{path}.key", errors
    )
    validate_string_format(taint.get("value", ""), formats.label_value, f"{path}.value", errors)
    validate_enum(taint.get("effect"), TAINT_EFFECTS, f"{path}.effect", errors)
