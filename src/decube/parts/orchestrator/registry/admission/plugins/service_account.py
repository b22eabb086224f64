"""ServiceAccount: each pod has an account, with its secrets for images and a token for the API."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.errors import forbidden
from decube.parts.orchestrator.model.kinds import PODS, SERVICE_ACCOUNTS
from decube.parts.orchestrator.validation.metadata import generate_name

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.listers import Listers

_DEFAULT: Final = "default"
_DEFAULT_S_MAX: Final = 2.0
"""How long a pod in a new namespace waits for the account that a controller creates."""
_MIRROR: Final = "kubernetes.io/config.mirror"
_TOKEN_VOLUME: Final = "kube-api-access-"  # noqa: S105 - the start of a name
_TOKEN_PATH: Final = "/var/run/secrets/kubernetes.io/serviceaccount"  # noqa: S105 - a directory
_TOKEN_S: Final = 3607


async def use_account(pod: Object, known: Listers | None) -> None:
    """Complete a pod from its account. Raises `Refused`."""
    metadata, spec = pod["metadata"], pod["spec"]
    if _MIRROR in metadata.get("annotations", {}):
        if spec.get("serviceAccountName"):
            text = "a mirror pod may not reference service accounts"
            raise forbidden(PODS, metadata.get("name", ""), text)
        return
    if not spec.get("serviceAccountName"):
        spec["serviceAccountName"] = spec["serviceAccount"] = _DEFAULT
    account = {} if known is None else await _account(pod, known)
    wants_token = account.get("automountServiceAccountToken", True)
    if spec.get("automountServiceAccountToken", wants_token):
        _mount_token(spec)
    if secrets := account.get("imagePullSecrets"):
        spec["imagePullSecrets"] = spec.get("imagePullSecrets") or [*secrets]


async def _account(pod: Object, known: Listers) -> Object:
    metadata, name = pod["metadata"], pod["spec"]["serviceAccountName"]
    namespace = metadata["namespace"]
    wait_s = _DEFAULT_S_MAX if name == _DEFAULT else 0.0
    account = await known.get(SERVICE_ACCOUNTS, namespace, name, wait_s=wait_s)
    if account is None:
        text = (
            f"error looking up service account {namespace}/{name}: "
            f'serviceaccount "{name}" not found'
        )
        raise forbidden(PODS, metadata.get("name", ""), text)
    return account


def _mount_token(spec: Object) -> None:
    """Mount a volume with a token of the service account into all containers without one."""
    volumes = spec.get("volumes", [])
    names = (volume["name"] for volume in volumes)
    existing = next((name for name in names if name.startswith(_TOKEN_VOLUME)), "")
    name = existing or generate_name(_TOKEN_VOLUME)
    is_used = False
    for container in (*spec.get("initContainers", ()), *(spec["containers"] or ())):
        mounts = container.get("volumeMounts", [])
        if all(mount["mountPath"] != _TOKEN_PATH for mount in mounts):
            mount = {"name": name, "readOnly": True, "mountPath": _TOKEN_PATH}
            container["volumeMounts"] = [*mounts, mount]
            is_used = True
    if is_used and not existing:
        spec["volumes"] = [*volumes, _token_volume(name)]


def _token_volume(name: str) -> dict[str, Any]:
    namespace = {"apiVersion": "v1", "fieldPath": "metadata.namespace"}
    sources = [
        {"serviceAccountToken": {"expirationSeconds": _TOKEN_S, "path": "token"}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": namespace}]}},
    ]
    return {"name": name, "projected": {"sources": sources, "defaultMode": 0o644}}
