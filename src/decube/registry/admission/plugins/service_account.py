"""The ServiceAccount admission plugin: adds the account's token and `imagePullSecrets` to a pod."""

from __future__ import annotations

from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, TypedDict

import msgspec

from decube.kit.text import GO_TRUE_SPELLINGS
from decube.kube.errors import forbidden
from decube.kube.kinds import NAMESPACES, PODS, SERVICE_ACCOUNTS
from decube.kube.metadata import is_terminating, name_or_generate_name
from decube.kube.pods import (
    MIRROR_ANNOTATION,
    init_and_regular_containers,
    objects_referenced_by_pod,
    projected_volume_sources,
)
from decube.kube.service_accounts import build_token_volume
from decube.kube.validation.metadata import generate_name

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.api import Pod, PodSpec, ServiceAccount, VolumeMount
    from decube.registry.cache.listers import ObjectLister

_DEFAULT_ACCOUNT: Final = "default"
_DEFAULT_ACCOUNT_WAIT_S: Final = 2.0
"""How long a pod in a new namespace waits for the controller to create the default account."""

_ENFORCE_ANNOTATION: Final = "kubernetes.io/enforce-mountable-secrets"
_TOKEN_VOLUME: Final = "kube-api-access-"  # noqa: S105 - the start of a name
_TOKEN_PATH: Final = "/var/run/secrets/kubernetes.io/serviceaccount"  # noqa: S105 - a directory
_MOUNT_PATH: Final = itemgetter("mountPath")


class _PartialObjectMeta(TypedDict, total=False):
    annotations: Any


class _PartialServiceAccount(TypedDict, total=False):
    """The fields of a ServiceAccount that affect its pods. Decoding skips all others."""

    automountServiceAccountToken: Any
    imagePullSecrets: Any
    metadata: _PartialObjectMeta
    secrets: Any


_ACCOUNT_DECODER: Final = msgspec.json.Decoder(_PartialServiceAccount)


async def admit_service_account(pod: Pod, listers: ObjectLister | None) -> None:
    """Give a pod its ServiceAccount's name, token and pull secrets. Raises `StatusError`."""
    metadata, spec = pod["metadata"], pod["spec"]
    if MIRROR_ANNOTATION in metadata.get("annotations", {}):
        if spec.get("serviceAccountName"):
            message = "a mirror pod may not reference service accounts"
            raise forbidden(PODS, name_or_generate_name(pod), message)
        # A mirror pod has no account that could limit its Secrets.
        if any(resource == "secrets" for resource, _, _ in objects_referenced_by_pod(pod)):
            message = "a mirror pod may not reference secrets"
            raise forbidden(PODS, name_or_generate_name(pod), message)
        if any("serviceAccountToken" in source for source in projected_volume_sources(pod)):
            message = "a mirror pod may not use ServiceAccountToken volume projections"
            raise forbidden(PODS, name_or_generate_name(pod), message)
        return
    if not spec.get("serviceAccountName"):
        spec["serviceAccountName"] = spec["serviceAccount"] = _DEFAULT_ACCOUNT
    account: _PartialServiceAccount | ServiceAccount
    if listers is None:
        account = {}
    elif row := await listers.get_raw_from_cache_or_store(
        SERVICE_ACCOUNTS, metadata["namespace"], spec["serviceAccountName"]
    ):
        account = _ACCOUNT_DECODER.decode(row.value)
    else:
        account = await _wait_for_service_account(pod, listers)
    wants_token = account.get("automountServiceAccountToken", True)
    if spec.get("automountServiceAccountToken", wants_token):
        _mount_service_account_token(spec)
    if secrets := account.get("imagePullSecrets"):
        spec["imagePullSecrets"] = spec.get("imagePullSecrets") or [*secrets]
    _enforce_mountable_secrets(pod, spec, account)


async def validate_ephemeral_container_secrets(pod: Pod, listers: ObjectLister) -> None:
    """Limit ephemeral containers to the account's mountable Secrets. Raises `StatusError`."""
    if pod["spec"].get("serviceAccountName"):
        added: PodSpec = {"ephemeralContainers": pod["spec"].get("ephemeralContainers", [])}
        _enforce_mountable_secrets(pod, added, await _wait_for_service_account(pod, listers))


