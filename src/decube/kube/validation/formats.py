"""The formats of names, labels and keys, like `k8s.io/apimachinery/pkg/util/validation`.

Each function returns an error message, or "" for a valid string. The messages are those of
Kubernetes, because programs and people search for them.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

LABEL_MAX: Final = 63
SUBDOMAIN_MAX: Final = 253
_CACHED_STRINGS_MAX: Final = 1024


class RegexFormatValidator:
    """A string format defined by a regular expression and a maximum length."""

    def __init__(self, pattern: str, description: str, length_max: int, *examples: str) -> None:
        self._pattern = re.compile(pattern, re.ASCII)
        self._length_max = length_max
        quoted = " or ".join(f"'{example}', " for example in examples)
        self._message = f"{description} (e.g. {quoted}regex used for validation is '{pattern}')"

    def __call__(self, value: str) -> str:
        """Return the error message for a string, "" if it is valid."""
        if len(value.encode()) > self._length_max:
            return f"must be no more than {self._length_max} bytes"
        return "" if self._pattern.fullmatch(value) else self._message


class _FormatValidationCache(dict[str, str]):
    """Looks up a string's format error. Caches only valid strings, as invalid ones can be huge."""

    def __init__(self, format_check: Callable[[str], str]) -> None:
        self._format_check = format_check

    def __missing__(self, value: str) -> str:
        if problem := self._format_check(value):
            return problem
        if len(self) >= _CACHED_STRINGS_MAX:
            self.clear()
        self[value] = ""
        return ""


def _memoize_format_validator(format_check: Callable[[str], str]) -> Callable[[str], str]:
    """Memoize a format validator for valid strings that recur, such as label keys.

    `lru_cache` would also keep invalid strings, which can be megabytes long.
    """
    return _FormatValidationCache(format_check).__getitem__


_LABEL: Final = "[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_QUALIFIED_NAME: Final = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]"
subdomain: Final = RegexFormatValidator(
    rf"{_LABEL}(\.{_LABEL})*",
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or "
    "'.', and must start and end with an alphanumeric character",
    SUBDOMAIN_MAX,
    "example.com",
)
_dns_label: Final = RegexFormatValidator(
    _LABEL,
    "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and "
    "must start and end with an alphanumeric character",
    LABEL_MAX,
    "my-name",
    "123-abc",
)


def dns_label_error(value: str) -> str:
    """Return why a string is not an RFC 1123 label, or "". Like `IsDNS1123Label`."""
    problem = _dns_label(value)
    return "must not contain dots" if problem and not subdomain(value) and "." in value else problem


dns_1035_label: Final = RegexFormatValidator(
    "[a-z]([-a-z0-9]*[a-z0-9])?",
    "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an "
    "alphabetic character, and end with an alphanumeric character",
    LABEL_MAX,
    "my-name",
    "abc-123",
)
_label_value: Final = RegexFormatValidator(
    f"({_QUALIFIED_NAME})?",
    "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or "
    "'.', and must start and end with an alphanumeric character",
    LABEL_MAX,
    "MyValue",
    "my_value",
    "12345",
)
label_value: Final = _memoize_format_validator(_label_value)
_name_part: Final = RegexFormatValidator(
    _QUALIFIED_NAME,
    "name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end "
    "with an alphanumeric character",
    LABEL_MAX,
    "MyName",
    "my.name",
    "123-abc",
)
condition_reason: Final = RegexFormatValidator(
    "[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?",
    "a condition reason must start with alphabetic character, optionally followed by a string of "
    "alphanumeric characters or '_,:', and must end with an alphanumeric character or '_'",
    1024,
    "my_name",
    "MY_NAME",
    "MyName",
    "ReasonA,ReasonB",
    "ReasonA:ReasonB",
)
_config_map_key: Final = RegexFormatValidator(
    "[-._a-zA-Z0-9]+",
    "a valid config key must consist of alphanumeric characters, '-', '_' or '.'",
    SUBDOMAIN_MAX,
    "key.name",
    "KEY_NAME",
    "key-name",
)


@_memoize_format_validator
def qualified_name_error(value: str) -> str:
    """Return why a string is not a valid `[PREFIX/]NAME`, or "". Like `IsQualifiedName`."""
    prefix, slash, name = value.rpartition("/")
    if slash and not prefix:
        return "prefix part must be non-empty"
    if slash and (problem := subdomain(prefix)):
        return f"prefix part {problem}"
    if not name:
        return "name part must be non-empty"
    if len(name) > LABEL_MAX:
        return f"name part must be no more than {LABEL_MAX} bytes"
    return _name_part(name)


@_memoize_format_validator
def config_map_key_error(value: str) -> str:
    """Return why a string is not a valid ConfigMap or Secret key, or "". Like `IsConfigMapKey`."""
    if problem := _config_map_key(value):
        return problem
    if value in (".", ".."):
        return f"must not be '{value}'"
    return "must not start with '..'" if value.startswith("..") else ""


def path_segment_error(value: str) -> str:
    """Return why a name cannot be a URL path segment, or "". Like `IsValidPathSegmentName`."""
    if value in (".", ".."):
        return f"may not be '{value}'"
    illegal = next((character for character in "/%" if character in value), "")
    return f"may not contain '{illegal}'" if illegal else ""


def domain_prefixed_path_error(value: str) -> str:
    """Return why a string is not like `acme.io/foo`, or "". Like `IsDomainPrefixedPath`."""
    domain, _, path = value.partition("/")
    if not domain or not path:
        return 'must be a domain-prefixed path (such as "acme.io/foo")'
    return subdomain(domain)
