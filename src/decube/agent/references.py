"""Reads the API objects that pods reference: ConfigMaps, Secrets, tokens, claims and more."""

from __future__ import annotations

import asyncio
import base64
from typing import TYPE_CHECKING, Final, NamedTuple, TypedDict

from decube.kit.errors import NotFound, Unavailable
from decube.kube.kinds import (
    CLUSTER_TRUST_BUNDLES,
    CONFIG_MAPS,
    CSI_DRIVERS,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    RUNTIME_CLASSES,
    SECRETS,
    SERVICE_ACCOUNTS,
    VOLUME_ATTACHMENTS,
)
from decube.kube.metadata import ObjectKey, key_of, name_of, namespace_of, uid_of
from decube.kube.volumes import is_volume_bound_to_claim

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from datetime import datetime

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.informer import SharedInformer
    from decube.kit.clock import Clock
    from decube.kube.api import (
        ClusterTrustBundle,
        ConfigMap,
        CSIDriver,
        PersistentVolume,
        PersistentVolumeClaim,
        Pod,
        Secret,
        Service,
        TokenRequest,
        TokenRequestSpec,
        VolumeAttachment,
    )

CACHE_REFRESH_S_MAX: Final = 5.0
"""A container restarts with the values of its last start if the API server takes longer."""
_SERVICES_WAIT_S_MAX: Final = 10.0
_TOKEN_REFRESH_FRACTION: Final = 0.8
"""A token is replaced after this fraction of its lifetime."""
_TOKEN_AGE_S_MAX: Final = 24 * 3600


class PodConfigError(NotFound):
    """A pod references a missing object, or needs a feature that this node does not support."""


class ConfigMapOrSecretReference(TypedDict, total=False):
    """The fields shared by all references to a ConfigMap or Secret, such as `SecretEnvSource`."""

    name: str
    optional: bool


class ServiceAccountToken(NamedTuple):
    """A token from a `TokenRequest`, and its `expirationTimestamp`."""

    token: str
    expiration_timestamp: str


class ClaimWithBoundVolume(NamedTuple):
    """A PersistentVolumeClaim and the PersistentVolume that is bound to it."""

    claim: PersistentVolumeClaim
    volume: PersistentVolume


