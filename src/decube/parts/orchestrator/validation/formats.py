"""The forms of names, labels and keys. Each check returns what is wrong, "" if nothing is.

The texts are those of Kubernetes, because programs and people search for them.
"""

from __future__ import annotations

import re
from typing import Final

LABEL_MAX: Final = 63
SUBDOMAIN_MAX: Final = 253


class Form:
    """A pattern with the text that explains it."""

    def __init__(self, pattern: str, rule: str, length_max: int, *examples: str) -> None:
        self._pattern = re.compile(pattern, re.ASCII)
        self._length_max = length_max
        shown = " or ".join(f"'{example}', " for example in examples)
        self._fault = f"{rule} (e.g. {shown}regex used for validation is '{pattern}')"

    def __call__(self, text: str) -> str:
        """Return what is wrong with a text."""
        if len(text.encode()) > self._length_max:
            return f"must be no more than {self._length_max} bytes"
        return "" if self._pattern.fullmatch(text) else self._fault


_LABEL: Final = "[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_WORD: Final = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]"
subdomain: Final = Form(
    rf"{_LABEL}(\.{_LABEL})*",
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or "
    "'.', and must start and end with an alphanumeric character",
    SUBDOMAIN_MAX,
    "example.com",
)
_dns_label: Final = Form(
    _LABEL,
    "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and "
    "must start and end with an alphanumeric character",
    LABEL_MAX,
    "my-name",
    "123-abc",
)


def dns_label(text: str) -> str:
    """Check a part of a domain name."""
    fault = _dns_label(text)
    return "must not contain dots" if fault and not subdomain(text) and "." in text else fault


service_label: Final = Form(
    "[a-z]([-a-z0-9]*[a-z0-9])?",
    "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an "
    "alphabetic character, and end with an alphanumeric character",
    LABEL_MAX,
    "my-name",
    "abc-123",
)
label_value: Final = Form(
    f"({_WORD})?",
    "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or "
    "'.', and must start and end with an alphanumeric character",
    LABEL_MAX,
    "MyValue",
    "my_value",
    "12345",
)
_name_part: Final = Form(
    _WORD,
    "name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end "
    "with an alphanumeric character",
    LABEL_MAX,
    "MyName",
    "my.name",
    "123-abc",
)
_data_key: Final = Form(
    "[-._a-zA-Z0-9]+",
    "a valid config key must consist of alphanumeric characters, '-', '_' or '.'",
    SUBDOMAIN_MAX,
    "key.name",
    "KEY_NAME",
    "key-name",
)


def qualified_name(text: str) -> str:
    """Check the key of a label or annotation, or the name of a finalizer: `PREFIX/NAME`."""
    prefix, slash, name = text.rpartition("/")
    if slash and not prefix:
        return "prefix part must be non-empty"
    if slash and (fault := subdomain(prefix)):
        return f"prefix part {fault}"
    if not name:
        return "name part must be non-empty"
    if len(name) > LABEL_MAX:
        return f"name part must be no more than {LABEL_MAX} bytes"
    return _name_part(name)


def data_key(text: str) -> str:
    """Check a key of a ConfigMap or Secret, which can become the name of a file."""
    if fault := _data_key(text):
        return fault
    if text in (".", ".."):
        return f"must not be '{text}'"
    return "must not start with '..'" if text.startswith("..") else ""


def path_segment(text: str) -> str:
    """Check a name that only has to fit into a URL, such as that of a Role."""
    if text in (".", ".."):
        return f"may not be '{text}'"
    found = next((mark for mark in "/%" if mark in text), "")
    return f"may not contain '{found}'" if found else ""