def _enforce_mountable_secrets(
    pod: Pod, spec: PodSpec, account: _PartialServiceAccount | ServiceAccount
) -> None:
    """With `enforce-mountable-secrets`, reject Secrets that the ServiceAccount does not list."""
    annotations = account["metadata"].get("annotations") if "metadata" in account else None
    if not annotations or annotations.get(_ENFORCE_ANNOTATION) not in GO_TRUE_SPELLINGS:
        return
    pull_secrets = (
        (f"imagePullSecrets[{index}].name", secret.get("name", ""))
        for index, secret in enumerate(spec.get("imagePullSecrets", ()))
    )
    for noun, references, listed in (
        ("secret", _secret_references(spec), account.get("secrets")),
        ("imagePullSecret", pull_secrets, account.get("imagePullSecrets")),
    ):
        allowed = {secret.get("name", "") for secret in listed or ()}
        for field, name in references:
            if name not in allowed:
                message = (
                    f'{field}="{name}" is not allowed because service account '
                    f"{pod['spec']['serviceAccountName']} does not reference that {noun}"
                )
                raise forbidden(PODS, name_or_generate_name(pod), message)


def _secret_references(spec: PodSpec) -> Iterator[tuple[str, str]]:
    """Yield each Secret reference in volumes, `env` and `envFrom`, as (description, name)."""
    for volume in spec.get("volumes", ()):
        if "secret" in volume:
            yield "volume with secret.secretName", volume["secret"].get("secretName", "")
    for noun, containers in (
        ("init container", spec.get("initContainers")),
        ("container", spec.get("containers")),
        ("ephemeral container", spec.get("ephemeralContainers")),
    ):
        for container in containers or ():
            prefix, suffix = f"{noun} {container['name']} with", "referencing secret.secretName"
            for variable in container.get("env", ()):
                if key := variable.get("valueFrom", {}).get("secretKeyRef"):
                    yield f"{prefix} envVar {variable['name']} {suffix}", key.get("name", "")
            for source in container.get("envFrom", ()):
                if secret := source.get("secretRef"):
                    yield f"{prefix} envFrom {suffix}", secret.get("name", "")


async def _wait_for_service_account(pod: Pod, listers: ObjectLister) -> ServiceAccount:
    """Return a pod's ServiceAccount, waiting briefly for `default` to be created.

    Raises a 403 `StatusError` if the ServiceAccount does not exist.
    """
    metadata, name = pod["metadata"], pod["spec"]["serviceAccountName"]
    namespace = metadata["namespace"]
    owner = await listers.get_from_cache_or_store(NAMESPACES, "", namespace)
    is_expected = name == _DEFAULT_ACCOUNT and owner is not None and not is_terminating(owner)
    wait_s = _DEFAULT_ACCOUNT_WAIT_S if is_expected else 0.0
    account = await listers.get_from_cache_or_store(
        SERVICE_ACCOUNTS, namespace, name, wait_s=wait_s
    )
    if account is None:
        message = (
            f"error looking up service account {namespace}/{name}: "
            f'serviceaccount "{name}" not found'
        )
        raise forbidden(PODS, name_or_generate_name(pod), message)
    return account


def _mount_service_account_token(spec: PodSpec) -> None:
    """Mount a projected token volume into each container that has no mount at its path."""
    volumes = spec.get("volumes", [])
    names = (volume["name"] for volume in volumes if volume["name"].startswith(_TOKEN_VOLUME))
    existing = next(names, "")
    name = existing or generate_name(_TOKEN_VOLUME)
    is_used = False
    for container in init_and_regular_containers(spec):
        mounts = container.get("volumeMounts", [])
        if _TOKEN_PATH not in map(_MOUNT_PATH, mounts):
            mount: VolumeMount = {"name": name, "readOnly": True, "mountPath": _TOKEN_PATH}
            container["volumeMounts"] = [*mounts, mount]
            is_used = True
    if is_used and not existing:
        spec["volumes"] = [*volumes, build_token_volume(name)]
