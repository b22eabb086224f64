"""Defaulting and validation of resource names, quantities, requests and limits."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.field_errors import NOT_NEGATIVE, FieldErrorList
from decube.kube.quantities import Quantity, parse_quantity
from decube.kube.resource_lists import HUGE_PAGES_PREFIX, is_native_resource
from decube.kube.validation import formats

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.kube.api import ResourceRequirements, VolumeResourceRequirements

_NANO_PER_MILLI: Final = 10**6
_CPU_AND_MEMORY: Final = frozenset({"cpu", "memory"})
_CONTAINER_RESOURCES: Final = frozenset({"cpu", "memory", "ephemeral-storage"})
_OBJECT_COUNT_RESOURCES: Final = frozenset(
    {
        "pods",
        "resourcequotas",
        "services",
        "replicationcontrollers",
        "secrets",
        "configmaps",
        "persistentvolumeclaims",
        "services.nodeports",
        "services.loadbalancers",
    }
)
QUOTA_RESOURCES: Final = (
    _OBJECT_COUNT_RESOURCES
    | _CONTAINER_RESOURCES
    | {f"{kind}.{name}" for kind in ("requests", "limits") for name in _CONTAINER_RESOURCES}
    | {"requests.storage"}
)
_STANDARD_RESOURCES: Final = QUOTA_RESOURCES | {"storage"}


def round_up_quantities_to_milli(quantities: dict[str, str] | None) -> None:
    """Round quantities up to thousandths, like `SetDefaults_ResourceList`."""
    for name, value in (quantities or {}).items():
        quantity = parse_quantity(value)
        if quantity.nano % _NANO_PER_MILLI and quantities:
            quantities[name] = str(
                Quantity(-(-quantity.nano // _NANO_PER_MILLI) * _NANO_PER_MILLI, quantity.family)
            )


def round_up_requests_and_limits(
    resources: ResourceRequirements | VolumeResourceRequirements,
) -> None:
    """Round all requests and limits up to thousandths."""
    if limits := resources.get("limits"):
        round_up_quantities_to_milli(limits)
    if requests := resources.get("requests"):
        round_up_quantities_to_milli(requests)


def is_extended_resource(name: str) -> bool:
    """Return whether a name is valid for an extended resource, like `IsExtendedResourceName`."""
    return (
        not is_native_resource(name)
        and not name.startswith("requests.")
        and not formats.qualified_name_error(f"requests.{name}")
    )


def _is_overcommit_allowed(name: str) -> bool:
    """Return whether a request may be lower than its limit, like `IsOvercommitAllowed`."""
    return is_native_resource(name) and not name.startswith(HUGE_PAGES_PREFIX)


def validate_resource_name(name: str, path: str, errors: FieldErrorList) -> bool:
    """Validate that a resource name is standard or fully qualified; return whether it is."""
    if problem := formats.qualified_name_error(name):
        errors.invalid(path, name, problem)
    elif (
        "/" not in name
        and name not in _STANDARD_RESOURCES
        and not name.removeprefix("requests.").startswith(HUGE_PAGES_PREFIX)
    ):
        errors.invalid(path, name, "must be a standard resource type or fully qualified")
    else:
        return True
    return False


def validate_pod_level_resource_name(name: str, path: str, errors: FieldErrorList) -> None:
    """Validate a resource name in the pod-level `spec.resources`."""
    is_valid = validate_resource_name(name, path, errors)
    if is_valid and name not in _CPU_AND_MEMORY and not name.startswith(HUGE_PAGES_PREFIX):
        errors.unsupported(path, name, ("cpu", HUGE_PAGES_PREFIX, "memory"))


def validate_container_resource_name(name: str, path: str, errors: FieldErrorList) -> None:
    """Validate a resource name in a container's requests or limits."""
    if name in _CONTAINER_RESOURCES:
        return
    validate_resource_name(name, path, errors)
    if "/" not in name:
        if not name.startswith(HUGE_PAGES_PREFIX):
            errors.invalid(path, name, "must be a standard resource for containers")
    elif not is_native_resource(name) and not is_extended_resource(name):
        errors.invalid(path, name, "doesn't follow extended resource name standard")


def validate_quantity(name: str, value: str, path: str, errors: FieldErrorList) -> None:
    """Validate that a quantity is not negative, and is an integer for countable resources."""
    quantity = parse_quantity(value)
    if quantity.nano < 0:
        errors.invalid(path, value, NOT_NEGATIVE)
    is_countable = is_extended_resource(name) if "/" in name else name in _OBJECT_COUNT_RESOURCES
    if is_countable and quantity.milli_value % 1000:
        errors.invalid(path, value, "must be an integer")


def validate_resource_requirements(
    resources: ResourceRequirements,
    path: str,
    errors: FieldErrorList,
    validate_name: Callable[[str, str, FieldErrorList], object] = validate_container_resource_name,
) -> None:
    """Validate the requests and limits of a container or pod."""
    limits, requests = resources.get("limits", {}), resources.get("requests", {})
    has_huge_pages = False
    for section, quantities in (("limits", limits), ("requests", requests)):
        for name, quantity in quantities.items():
            field_path = f"{path}.{section}[{name}]"
            validate_name(name, field_path, errors)
            validate_quantity(name, quantity, field_path, errors)
            if name.startswith(HUGE_PAGES_PREFIX):
                has_huge_pages = True
                _validate_huge_page_size_multiple(name, quantity, field_path, errors)
    for name, quantity in requests.items():
        if name in limits:
            _validate_request_against_limit(name, quantity, limits[name], path, errors)
        elif name not in _CONTAINER_RESOURCES and not _is_overcommit_allowed(name):
            errors.required(f"{path}.limits", "Limit must be set for non overcommitable resources")
    if has_huge_pages and _CPU_AND_MEMORY.isdisjoint((*limits, *requests)):
        errors.forbidden(path, "HugePages require cpu or memory")


def _validate_request_against_limit(
    name: str, request: str, limit: str, path: str, errors: FieldErrorList
) -> None:
    """Validate that a request is at most its limit, or equal to it for resources such as GPUs."""
    request_nano, limit_nano = parse_quantity(request).nano, parse_quantity(limit).nano
    if request_nano != limit_nano and not _is_overcommit_allowed(name):
        errors.invalid(f"{path}.requests", request, f"must be equal to {name} limit of {limit}")
    elif request_nano > limit_nano:
        detail = f"must be less than or equal to {name} limit of {limit}"
        errors.invalid(f"{path}.requests", request, detail)


def _validate_huge_page_size_multiple(
    name: str, quantity: str, path: str, errors: FieldErrorList
) -> None:
    try:
        size = parse_quantity(name.removeprefix(HUGE_PAGES_PREFIX)).value
    except ValueError:
        size = 0
    if size <= 0 or parse_quantity(quantity).value % size:
        errors.invalid(path, quantity, f"{quantity} is not positive integer multiple of {name}")
