"""Defaults and validates the IP families and cluster IPs of a Service.

`ipFamilyPolicy` says how many families a Service has, `ipFamilies` which ones, and `clusterIPs` has
one address for each. A client may set any of them; the rest follows from the cluster's families.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal

from decube.kit.net.ip_families import IP_FAMILIES, ip_family_of
from decube.kube.validation.values import (
    enumerate_with_duplicate_flag,
    validate_ip,
    validate_one_per_ip_family,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.api import ServiceSpec
    from decube.kube.field_errors import FieldErrorList

_SINGLE_STACK: Final = "SingleStack"
_REQUIRE_DUAL_STACK: Final = "RequireDualStack"
_POLICIES: Final = frozenset({_SINGLE_STACK, "PreferDualStack", _REQUIRE_DUAL_STACK})
_POLICY_PATH: Final = "spec.ipFamilyPolicy"
_IPS_PATH: Final = "spec.clusterIPs"
_IMMUTABLE: Final = "may not change once set"
_FIELDS_PER_FAMILY: Final[tuple[tuple[Literal["clusterIPs", "ipFamilies"], str, str], ...]] = (
    ("clusterIPs", "cluster IP", "cluster IPs"),
    ("ipFamilies", "IP family", "IP families"),
)


def default_and_validate_ip_families(
    spec: ServiceSpec, old: ServiceSpec, cluster_families: Sequence[str], errors: FieldErrorList
) -> None:
    """Default a Service's `ipFamilyPolicy` and `ipFamilies` in place, like `initIPFamilyFields`.

    `old` is the stored spec, empty on create. Validation errors are added to `errors`, which must
    be empty at the start.
    """
    # Such a Service has neither addresses nor pods, so it can have families that the cluster lacks.
    is_only_name = spec.get("clusterIP") == "None" and not spec.get("selector")
    default_policy = _REQUIRE_DUAL_STACK if is_only_name else _SINGLE_STACK
    policy = spec.setdefault("ipFamilyPolicy", old.get("ipFamilyPolicy", default_policy))
    _validate_ip_families_and_policy(spec, errors)
    _validate_cluster_ips(spec, errors)
    if errors:
        return
    _drop_second_family_if_single_stack(spec, old, errors)
    families = _infer_ip_families_from_cluster_ips(spec, cluster_families, errors)
    if errors:
        return
    available = IP_FAMILIES if is_only_name else cluster_families
    if policy == _REQUIRE_DUAL_STACK and len(available) == 1:
        detail = "this cluster is not configured for dual-stack services"
        errors.invalid(_POLICY_PATH, policy, detail)
    for index, family in enumerate(families):
        if family not in available:
            errors.invalid(f"spec.ipFamilies[{index}]", family, "not configured on this cluster")
    families = families or [cluster_families[0]]
    if policy != _SINGLE_STACK:
        families += [family for family in available if family not in families]
    spec["ipFamilies"] = families


def validate_ip_families_update(
    spec: ServiceSpec, old: ServiceSpec, errors: FieldErrorList
) -> None:
    """Validate that an update at most adds or removes the second cluster IP and IP family."""
    addresses, old_addresses = spec.get("clusterIPs", []), old.get("clusterIPs", [])
    for index, (address, old_address) in enumerate(zip(addresses, old_addresses, strict=False)):
        if address != old_address:
            errors.invalid(f"{_IPS_PATH}[{index}]", addresses, _IMMUTABLE)
    families = spec["ipFamilies"]
    is_headless = "None" in (*addresses, *old_addresses)
    if not is_headless and families[0] != old.get("ipFamilies", families)[0]:
        errors.invalid("spec.ipFamilies[0]", families, _IMMUTABLE)


def _validate_ip_families_and_policy(spec: ServiceSpec, errors: FieldErrorList) -> None:
    for index, family, is_repeated in enumerate_with_duplicate_flag(spec.get("ipFamilies", [])):
        if family not in IP_FAMILIES:
            errors.unsupported(f"spec.ipFamilies[{index}]", family, IP_FAMILIES)
        if is_repeated:
            errors.duplicate(f"spec.ipFamilies[{index}]", family)
    if spec["ipFamilyPolicy"] not in _POLICIES:
        errors.unsupported(_POLICY_PATH, spec["ipFamilyPolicy"], _POLICIES)


def _validate_cluster_ips(spec: ServiceSpec, errors: FieldErrorList) -> None:
    """Validate a Service's `clusterIPs`, like `ValidateServiceClusterIPsRelatedFields`."""
    addresses, first = spec.get("clusterIPs", []), spec.get("clusterIP", "")
    if first and addresses[:1] != [first]:
        errors.invalid(_IPS_PATH, addresses, "first value must match `clusterIP`")
    elif addresses and not first:
        errors.invalid(_IPS_PATH, addresses, "must be empty when `clusterIP` is not specified")
    if addresses == ["None"]:
        return
    error_count = len(errors)
    for index, address in enumerate(addresses):
        if (index, address) == (0, "None"):
            errors.invalid(_IPS_PATH, addresses, "'None' must be the first and only value")
        else:
            validate_ip(address, f"{_IPS_PATH}[{index}]", errors)
    are_ips = len(errors) == error_count
    if len(addresses) > len(IP_FAMILIES):
        errors.invalid(_IPS_PATH, addresses, "may only hold up to 2 values")
    elif are_ips:
        validate_one_per_ip_family(addresses, "IP", _IPS_PATH, errors)
    families = spec.get("ipFamilies", []) if are_ips else []
    for index, (address, family) in enumerate(zip(addresses, families, strict=False)):
        if family in IP_FAMILIES and family != ip_family_of(address):
            detail = f"expected an {family} value as indicated by `ipFamilies[{index}]`"
            errors.invalid(f"{_IPS_PATH}[{index}]", address, detail)


def _drop_second_family_if_single_stack(
    spec: ServiceSpec, old: ServiceSpec, errors: FieldErrorList
) -> None:
    """Drop a Service's second cluster IP and IP family when an update makes it `SingleStack`.

    Adds a field error if the number of IPs or families contradicts `ipFamilyPolicy`.
    """
    policy = spec["ipFamilyPolicy"]
    for field, singular, plural in _FIELDS_PER_FAMILY:
        values, old_values = spec.get(field, []), old.get(field, [])
        if policy != _SINGLE_STACK:
            if 0 < len(values) < len(old_values):
                detail = f"must be 'SingleStack' to release the secondary {singular}"
                errors.invalid(_POLICY_PATH, policy, detail)
        elif len(values) > 1 and values == old_values:
            spec[field] = values[:1]
        elif len(values) > 1:
            choices = "'RequireDualStack' or 'PreferDualStack'"
            detail = f"must be {choices} when multiple {plural} are specified"
            errors.invalid(_POLICY_PATH, policy, detail)


def _infer_ip_families_from_cluster_ips(
    spec: ServiceSpec, cluster_families: Sequence[str], errors: FieldErrorList
) -> list[str]:
    """Return `ipFamilies`, with missing entries inferred from the Service's `clusterIPs`."""
    families, addresses = list(spec.get("ipFamilies", ())), spec.get("clusterIPs", [])
    for index, address in enumerate(addresses):
        if address == "None" or index < len(families):
            continue
        if (family := ip_family_of(address)) in cluster_families:
            families.append(family)
        else:
            detail = f"{family} is not configured on this cluster"
            errors.invalid(f"{_IPS_PATH}[{index}]", addresses, detail)
    return families
