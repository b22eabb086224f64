"""ConfigMaps and Secrets."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Final

from decube.kit.json_documents import decode_json
from decube.parts.orchestrator.model.field_errors import IMMUTABLE
from decube.parts.orchestrator.registry.strategies.base import Data
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_BYTES_MAX: Final = 1024 * 1024
_FIXED: Final = "field is immutable when `immutable` is set"
_ACCOUNT: Final = "kubernetes.io/service-account.name"
# The keys that a Secret of a type must have.
_KEYS: Final = {
    "kubernetes.io/dockercfg": (".dockercfg",),
    "kubernetes.io/dockerconfigjson": (".dockerconfigjson",),
    "kubernetes.io/ssh-auth": ("ssh-privatekey",),
    "kubernetes.io/tls": ("tls.crt", "tls.key"),
}


class ConfigMaps(Data):
    """The rules of ConfigMaps."""

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the keys and the size."""
        texts, files = item.get("data", {}), item.get("binaryData", {})
        _check_keys(texts, "data", causes)
        _check_keys(files, "binaryData", causes)
        for key in texts.keys() & files.keys():
            causes.invalid(f"data[{key}]", key, "duplicate of key present in binaryData")
        if sum(len(text.encode()) for text in texts.values()) + _size(files) > _BYTES_MAX:
            causes.too_long("", _BYTES_MAX)

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that a fixed ConfigMap stays."""
        _check_fixed(item, before, ("data", "binaryData"), causes)


class Secrets(Data):
    """The rules of Secrets."""

    def set_defaults(self, item: Object) -> None:
        """Add the plain texts to the data."""
        item.setdefault("type", "Opaque")
        if texts := item.pop("stringData", None):
            encoded = {key: base64.b64encode(text.encode()).decode() for key, text in texts.items()}
            item["data"] = {**item.get("data", {}), **encoded}

    def validate(self, item: Object, causes: FieldErrors) -> None:
        """Check the keys, also those that the type needs."""
        data, kind = item.get("data", {}), item["type"]
        _check_keys(data, "data", causes)
        if _size(data) > _BYTES_MAX:
            causes.too_long("data", _BYTES_MAX)
        for key in _KEYS.get(kind, ()):
            if key not in data:
                causes.required(f"data[{key}]")
            elif key.startswith(".docker"):
                _check_json(data[key], f"data[{key}]", causes)
        if kind == "kubernetes.io/basic-auth" and not data.keys() & {"username", "password"}:
            causes.required("data[username]")
            causes.required("data[password]")
        if kind == "kubernetes.io/service-account-token" and not (
            item["metadata"].get("annotations", {}).get(_ACCOUNT)
        ):
            causes.required(f"metadata.annotations[{_ACCOUNT}]")

    def validate_transition(self, item: Object, before: Object, causes: FieldErrors) -> None:
        """Check that the type stays, and all data of a fixed Secret."""
        if item["type"] != before["type"]:
            causes.invalid("type", item["type"], IMMUTABLE)
        _check_fixed(item, before, ("data",), causes)


def _check_keys(data: dict[str, str], field: str, causes: FieldErrors) -> None:
    for key in data:
        if fault := formats.data_key(key):
            causes.invalid(f"{field}[{key}]", key, fault)


def _size(data: dict[str, str]) -> int:
    """Return how many bytes values in base64 have."""
    return sum(len(text) * 3 // 4 - text.count("=", -2) for text in data.values())


def _check_json(text: str, field: str, causes: FieldErrors) -> None:
    try:
        is_object = isinstance(decode_json(base64.b64decode(text))[0], dict)
    except ValueError:
        is_object = False
    if not is_object:
        causes.invalid(field, "<secret contents redacted>", "the value is not a JSON object")


def _check_fixed(item: Object, before: Object, names: tuple[str, ...], causes: FieldErrors) -> None:
    if not before.get("immutable"):
        return
    if not item.get("immutable"):
        causes.forbidden("immutable", _FIXED)
    for name in names:
        if item.get(name) != before.get(name):
            causes.forbidden(name, _FIXED)
