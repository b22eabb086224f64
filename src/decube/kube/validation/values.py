"""Validation of single values: enums, ports, IDs, IP addresses, file paths and percentages."""

from __future__ import annotations

import ipaddress
import re
import socket
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from decube.kit.net.addresses import PORT_MAX
from decube.kit.net.ip_families import ip_family_of
from decube.kube.field_errors import NOT_NEGATIVE, FieldErrorList

_PORT_NAME_MAX: Final = 15
_ID_MAX: Final = 2**31 - 1
_MODE_MAX: Final = 0o777
_PORT_NAME_RULES: Final = (
    (r"[-a-z0-9]+", "must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)"),
    (r".*[a-z].*", "must contain at least one letter (a-z)"),
    (r"(?!.*--).*", "must not contain consecutive hyphens"),
    (r"(?!-)(.*[^-])?", "must not begin or end with a hyphen"),
)
IntOrPercent = int | str | None
_PERCENT: Final = re.compile("[0-9]+%", re.ASCII)
_PERCENT_FORMAT: Final = (
    "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or "
    "'93%', regex used for validation is '[0-9]+%')"
)
_PERCENT_MAX: Final = 100


def validate_string_format(
    value: str, format_check: Callable[[str], str], path: str, errors: FieldErrorList
) -> None:
    """Add a field error if `format_check`, such as `dns_label_error`, rejects a string."""
    if problem := format_check(value):
        errors.invalid(path, value, problem)


def validate_required_string_format(
    value: str | None, format_check: Callable[[str], str], path: str, errors: FieldErrorList
) -> None:
    """Add a field error if a string is empty or does not have the given format."""
    if not value:
        errors.required(path)
    elif problem := format_check(value):
        errors.invalid(path, value, problem)


def validate_enum(
    value: str | None,
    allowed: Collection[str],
    path: str,
    errors: FieldErrorList,
    required_detail: str = "",
) -> None:
    """Validate that a string is set and is one of the `allowed` values."""
    if not value:
        errors.required(path, required_detail)
    elif value not in allowed:
        errors.unsupported(path, value, allowed)


def validate_port(port: int, path: str, errors: FieldErrorList) -> None:
    """Validate that a port number is between 1 and 65535, like `IsValidPortNum`."""
    if not 1 <= port <= PORT_MAX:
        errors.invalid(path, port, f"must be between 1 and {PORT_MAX}, inclusive")


def validate_port_name(name: str, path: str, errors: FieldErrorList) -> None:
    """Validate a named port, like `IsValidPortName`."""
    if len(name) > _PORT_NAME_MAX:
        errors.invalid(path, name, f"must be no more than {_PORT_NAME_MAX} bytes")
        return
    for pattern, problem in _PORT_NAME_RULES:
        if not re.fullmatch(pattern, name, re.DOTALL):
            errors.invalid(path, name, problem)


def validate_port_number_or_name(port: int | str, path: str, errors: FieldErrorList) -> None:
    """Validate a port that is given by number or by name, like `ValidatePortNumOrName`."""
    if isinstance(port, int):
        validate_port(port, path, errors)
    else:
        validate_port_name(port, path, errors)


def validate_non_negative_fields(
    struct: Mapping[str, Any], fields: tuple[str, ...], path: str, errors: FieldErrorList
) -> None:
    """Validate that the named integer fields are not negative, like `ValidateNonnegativeField`."""
    for field in fields:
        if (struct.get(field) or 0) < 0:
            errors.invalid(f"{path}.{field}", struct[field], NOT_NEGATIVE)


def validate_unix_id_fields(
    struct: Mapping[str, Any], fields: tuple[str, ...], path: str, errors: FieldErrorList
) -> None:
    """Validate the named fields, where they are set, as Unix user or group IDs."""
    for field in fields:
        if field in struct:
            validate_unix_id(struct[field], f"{path}.{field}", errors)


def validate_unix_id(unix_id: int, path: str, errors: FieldErrorList) -> None:
    """Validate a Unix user or group ID, like `IsValidUserID`."""
    if not 0 <= unix_id <= _ID_MAX:
        errors.invalid(path, unix_id, f"must be between 0 and {_ID_MAX}, inclusive")


def validate_file_mode(
    struct: Mapping[str, Any], field: str, path: str, errors: FieldErrorList
) -> None:
    """Validate that a field, if it is set, holds permission bits between 0 and 0777."""
    mode = struct.get(field)
    if mode is not None and not 0 <= mode <= _MODE_MAX:
        detail = "must be a number between 0 and 0777 (octal), both inclusive"
        errors.invalid(f"{path}.{field}", mode, detail)


def validate_ip(address: str, path: str, errors: FieldErrorList) -> None:
    """Validate an IP address."""
    if problem := ip_address_error(address):
        errors.invalid(path, address, problem)


