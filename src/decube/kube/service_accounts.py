"""How ServiceAccounts get their credentials: token Secrets, and the token volume of pods."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.kube.api import ObjectFieldSelector, Volume, VolumeProjection

TOKEN_SECRET_TYPE: Final = "kubernetes.io/service-account-token"  # noqa: S105 - not a secret
ACCOUNT_NAME_ANNOTATION: Final = "kubernetes.io/service-account.name"
ACCOUNT_UID_ANNOTATION: Final = "kubernetes.io/service-account.uid"
ROOT_CA_CONFIG_MAP: Final = "kube-root-ca.crt"
_TOKEN_EXPIRATION_S: Final = 3607


def build_token_volume(name: str) -> Volume:
    """Return the projected volume with a pod's token, the root CA and the pod's namespace."""
    namespace: ObjectFieldSelector = {"apiVersion": "v1", "fieldPath": "metadata.namespace"}
    sources: list[VolumeProjection] = [
        {"serviceAccountToken": {"expirationSeconds": _TOKEN_EXPIRATION_S, "path": "token"}},
        {"configMap": {"name": ROOT_CA_CONFIG_MAP, "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": namespace}]}},
    ]
    return {"name": name, "projected": {"sources": sources, "defaultMode": 0o644}}


_UNNAMED_TOKEN_VOLUME: Final = build_token_volume("")


def is_token_volume(volume: Volume) -> bool:
    """Return whether a volume is the standard projected service account token volume.

    Ignores the volume's name. Callers can skip defaulting and validation of such a volume's source.
    """
    return {**volume, "name": ""} == _UNNAMED_TOKEN_VOLUME
