"""Names and namespaces by DNS-1123, as in Kubernetes.

https://kubernetes.io/docs/concepts/overview/working-with-objects/names/
"""

from __future__ import annotations

import re
from typing import NewType

from decube.kit.errors import Invalid

Name = NewType("Name", str)
Namespace = NewType("Namespace", str)

NAMESPACE_DEFAULT = Namespace("default")
ALL_NAMESPACES = "*"
"""The namespace that requests use to mean all namespaces."""
TEAM_LABEL = "decube.io/team"
"""The label of a team's Namespace."""

LABEL_LENGTH_MAX = 63
SUBDOMAIN_LENGTH_MAX = 253

_LABEL = r"[a-z0-9](?:[-a-z0-9]*[a-z0-9])?"
LABEL_PATTERN = re.compile(_LABEL)
SUBDOMAIN_PATTERN = re.compile(rf"{_LABEL}(?:\.{_LABEL})*")

LABEL_RULE = (
    "lower case letters, digits and '-', starting and ending with a letter or digit, "
    f"at most {LABEL_LENGTH_MAX} characters"
)
SUBDOMAIN_RULE = (
    "lower case letters, digits, '-' and '.', each part starting and ending with a letter or "
    f"digit, at most {SUBDOMAIN_LENGTH_MAX} characters"
)
PATH_NAME_RULE = "any characters but '/' and '%', and not '.' or '..'"


def validate_name(text: str, field: str = "name") -> Name:
    """Return `text` as an object's name (a DNS-1123 subdomain) or raise `Invalid` for `field`."""
    validate_subdomain(text, field)
    return Name(text)


def validate_namespace(text: str, field: str = "namespace") -> Namespace:
    """Return `text` as a namespace (a DNS-1123 label) or raise `Invalid` for `field`."""
    if not text:
        raise Invalid(f"{field} is empty", field=field)
    if len(text) > LABEL_LENGTH_MAX or not LABEL_PATTERN.fullmatch(text):
        raise _invalid_name_error(text, field, f"a DNS-1123 label: {LABEL_RULE}")
    return Namespace(text)


def validate_subdomain(text: str, field: str) -> None:
    """Raise `Invalid` for `field` unless `text` is a DNS-1123 subdomain."""
    if not text:
        raise Invalid(f"{field} is empty", field=field)
    if len(text) > SUBDOMAIN_LENGTH_MAX or not SUBDOMAIN_PATTERN.fullmatch(text):
        raise _invalid_name_error(text, field, f"a DNS-1123 subdomain: {SUBDOMAIN_RULE}")


def validate_path_segment(text: str, field: str = "name") -> Name:
    """Return `text` as an RBAC name like `system:node`, a URL path segment, or raise `Invalid`."""
    if not text:
        raise Invalid(f"{field} is empty", field=field)
    if text in (".", "..") or "/" in text or "%" in text:
        raise _invalid_name_error(text, field, f"a name of this kind: {PATH_NAME_RULE}")
    return Name(text)


def _invalid_name_error(text: str, field: str, rule: str) -> Invalid:
    if text != text.strip():
        return Invalid(
            f"{field} {quoted(text)} starts or ends with a space: remove it", field=field
        )
    return Invalid(f"{field} {quoted(text)} is not {rule}", field=field)


def quoted(text: str, length_max: int = 80) -> str:
    """Quote a client's string for an error message: escaped, and truncated if it is long."""
    literal = ascii(text if len(text) <= length_max else text[:length_max])
    return literal if len(text) <= length_max else f"{literal}... ({len(text)} characters)"
