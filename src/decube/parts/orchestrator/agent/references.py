"""Reads the objects that pods refer to."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kit.errors import NotFound, Unavailable
from decube.parts.orchestrator.model.kinds import (
    CONFIG_MAPS,
    CSI_DRIVERS,
    PERSISTENT_VOLUME_CLAIMS,
    PERSISTENT_VOLUMES,
    RUNTIME_CLASSES,
    SECRETS,
    SERVICE_ACCOUNTS,
    VOLUME_ATTACHMENTS,
)
from decube.parts.orchestrator.model.volumes import is_bound_to

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from datetime import datetime

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.informer import SharedInformer
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.metadata import Object

_SOURCES: Final = {
    "configMap": CONFIG_MAPS,
    "secret": SECRETS,
}
_TOKENS_MAX: Final = 10_000
_RENEWED: Final = 0.8
"""The share of its time after which a token is replaced."""


class NotConfigured(NotFound):
    """A pod refers to something that does not exist yet."""


class Token(NamedTuple):
    """A token of a service account, and when it expires."""

    text: str
    expires: str


class Claimed(NamedTuple):
    """A claim and its persistent volume."""

    claim: Object
    volume: Object


class References:
    """ConfigMaps and Secrets as they are now, and all Services."""

    def __init__(
        self,
        api: KubernetesClient,
        services: SharedInformer,
        allocatable: Mapping[str, str],
        clock: Clock,
    ) -> None:
        self.allocatable = allocatable
        """What the node has for pods."""
        self._api = api
        self._clock = clock
        self._tokens: dict[tuple[str, str], tuple[Token, datetime]] = {}
        self._services = services

    async def source(self, kind: str, place: tuple[str, str], *, is_optional: bool) -> Object:
        """Return a `configMap` or `secret`, {} if it is optional and missing.

        Raises `NotConfigured`, and other `DecubeError`s.
        """
        try:
            found: Object = await self._api.call("GET", _SOURCES[kind].path(*place))
        except NotFound as error:
            if is_optional:
                return {}
            raise NotConfigured(error.message) from error
        return found

    async def token(self, pod: Object, audience: str, seconds: int) -> Token:
        """Return a token of a pod's service account, a new one after most of its time."""
        metadata = pod["metadata"]
        place = (metadata["uid"], audience)
        now = self._clock.now()
        token, issued_at = self._tokens.get(place, (None, now))
        # By the wall clock, like the token's own times: a jump in either direction renews it.
        if token is not None and 0 <= (now - issued_at).total_seconds() < _RENEWED * seconds:
            return token
        name = pod["spec"].get("serviceAccountName", "default")
        about = {
            "kind": "Pod",
            "apiVersion": "v1",
            "name": metadata["name"],
            "uid": metadata["uid"],
        }
        spec = {"expirationSeconds": seconds, "boundObjectRef": about}
        if audience:
            spec["audiences"] = [audience]
        path = SERVICE_ACCOUNTS.path(metadata["namespace"], name, "token")
        made = await self._api.call("POST", path, {"spec": spec})
        token = Token(made["status"]["token"], made["status"]["expirationTimestamp"])
        if len(self._tokens) >= _TOKENS_MAX:
            self._tokens.clear()
        self._tokens[place] = (token, now)
        return token

    async def claimed(self, namespace: str, claim: str) -> Claimed:
        """Return a claim with its persistent volume. Raises `DecubeError`."""
        found = await self._api.call("GET", PERSISTENT_VOLUME_CLAIMS.path(namespace, claim))
        if not (name := found["spec"].get("volumeName")):
            raise Unavailable(f"the claim {claim} has no volume yet")
        volume: Object = await self._api.call("GET", PERSISTENT_VOLUMES.path(name=name))
        if not is_bound_to(volume, found):
            raise Unavailable(f"the volume {name} belongs to another claim than {claim}")
        return Claimed(found, volume)

    async def note_size(self, claim: Object, size: str) -> None:
        """Note in a claim that its volume has reached a size. Raises `DecubeError`."""
        metadata, status = claim["metadata"], claim["status"]
        growing = ("Resizing", "FileSystemResizePending")
        left = [one for one in status.get("conditions", ()) if one["type"] not in growing]
        change: dict[str, Any] = {"capacity": {"storage": size}, "conditions": left or None}
        if "allocatedResourceStatuses" in status:
            change["allocatedResourceStatuses"] = {"storage": None}
        version = {"resourceVersion": metadata["resourceVersion"]}
        patch = {"metadata": version, "status": change}
        await self._api.patch(
            PERSISTENT_VOLUME_CLAIMS, metadata["namespace"], metadata["name"], patch, "status"
        )

    async def handler_of(self, pod: Object) -> str:
        """Return the handler of a pod's RuntimeClass, "" without one. Raises `DecubeError`."""
        if not (name := pod["spec"].get("runtimeClassName")):
            return ""
        return str((await self._api.call("GET", RUNTIME_CLASSES.path(name=name)))["handler"])

    async def csi_driver(self, name: str) -> Object | None:
        """Return what is known of a CSI driver. Not all have an object."""
        try:
            found: Object = await self._api.call("GET", CSI_DRIVERS.path(name=name))
        except NotFound:
            return None
        return found

    async def attachment(self, name: str) -> Object:
        """Return the VolumeAttachment of a volume, an empty one if there is none yet."""
        try:
            found: Object = await self._api.call("GET", VOLUME_ATTACHMENTS.path(name=name))
        except NotFound:
            return {"metadata": {}}
        return found

    async def secret_texts(self, place: tuple[str, str]) -> dict[str, str]:
        """Return the values of a Secret. Raises `NotConfigured`, and other `DecubeError`s."""
        found = await self.source("secret", place, is_optional=False)
        data = found.get("data") or {}
        return {name: base64.b64decode(text).decode() for name, text in data.items()}

    def services(self, namespace: str) -> Iterator[Object]:
        """Return the Services of a namespace."""
        for (place, _), service in self._services.objects.items():
            if place == namespace:
                yield service
