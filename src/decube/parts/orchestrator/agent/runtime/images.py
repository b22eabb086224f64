"""Gets the images of containers, as their policies want it."""

from __future__ import annotations

import base64
import binascii
import re
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Final

import msgspec

from decube.containers.types import RegistryAuth
from decube.kit.errors import DecubeError
from decube.parts.orchestrator.agent.pods.sync import Blocked

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.containers.client import ContainerRuntime
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.agent.events import Events
    from decube.parts.orchestrator.agent.references import References
    from decube.parts.orchestrator.model.metadata import Object

_FIRST_S, _LONGEST_S = 10.0, 300.0
_DOUBLINGS_MAX: Final = 5
_REPEATED: Final = re.compile(r'failed to (?:pull and unpack image|resolve reference) "[^"]*": ')
_DOCKER_HUB: Final = "docker.io"


class ImageKeeper:
    """Fetches images. After a failure, the next try comes later each time."""

    def __init__(
        self, runtime: ContainerRuntime, references: References, events: Events, clock: Clock
    ) -> None:
        self._runtime = runtime
        self._references = references
        self._events = events
        self._clock = clock
        self._failures: dict[str, dict[str, tuple[int, float, str]]] = {}
        """By pod and image: another pod can have the right login."""

    def forget(self, uid: str) -> None:
        """Forget the failures of a pod that is gone."""
        self._failures.pop(uid, None)

    async def ensure(self, pod: Object, container: Object) -> None:
        """Have the image of a container. Raises `Blocked`."""
        name, image = container["name"], container["image"]
        policy = container.get("imagePullPolicy", "IfNotPresent")
        is_present = await self._runtime.images.find(image) is not None
        if policy == "Never" and not is_present:
            text = f'Container image "{image}" is not present with pull policy of Never'
            self._events.record(pod, "ErrImageNeverPull", text, container=name, is_warning=True)
            raise Blocked(name, ("ErrImageNeverPull", text), _FIRST_S)
        if is_present and policy != "Always":
            text = f'Container image "{image}" already present on machine'
            self._events.record(pod, "Pulled", text, container=name)
            return
        if policy != "Never":
            await self._pull(pod, name, image)

    async def _pull(self, pod: Object, name: str, image: str) -> None:
        known = self._failures.setdefault(pod["metadata"]["uid"], {})
        failures, again_s, fault = known.get(image, (0, 0.0, ""))
        left_s = again_s - self._clock.monotonic_s()
        if left_s > 0:
            text = f'Back-off pulling image "{image}": {fault}'
            self._events.record(pod, "BackOff", text, container=name)
            raise Blocked(name, ("ImagePullBackOff", text), left_s)
        self._events.record(pod, "Pulling", f'Pulling image "{image}"', container=name)
        try:
            await self._fetch(pod, image)
        except DecubeError as error:
            pause_s = min(_FIRST_S * 2 ** min(failures, _DOUBLINGS_MAX), _LONGEST_S)
            reason = _REPEATED.sub("", error.message)
            known[image] = (failures + 1, self._clock.monotonic_s() + pause_s, reason)
            text = f'failed to pull image "{image}": {reason}'
            self._events.record(pod, "Failed", text, container=name, is_warning=True)
            raise Blocked(name, ("ErrImagePull", text), pause_s) from error
        known.pop(image, None)
        text = f'Successfully pulled image "{image}"'
        self._events.record(pod, "Pulled", text, container=name)

    async def _fetch(self, pod: Object, image: str) -> None:
        """Fetch an image with one of the logins that the pod has for its registry."""
        logins: list[RegistryAuth | None] = list(await self._logins(pod, image))
        for login in logins[:-1]:
            try:
                return await self._runtime.images.pull(image, login)
            except DecubeError:
                continue
        return await self._runtime.images.pull(image, logins[-1] if logins else None)

    async def _logins(self, pod: Object, image: str) -> list[RegistryAuth]:
        found: list[RegistryAuth] = []
        for reference in pod["spec"].get("imagePullSecrets", ()):
            place = (pod["metadata"]["namespace"], reference["name"])
            secret = await self._references.source("secret", place, is_optional=True)
            found += logins_in(secret.get("data") or {}, registry_of(image))
        return found


def registry_of(image: str) -> str:
    """Return the registry that an image comes from."""
    first, slash, _ = image.partition("/")
    is_host = slash and ("." in first or ":" in first or first == "localhost")
    return first if is_host else _DOCKER_HUB


def logins_in(data: Mapping[str, str], registry: str) -> list[RegistryAuth]:
    """Return the logins for a registry in a Secret, which has a Docker configuration."""
    try:
        if text := data.get(".dockerconfigjson"):
            servers = msgspec.json.decode(base64.b64decode(text)).get("auths", {})
        elif text := data.get(".dockercfg"):
            servers = msgspec.json.decode(base64.b64decode(text))
        else:
            return []
    except (msgspec.DecodeError, binascii.Error, AttributeError):
        return []
    found = []
    for server, login in servers.items():
        host = server.removeprefix("https://").removeprefix("http://").partition("/")[0]
        if _matches(host, registry) or (
            registry == _DOCKER_HUB and host.endswith(f".{_DOCKER_HUB}")
        ):
            known = {name: str(login.get(name, "")) for name in ("username", "password", "auth")}
            found.append(RegistryAuth(**known, identity_token=str(login.get("identitytoken", ""))))
    return found


def _matches(pattern: str, registry: str) -> bool:
    """Return whether a host such as `*.example.com` stands for a registry."""
    wanted, found = pattern.split("."), registry.split(".")
    return len(wanted) == len(found) and all(map(fnmatchcase, found, wanted))