def is_valid_ipv4(address: str) -> bool:
    """Return whether a string is an IPv4 address, much faster than `ipaddress` can."""
    try:
        socket.inet_pton(socket.AF_INET, address)
    except OSError, ValueError:
        return False
    return True


def ip_address_error(address: str) -> str:
    """Return the error message for an IP address, "" if it is valid."""
    if is_valid_ipv4(address):
        return ""
    try:
        parsed = ipaddress.ip_address(_discard_ip_with_zone_id(address))
    except ValueError:
        if re.fullmatch(r"\d{1,9}(\.\d{1,9}){3}", address, re.ASCII) and all(
            int(octet) <= 255  # noqa: PLR2004 - a byte
            for octet in address.split(".")
        ):
            return "must not have leading 0s"
        return "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"
    if isinstance(parsed, ipaddress.IPv6Address) and parsed.ipv4_mapped:
        return "must not be an IPv4-mapped IPv6 address"
    return ""


def validate_cidr(cidr: str, path: str, errors: FieldErrorList) -> None:
    """Validate an IP range in CIDR notation."""
    address, _, length = cidr.partition("/")
    try:
        # `int` alone would also accept a sign, spaces and underscores.
        bits = int(length) if length.isascii() and length.isdigit() else -1
        network = ipaddress.ip_network((_discard_ip_with_zone_id(address), bits), strict=False)
    except ValueError:
        example = "(e.g. 10.9.8.0/24 or 2001:db8::/64)"
        errors.invalid(path, cidr, f"must be a valid CIDR value, {example}")
        return
    if network.network_address != ipaddress.ip_address(address):
        errors.invalid(path, cidr, "must not have bits set beyond the prefix length")


def validate_one_per_ip_family(
    addresses: Sequence[str], noun: str, path: str, errors: FieldErrorList
) -> None:
    """Validate that a list has at most one IPv4 and one IPv6 entry. `noun` names them in errors."""
    if len(addresses) > 1 and len(set(map(ip_family_of, addresses))) < len(addresses):
        errors.invalid(path, addresses, f"may specify no more than one {noun} for each IP family")


def _discard_ip_with_zone_id(address: str) -> str:
    """Return an IP unchanged, or "" if it has an IPv6 zone ID, as in `fe80::1%eth0`.

    Python's parser accepts zone IDs, but the Kubernetes API does not.
    """
    return "" if "%" in address else address


def validate_relative_path(file_path: str, path: str, errors: FieldErrorList) -> None:
    """Validate that a file path is relative and has no `..`, like `validateLocalDescendingPath`."""
    if file_path.startswith("/"):
        errors.invalid(path, file_path, "must be a relative path")
    validate_path_has_no_backsteps(file_path, path, errors)


def validate_volume_file_path(file_path: str, path: str, errors: FieldErrorList) -> None:
    """Validate the path of a projected file. Names that start with `..` are reserved."""
    validate_relative_path(file_path, path, errors)
    if file_path.startswith("..") and not file_path.startswith("../"):
        errors.invalid(path, file_path, "must not start with '..'")


def validate_path_has_no_backsteps(file_path: str, path: str, errors: FieldErrorList) -> None:
    """Validate that a file path has no `..` segment, like `validatePathNoBacksteps`."""
    if ".." in file_path.split("/"):
        errors.invalid(path, file_path, "must not contain '..'")


def enumerate_with_duplicate_flag[T: Hashable](
    values: Iterable[T],
) -> Iterator[tuple[int, T, bool]]:
    """Like `enumerate`, but also yield whether each value has occurred before."""
    seen: set[T] = set()
    for index, value in enumerate(values):
        yield index, value, value in seen
        seen.add(value)


def validate_int_or_percent(value: IntOrPercent, path: str, errors: FieldErrorList) -> None:
    """Validate a non-negative integer or percentage, like `ValidatePositiveIntOrPercent`."""
    if isinstance(value, str):
        if not _PERCENT.fullmatch(value):
            errors.invalid(path, value, _PERCENT_FORMAT)
    elif value is not None and value < 0:
        errors.invalid(path, value, NOT_NEGATIVE)


def validate_at_most_100_percent(value: IntOrPercent, path: str, errors: FieldErrorList) -> None:
    """Validate that a percentage is at most 100, like `IsNotMoreThan100Percent`."""
    if (
        isinstance(value, str)
        and _PERCENT.fullmatch(value)
        and get_int_or_percent_value(value) > _PERCENT_MAX
    ):
        errors.invalid(path, value, "must not be greater than 100%")


def get_int_or_percent_value(value: IntOrPercent) -> int:
    """Return the number in an int-or-percent value: 25 for 25 or "25%"; 0 if unset or malformed."""
    if isinstance(value, str):
        return int(value[:-1]) if _PERCENT.fullmatch(value) else 0
    return value or 0