class PodReferencedObjectReader:
    """Reads the API objects that pods reference, such as Secrets, ConfigMaps and claims.

    Caches only Services and tokens. All coroutines raise `DecubeError`.
    """

    def __init__(
        self,
        api: KubernetesClient,
        services: SharedInformer[Service],
        allocatable: Mapping[str, str],
        clock: Clock,
    ) -> None:
        self.allocatable = allocatable
        """The node's `status.allocatable`, for the downward API."""
        self._api = api
        self._clock = clock
        self._tokens: dict[str, dict[tuple[str, int], tuple[ServiceAccountToken, datetime]]] = {}
        """Each token with the time of its request, by pod uid, then audience and lifetime."""
        self._services = services

    async def get_config_map(
        self, namespace: str, reference: ConfigMapOrSecretReference
    ) -> ConfigMap:
        """Return a ConfigMap, or {} if it is optional and missing. Raises `PodConfigError`."""
        try:
            return await self._api.get(CONFIG_MAPS, namespace, reference.get("name", ""))
        except NotFound as error:
            if reference.get("optional"):
                return {}
            raise PodConfigError(error.message) from error

    async def get_secret(self, namespace: str, reference: ConfigMapOrSecretReference) -> Secret:
        """Return a Secret, or {} if it is optional and missing. Raises `PodConfigError`."""
        try:
            return await self._api.get(SECRETS, namespace, reference.get("name", ""))
        except NotFound as error:
            if reference.get("optional"):
                return {}
            raise PodConfigError(error.message) from error

    async def get_decoded_secret_data(self, key: ObjectKey | None) -> dict[str, str]:
        """Return a Secret's decoded `data`, {} if no Secret is named. Raises `PodConfigError`."""
        if key is None:
            return {}
        namespace, name = key
        data = (await self.get_secret(namespace, {"name": name})).get("data") or {}
        decoded = {}
        for field, value in data.items():
            try:
                decoded[field] = base64.b64decode(value).decode()
            except UnicodeDecodeError:
                raise PodConfigError(
                    f'the key "{field}" of the secret {namespace}/{name} is not UTF-8 text, '
                    "which CSI drivers need"
                ) from None  # The cause quotes a byte of the secret.
        return decoded

    async def get_service_account_token(
        self, pod: Pod, audience: str, expiration_s: int
    ) -> ServiceAccountToken:
        """Return a service account token bound to a pod, like the kubelet's `token.Manager`."""
        tokens, now = self._tokens.setdefault(uid_of(pod), {}), self._clock.now()
        if (audience, expiration_s) in tokens and not self.token_requires_refresh(
            pod, audience, expiration_s
        ):
            return tokens[audience, expiration_s][0]
        spec: TokenRequestSpec = {
            "expirationSeconds": expiration_s,
            "boundObjectRef": {
                "kind": "Pod",
                "apiVersion": "v1",
                "name": name_of(pod),
                "uid": uid_of(pod),
            },
        }
        if audience:
            spec["audiences"] = [audience]
        account = pod["spec"].get("serviceAccountName", "default")
        path = SERVICE_ACCOUNTS.path(namespace_of(pod), account, "token")
        issued: TokenRequest = await self._api.call("POST", path, {"spec": spec})
        status = issued["status"]
        token = ServiceAccountToken(status["token"], status["expirationTimestamp"])
        tokens[audience, expiration_s] = (token, now)
        return token

    def token_requires_refresh(self, pod: Pod, audience: str, expiration_s: int) -> bool:
        """Return whether a token that was issued should be replaced, like `requiresRefresh`."""
        if (issued := self._tokens.get(uid_of(pod), {}).get((audience, expiration_s))) is None:
            return False
        # Tokens expire by the wall clock, so a jump in either direction refreshes them.
        age_s = (self._clock.now() - issued[1]).total_seconds()
        return not 0 <= age_s < min(_TOKEN_REFRESH_FRACTION * expiration_s, _TOKEN_AGE_S_MAX)

    def forget_tokens_of_pod(self, uid: str) -> None:
        """Drop the cached tokens of a pod that has ended."""
        self._tokens.pop(uid, None)

    async def list_cluster_trust_bundles(self, field_selector: str) -> list[ClusterTrustBundle]:
        """Return the ClusterTrustBundles that match a field selector."""
        return (await self._api.list(CLUSTER_TRUST_BUNDLES, {"fieldSelector": field_selector}))[0]

    async def get_bound_claim_and_volume(self, namespace: str, name: str) -> ClaimWithBoundVolume:
        """Return a claim with its PersistentVolume. Raises `Unavailable` unless they are bound."""
        claim = await self._api.get(PERSISTENT_VOLUME_CLAIMS, namespace, name)
        if not (volume_name := claim["spec"].get("volumeName")):
            raise Unavailable(f"the claim {name} has no volume yet")
        volume = await self._api.get(PERSISTENT_VOLUMES, "", volume_name)
        if not is_volume_bound_to_claim(volume, claim):
            raise Unavailable(f"the volume {volume_name} belongs to another claim than {name}")
        return ClaimWithBoundVolume(claim, volume)

    async def mark_claim_resize_finished(self, claim: PersistentVolumeClaim, size: str) -> None:
        """Set a claim's capacity and clear its resize conditions, like `MarkFSResizeFinished`."""
        status, resizing = claim["status"], ("Resizing", "FileSystemResizePending")
        conditions = [
            condition
            for condition in status.get("conditions", ())
            if condition["type"] not in resizing
        ]
        changes: dict[str, object] = {
            "capacity": {"storage": size},
            "conditions": conditions or None,
        }
        if "allocatedResourceStatuses" in status:
            changes["allocatedResourceStatuses"] = {"storage": None}
        precondition = {"resourceVersion": claim["metadata"]["resourceVersion"]}
        patch = {"metadata": precondition, "status": changes}
        await self._api.patch(PERSISTENT_VOLUME_CLAIMS, *key_of(claim), patch, "status")

    async def get_runtime_class_handler(self, pod: Pod) -> str:
        """Return the `handler` of a pod's RuntimeClass, "" if it has none."""
        if not (name := pod["spec"].get("runtimeClassName")):
            return ""
        return (await self._api.get(RUNTIME_CLASSES, "", name))["handler"]

    async def get_csi_driver(self, name: str) -> CSIDriver | None:
        """Return the CSIDriver object of a driver, None if it has none."""
        try:
            return await self._api.get(CSI_DRIVERS, "", name)
        except NotFound:
            return None

    async def get_volume_attachment_or_empty(self, name: str) -> VolumeAttachment:
        """Return a VolumeAttachment, or an empty object if it does not exist yet."""
        try:
            return await self._api.get(VOLUME_ATTACHMENTS, "", name)
        except NotFound:
            return {"metadata": {}}

    async def wait_until_services_are_listed(self) -> None:
        """Wait for the informer's first list, like `serviceHasSynced`. Raises `Unavailable`."""
        try:
            async with asyncio.timeout(_SERVICES_WAIT_S_MAX):
                await self._services.wait_until_synced()
        except TimeoutError:
            raise Unavailable("the Services have not been listed yet") from None

    def list_services(self, namespace: str) -> Iterator[Service]:
        """Yield the Services of a namespace."""
        for (service_namespace, _), service in self._services.objects.items():
            if service_namespace == namespace:
                yield service
