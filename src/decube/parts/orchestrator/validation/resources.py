"""Amounts of resources, such as `cpu` and `memory`, that objects request or limit."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.field_errors import NOT_NEGATIVE
from decube.parts.orchestrator.model.quantities import Quantity, parse_quantity
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_MILLI: Final = 10**6
_HUGE_PAGES: Final = "hugepages-"
_COMPUTE: Final = frozenset({"cpu", "memory"})
_OF_CONTAINERS: Final = frozenset({"cpu", "memory", "ephemeral-storage"})
COUNTED: Final = frozenset(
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
"""The resources that are numbers of objects."""
OF_QUOTAS: Final = (
    COUNTED
    | _OF_CONTAINERS
    | {f"{kind}.{name}" for kind in ("requests", "limits") for name in _OF_CONTAINERS}
    | {"requests.storage"}
)
STANDARD: Final = OF_QUOTAS | {"storage"}


def round_amounts(amounts: dict[str, str] | None) -> None:
    """Round amounts up to thousandths, which is the smallest part that is ever counted."""
    for name, text in (amounts or {}).items():
        found = parse_quantity(text)
        if found.nano % _MILLI and amounts:
            amounts[name] = str(Quantity(-(-found.nano // _MILLI) * _MILLI, found.family))


def is_native(name: str) -> bool:
    """Return whether Kubernetes defines a resource, not a vendor."""
    return "/" not in name or "kubernetes.io/" in name


def _is_extended(name: str) -> bool:
    return (
        not is_native(name)
        and not name.startswith("requests.")
        and not formats.qualified_name(f"requests.{name}")
    )


def _is_divisible(name: str) -> bool:
    """Return whether containers can get less than they may use at most."""
    return is_native(name) and not name.startswith(_HUGE_PAGES)


def check_resource_name(name: str, field: str, causes: FieldErrors) -> bool:
    """Check the name of a resource of any kind; return whether it is valid."""
    if fault := formats.qualified_name(name):
        causes.invalid(field, name, fault)
    elif (
        "/" not in name
        and name not in STANDARD
        and not name.removeprefix("requests.").startswith(_HUGE_PAGES)
    ):
        causes.invalid(field, name, "must be a standard resource type or fully qualified")
    else:
        return True
    return False


def check_pod_resource(name: str, field: str, causes: FieldErrors) -> None:
    """Check the name of a resource that a pod can have as a whole."""
    is_valid = check_resource_name(name, field, causes)
    if is_valid and name not in _COMPUTE and not name.startswith(_HUGE_PAGES):
        causes.unsupported(field, name, (*sorted(_COMPUTE)[:1], _HUGE_PAGES, "memory"))


def check_container_resource(name: str, field: str, causes: FieldErrors) -> None:
    """Check the name of a resource that a container can have."""
    check_resource_name(name, field, causes)
    if "/" not in name:
        if name not in _OF_CONTAINERS and not name.startswith(_HUGE_PAGES):
            causes.invalid(field, name, "must be a standard resource for containers")
    elif not is_native(name) and not _is_extended(name):
        causes.invalid(field, name, "doesn't follow extended resource name standard")


def check_amount(name: str, text: str, field: str, causes: FieldErrors) -> None:
    """Check an amount of a resource."""
    found = parse_quantity(text)
    if found.nano < 0:
        causes.invalid(field, text, NOT_NEGATIVE)
    if found.milli % 1000 and (name in COUNTED or _is_extended(name)):
        causes.invalid(field, text, "must be an integer")


def check_requirements(
    resources: Object,
    at: str,
    causes: FieldErrors,
    validate_name: Callable[[str, str, FieldErrors], object] = check_container_resource,
) -> None:
    """Check the requests and limits of a container."""
    limits, requests = resources.get("limits", {}), resources.get("requests", {})
    for title, amounts in (("limits", limits), ("requests", requests)):
        for name, text in amounts.items():
            field = f"{at}.{title}[{name}]"
            validate_name(name, field, causes)
            check_amount(name, text, field, causes)
            if name.startswith(_HUGE_PAGES):
                _check_huge_pages(name, text, field, causes)
    for name, text in requests.items():
        _check_request(name, text, limits.get(name), at, causes)
    names = limits.keys() | requests.keys()
    if any(name.startswith(_HUGE_PAGES) for name in names) and not names & _COMPUTE:
        causes.forbidden(at, "HugePages require cpu or memory")


def _check_request(name: str, text: str, limit: str | None, at: str, causes: FieldErrors) -> None:
    """Compare a request with its limit."""
    if limit is None:
        if not _is_divisible(name):
            causes.required(f"{at}.limits", "Limit must be set for non overcommitable resources")
        return
    request_nano, limit_nano = parse_quantity(text).nano, parse_quantity(limit).nano
    if request_nano != limit_nano and not _is_divisible(name):
        causes.invalid(f"{at}.requests", text, f"must be equal to {name} limit of {limit}")
    elif request_nano > limit_nano:
        fault = f"must be less than or equal to {name} limit of {limit}"
        causes.invalid(f"{at}.requests", text, fault)


def _check_huge_pages(name: str, text: str, field: str, causes: FieldErrors) -> None:
    try:
        size = parse_quantity(name.removeprefix(_HUGE_PAGES)).value
    except ValueError:
        size = 0
    if size <= 0 or parse_quantity(text).value % size:
        causes.invalid(field, text, f"{text} is not positive integer multiple of {name}")
