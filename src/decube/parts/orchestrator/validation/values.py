"""Checks of single values, in Kubernetes' words."""

from __future__ import annotations

import ipaddress
import re
import socket
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.field_errors import NOT_NEGATIVE

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from decube.parts.orchestrator.model.field_errors import FieldErrors
PORT_RANGE: Final = "must be between 1 and 65535, inclusive"
_PORT_MAX: Final = 65535
_PORT_NAME_MAX: Final = 15
_ID_MAX: Final = 2**31 - 1
_MODE_MAX: Final = 0o777
_PORT_NAME_RULES: Final = (
    (r"[-a-z0-9]+", "must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)"),
    (r".*[a-z].*", "must contain at least one letter (a-z)"),
    (r"(?!.*--).*", "must not contain consecutive hyphens"),
    (r"(?!-)(.*[^-])?", "must not begin or end with a hyphen"),
)


def check_form(value: str, form: Callable[[str], str], field: str, causes: FieldErrors) -> None:
    """Check a text with a function of `formats`."""
    if fault := form(value):
        causes.invalid(field, value, fault)


def check_name(
    value: str | None, form: Callable[[str], str], field: str, causes: FieldErrors
) -> None:
    """Check a text that cannot be empty."""
    if value:
        check_form(value, form, field, causes)
    else:
        causes.required(field)


def check_choice(
    value: str | None, choices: Collection[str], field: str, causes: FieldErrors, missing: str = ""
) -> None:
    """Check that a value is one of the choices. `missing` says more if there is none."""
    if not value:
        causes.required(field, missing)
    elif value not in choices:
        causes.unsupported(field, value, choices)


def check_port(number: int, field: str, causes: FieldErrors) -> None:
    """Check the number of a port."""
    if not 1 <= number <= _PORT_MAX:
        causes.invalid(field, number, PORT_RANGE)


def check_port_name(name: str, field: str, causes: FieldErrors) -> None:
    """Check the name of a container's port."""
    if len(name) > _PORT_NAME_MAX:
        causes.invalid(field, name, f"must be no more than {_PORT_NAME_MAX} bytes")
        return
    for pattern, fault in _PORT_NAME_RULES:
        if not re.fullmatch(pattern, name, re.DOTALL):
            causes.invalid(field, name, fault)


def check_port_reference(port: int | str, field: str, causes: FieldErrors) -> None:
    """Check a port that is given as its number or name."""
    if isinstance(port, int):
        check_port(port, field, causes)
    else:
        check_port_name(port, field, causes)


def check_not_negative(
    item: dict[str, Any], names: tuple[str, ...], at: str, causes: FieldErrors
) -> None:
    """Check numbers of an object."""
    for name in names:
        if (item.get(name) or 0) < 0:
            causes.invalid(f"{at}.{name}", item[name], NOT_NEGATIVE)


def check_ids(item: dict[str, Any], names: tuple[str, ...], at: str, causes: FieldErrors) -> None:
    """Check the ids of users and groups in an object."""
    for name in names:
        if name in item:
            check_id(item[name], f"{at}.{name}", causes)


def check_id(number: int, field: str, causes: FieldErrors) -> None:
    """Check the id of a user or group."""
    if not 0 <= number <= _ID_MAX:
        causes.invalid(field, number, f"must be between 0 and {_ID_MAX}, inclusive")


def check_mode(item: dict[str, Any], name: str, at: str, causes: FieldErrors) -> None:
    """Check the permissions of files."""
    mode = item.get(name)
    if mode is not None and not 0 <= mode <= _MODE_MAX:
        text = "must be a number between 0 and 0777 (octal), both inclusive"
        causes.invalid(f"{at}.{name}", mode, text)


def check_ip(text: str, field: str, causes: FieldErrors) -> None:
    """Check an IP address."""
    if fault := ip_fault(text):
        causes.invalid(field, text, fault)


def ip_fault(text: str) -> str:
    """Return what is wrong with an IP address, "" if nothing is."""
    with suppress(OSError, ValueError):
        # Each report about a pod has some, and the module takes a hundred times as long.
        socket.inet_pton(socket.AF_INET, text)
        return ""
    try:
        found = ipaddress.ip_address(text)
    except ValueError:
        if re.fullmatch(r"\d{1,9}(\.\d{1,9}){3}", text, re.ASCII) and all(
            int(part) <= 255  # noqa: PLR2004 - a byte
            for part in text.split(".")
        ):
            return "must not have leading 0s"
        return "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"
    if isinstance(found, ipaddress.IPv6Address) and found.ipv4_mapped:
        return "must not be an IPv4-mapped IPv6 address"
    return ""


def check_cidr(text: str, field: str, causes: FieldErrors) -> None:
    """Check a range of IP addresses."""
    address, _, length = text.partition("/")
    try:
        found = ipaddress.ip_network((address, int(length)), strict=False)
    except ValueError:
        example = "(e.g. 10.9.8.0/24 or 2001:db8::/64)"
        causes.invalid(field, text, f"must be a valid CIDR value, {example}")
        return
    if found.network_address != ipaddress.ip_address(address):
        causes.invalid(field, text, "must not have bits set beyond the prefix length")


def check_relative_path(path: str, field: str, causes: FieldErrors) -> None:
    """Check a path that has to stay in its directory."""
    if path.startswith("/"):
        causes.invalid(field, path, "must be a relative path")
    check_no_way_up(path, field, causes)


def check_file_path(path: str, field: str, causes: FieldErrors) -> None:
    """Check the path of a file in a volume, where names with `..` at the start are reserved."""
    check_relative_path(path, field, causes)
    if path.startswith("..") and not path.startswith("../"):
        causes.invalid(field, path, "must not start with '..'")


def check_no_way_up(path: str, field: str, causes: FieldErrors) -> None:
    """Check that a path does not contain the parent directory."""
    if ".." in path.split("/"):
        causes.invalid(field, path, "must not contain '..'")
