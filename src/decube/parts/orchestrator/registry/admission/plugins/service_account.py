"""The ServiceAccount admission plugin: adds the account's token and `imagePullSecrets` to a pod."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.errors import forbidden
from decube.parts.orchestrator.model.kinds import PODS, SERVICE_ACCOUNTS
from decube.parts.orchestrator.model.pods import MIRROR_ANNOTATION
from decube.parts.orchestrator.model.service_accounts import ROOT_CA_CONFIG_MAP
from decube.parts.orchestrator.validation.metadata import generate_name

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import (
        ObjectFieldSelector,
        Pod,
        PodSpec,
        ServiceAccount,
        Volume,
        VolumeMount,
        VolumeProjection,
    )
    from decube.parts.orchestrator.registry.cache.listers import ObjectLister

_DEFAULT_ACCOUNT: Final = "default"
_DEFAULT_ACCOUNT_WAIT_S: Final = 2.0
"""How long a pod in a new namespace waits for the controller to create the default account."""

_TOKEN_VOLUME: Final = "kube-api-access-"  # noqa: S105 - the start of a name
_TOKEN_PATH: Final = "/var/run/secrets/kubernetes.io/serviceaccount"  # noqa: S105 - a directory
_TOKEN_EXPIRATION_S: Final = 3607


async def admit_service_account(pod: Pod, listers: ObjectLister | None) -> None:
    """Give a pod its ServiceAccount's name, token and pull secrets. Raises `StatusError`."""
    metadata, spec = pod["metadata"], pod["spec"]
    if MIRROR_ANNOTATION in metadata.get("annotations", {}):
        if spec.get("serviceAccountName"):
            message = "a mirror pod may not reference service accounts"
            raise forbidden(PODS, metadata.get("name", ""), message)
        return
    if not spec.get("serviceAccountName"):
        spec["serviceAccountName"] = spec["serviceAccount"] = _DEFAULT_ACCOUNT
    account: ServiceAccount = (
        {} if listers is None else await _require_service_account(pod, listers)
    )
    wants_token = account.get("automountServiceAccountToken", True)
    if spec.get("automountServiceAccountToken", wants_token):
        _mount_service_account_token(spec)
    if secrets := account.get("imagePullSecrets"):
        spec["imagePullSecrets"] = spec.get("imagePullSecrets") or [*secrets]


async def _require_service_account(pod: Pod, listers: ObjectLister) -> ServiceAccount:
    metadata, name = pod["metadata"], pod["spec"]["serviceAccountName"]
    namespace = metadata["namespace"]
    wait_s = _DEFAULT_ACCOUNT_WAIT_S if name == _DEFAULT_ACCOUNT else 0.0
    account = await listers.get_from_cache_or_store(
        SERVICE_ACCOUNTS, namespace, name, wait_s=wait_s
    )
    if account is None:
        message = (
            f"error looking up service account {namespace}/{name}: "
            f'serviceaccount "{name}" not found'
        )
        raise forbidden(PODS, metadata.get("name", ""), message)
    return account


def _mount_service_account_token(spec: PodSpec) -> None:
    """Mount a projected token volume into each container that has no mount at its path."""
    volumes = spec.get("volumes", [])
    names = (volume["name"] for volume in volumes)
    existing = next((name for name in names if name.startswith(_TOKEN_VOLUME)), "")
    name = existing or generate_name(_TOKEN_VOLUME)
    is_used = False
    for container in (*spec.get("initContainers", ()), *(spec["containers"] or ())):
        mounts = container.get("volumeMounts", [])
        if all(mount["mountPath"] != _TOKEN_PATH for mount in mounts):
            mount: VolumeMount = {"name": name, "readOnly": True, "mountPath": _TOKEN_PATH}
            container["volumeMounts"] = [*mounts, mount]
            is_used = True
    if is_used and not existing:
        spec["volumes"] = [*volumes, _build_token_volume(name)]


def _build_token_volume(name: str) -> Volume:
    namespace: ObjectFieldSelector = {"apiVersion": "v1", "fieldPath": "metadata.namespace"}
    sources: list[VolumeProjection] = [
        {"serviceAccountToken": {"expirationSeconds": _TOKEN_EXPIRATION_S, "path": "token"}},
        {"configMap": {"name": ROOT_CA_CONFIG_MAP, "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": namespace}]}},
    ]
    return {"name": name, "projected": {"sources": sources, "defaultMode": 0o644}}
