"""Redacts secrets from bodies, strings and URIs before they are logged. Pure.

Fields are masked by name, and strings by pattern: private keys, JWTs, and passwords in URLs and
options. That finds only known patterns, so `policy` never logs the body of a request for a secret.
"""

from __future__ import annotations

import re
from typing import Any, Final
from urllib.parse import unquote_plus

import msgspec
from msgspec import UNSET, UnsetType

MASK: Final = "********"
_ENCODER: Final = msgspec.json.Encoder()

_SECRET_NAME: Final = re.compile(
    r"passw(or)?d|passphrase|secret|authorization|credential|cookie|(private|api|access)key"
    r"|tokens?$",
)
_SECRET_TEXT: Final = re.compile(
    # Each alternative runs in linear time, because clients choose the input.
    r"""
    -----BEGIN[ ][A-Z ]*PRIVATE[ ]KEY-----.*          # also when the end is cut off
    | (?<![\w-])eyJ[\w-]{8,}+\.[\w.-]++               # a signed token (JWT)
    | \bdecube_[0-9a-f]{8,}+_[\w-]++                  # a token of DeCube
    | \bdecube_run_[0-9]++_\w++                       # the token of a run
    | \b(?:bearer|basic)\s++[\w.~+/=-]{8,}+
    | (?<=://)[^\s/@]++(?=@)                          # user and password in a URL
    | (?<![\w-])--?[\w-]*(?:password|passwd|secret|token|key)[= ]\S++
    """,
    re.VERBOSE | re.IGNORECASE | re.DOTALL,
)
_OMITTED: Final = frozenset({"managedFields", "kubectl.kubernetes.io/last-applied-configuration"})
"""Fields that repeat the object. The second is a string that contains its secrets."""


def redact_body(body: bytes) -> msgspec.Raw | UnsetType:
    """Return a JSON body without secrets. A body that is not JSON is replaced by its size."""
    if not body:
        return UNSET
    try:
        return msgspec.Raw(_ENCODER.encode(_mask_secrets(msgspec.json.decode(body))))
    except msgspec.DecodeError, RecursionError:
        return msgspec.Raw(b'{"bytes":%d}' % len(body))


def redact_text(text: str) -> str:
    """Return a string with known secret patterns masked."""
    return _SECRET_TEXT.sub(MASK, text)


def redact_uri(uri: str) -> str:
    """Return a path and query with known secrets masked, such as in the command of an `exec`."""
    path, mark, query = uri.partition("?")
    parameters, previous = [], ""
    for parameter in query.split("&") if query else ():
        name, _, encoded = parameter.partition("=")
        value = unquote_plus(encoded)
        # Each argument of a command is a parameter: `--password` and its value, or `TOKEN=value`.
        variable, is_assignment, _ = value.partition("=")
        is_secret = (
            is_secret_name(name)
            or not redact_text(f"{previous} {value}").endswith(f" {value}")
            or (name == "command" and is_assignment and is_secret_name(variable))
        )
        parameters.append(f"{name}={MASK}" if is_secret else parameter)
        previous = value
    return f"{redact_text(path)}{mark}{'&'.join(parameters)}"


def _mask_secrets(value: Any) -> Any:  # noqa: ANN401 - what JSON holds
    if isinstance(value, str):
        return redact_text(value)
    if isinstance(value, list):
        return [_mask_secrets(child) for child in value]
    if not isinstance(value, dict):
        return value
    masked = {
        name: MASK if child and is_secret_name(name) else _mask_secrets(child)
        for name, child in value.items()
        if name not in _OMITTED
    }
    # An environment variable: {"name": "DB_PASSWORD", "value": "..."}
    if isinstance(name := value.get("name"), str) and "value" in masked and is_secret_name(name):
        masked["value"] = MASK
    return masked


def is_secret_name(name: str) -> bool:
    """Return whether the name of a field or variable says that its value is a secret."""
    return _SECRET_NAME.search(name.replace("_", "").replace("-", "").lower()) is not None
