"""Replaces the values of Secrets with digests, for the sandbox of a plan.

Equal values get equal digests, so a changed value is still a change. The key of the digests is
random and stays outside the sandbox, so they cannot confirm a guess.
"""

from __future__ import annotations

import hmac
import json
import secrets
from base64 import b64decode, b64encode
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from decube.kube.metadata import LAST_APPLIED_ANNOTATION
from decube.model.addons import sites
from decube.plans.types import Apply

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.metadata import Object
    from decube.plans.types import Change

_JSON_KEYS: Final = (".dockerconfigjson", ".dockercfg")
"""Validation parses their values."""
_PLAIN_ANNOTATIONS: Final = (
    "kubernetes.io/service-account.name",
    "kubernetes.io/service-account.uid",
)
"""Controllers need these. Tools copy whole manifests or tokens into others."""
_NOT_BASE64: Final = "?"


class SecretMask:
    """Masks the objects and the changes of one plan. An invalid value stays invalid."""

    def __init__(self) -> None:
        self._key = secrets.token_bytes(32)

    def apply(self, obj: Object) -> Object:
        """Return an object without secret values. Most objects are returned as they are."""
        if obj.get("kind") == "Secret" and "/" not in str(obj.get("apiVersion")).strip("/"):
            return self._mask_secret(obj)
        if obj.get("kind") == "ConfigMap" and _is_helm_release(obj):
            # With HELM_DRIVER=configmap, it has the manifests of the release's Secrets.
            release = self._digest(repr(obj["data"]["release"]).encode())
            return {**obj, "data": {**obj["data"], "release": release}}
        return obj

    def apply_to_changes(self, changes: Iterable[Change]) -> list[Change]:
        """Return changes without secret values."""
        return [
            replace(change, manifest=self.apply(change.manifest))
            if isinstance(change, Apply)
            else change
            for change in changes
        ]

    def _mask_secret(self, secret: Object) -> Object:
        masked = {name: secret[name] for name in ("apiVersion", "kind")}
        for name, value in secret.items():
            if name == "metadata" and isinstance(value, dict):
                masked[name] = self._mask_metadata(value)
            elif name in ("data", "stringData") and isinstance(value, dict):
                mask = self._mask_base64 if name == "data" else self._mask_text
                masked[name] = {key: mask(key, item) for key, item in value.items()}
            elif name in ("type", "immutable") or value is None:
                masked[name] = value
            else:
                masked.setdefault(name, "")  # A misspelt or malformed field has values too.
        return masked

    def _mask_metadata(self, metadata: Object) -> Object:
        if not isinstance(annotations := metadata.get("annotations"), dict):
            return metadata
        masked = {
            key: value if key in _PLAIN_ANNOTATIONS else self._mask_text("", value)
            for key, value in annotations.items()
            if key != LAST_APPLIED_ANNOTATION
        }
        others = {name: value for name, value in metadata.items() if name != "annotations"}
        return others | {"annotations": masked} if masked else others

    def _mask_base64(self, key: str, value: object) -> object:
        if not isinstance(value, str):
            return None if value is None else 0
        try:
            content = b64decode(value.replace("\r", "").replace("\n", ""), validate=True)
        except ValueError:
            return _NOT_BASE64
        return b64encode(self._mask(key, content).encode()).decode()

    def _mask_text(self, key: str, value: object) -> object:
        if not isinstance(value, str):
            return None if value is None else 0
        return self._mask(key, value.encode(errors="surrogatepass"))

    def _mask(self, key: str, content: bytes) -> str:
        if not content:
            return ""
        if key in _JSON_KEYS and _is_json_object(content):
            return json.dumps({"digest": self._digest(content)})
        if key in sites.USERS_KEYS and _is_list_of_users(content):
            return sites.hash_user(self._digest(content), "masked")
        return self._digest(content)

    def _digest(self, content: bytes) -> str:
        return "masked-" + hmac.digest(self._key, content, "sha256")[:16].hex()


def _is_helm_release(config_map: Object) -> bool:
    try:
        return config_map["metadata"]["labels"]["owner"] == "helm" and bool(
            config_map["data"]["release"]
        )
    except KeyError, TypeError:
        return False


def _is_json_object(content: bytes) -> bool:
    try:
        return isinstance(json.loads(content), dict)
    except ValueError, RecursionError:
        return False


def _is_list_of_users(content: bytes) -> bool:
    """Return whether the diagnosis of an Ingress would accept a value as its password."""
    try:
        return bool(sites.parse_users(content.decode()))
    except ValueError:
        return False
