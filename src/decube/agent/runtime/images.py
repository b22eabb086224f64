"""Pulls container images according to `imagePullPolicy` and `imagePullSecrets`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent.references import CACHE_REFRESH_S_MAX
from decube.agent.runtime.state import ContainerStartError
from decube.cri.image_names import REFERENCE, pull_failure_reason
from decube.cri.registries.docker_config import find_credentials
from decube.cri.types import RegistryAuth
from decube.images.references import is_cluster_image, owning_namespaces
from decube.kit.errors import DecubeError, Unavailable
from decube.kube.docker.pods import ANONYMOUS_PULL
from decube.kube.metadata import annotations_of, namespace_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.agent.events import NodeEventRecorder
    from decube.agent.image_sources import ImageRegistryAndArchiveManager
    from decube.agent.references import PodReferencedObjectReader
    from decube.cri.client import ContainerRuntime
    from decube.cri.types import Image
    from decube.images.private import PrivateImages
    from decube.kit.clock import Clock
    from decube.kube.api import Container, ImageVolumeSource, Pod

_BACKOFF_INITIAL_S, _BACKOFF_MAX_S = 10.0, 300.0
_DOUBLINGS_MAX: Final = 5


class _PullBackoff(NamedTuple):
    """An image's pull failure count, last error, and next retry time on the monotonic clock."""

    failures: int = 0
    retry_at_s: float = 0.0
    last_error: str = ""


class ImageManager:
    """Pulls images, with exponential backoff after failures, like the kubelet's `ImageManager`."""

    def __init__(
        self,
        runtime: ContainerRuntime,
        sources: ImageRegistryAndArchiveManager,
        references: PodReferencedObjectReader,
        events: NodeEventRecorder,
        clock: Clock,
    ) -> None:
        self.private: PrivateImages | None = None
        self._runtime = runtime
        self._sources = sources
        self._references = references
        self._events = events
        self._clock = clock
        self._backoffs: dict[str, dict[str, _PullBackoff]] = {}
        """By pod uid and image: another pod may have valid credentials for the same image."""
        self._pull_secrets: dict[str, dict[str, Mapping[str, str]]] = {}
        """Their `data` by pod uid and name, for restarts while the API server is down."""

    def remove_pod(self, uid: str) -> None:
        """Drop the pull backoff and the pull Secrets of a removed pod."""
        self._pull_secrets.pop(uid, None)
        self._backoffs.pop(uid, None)

    def clear_all_pull_backoffs(self) -> list[str]:
        """Reset the backoff of all failed image pulls. Return the uids of the affected pods."""
        uids = [uid for uid, by_image in self._backoffs.items() if by_image]
        self._backoffs.clear()
        return uids

    async def ensure_image_exists(self, pod: Pod, container: Container) -> None:
        """Pull a container's image as `imagePullPolicy` requires. Raises `ContainerStartError`."""
        await self._pull_if_needed(pod, container)
        # An id, or a digest at another registry, also finds an image in the runtime's cache.
        name, image = container["name"], container["image"]
        found = await self._runtime.images.find(image)
        if found is not None and not _may_use(pod, image, found):
            message = f'Container image "{image}" belongs to another namespace'
            self._events.record_pod_event(pod, "Failed", message, container=name, is_warning=True)
            raise ContainerStartError(name, "ErrImagePull", message, _BACKOFF_MAX_S)

    async def _pull_if_needed(self, pod: Pod, container: Container) -> None:
        name, image = container["name"], container["image"]
        policy = container.get("imagePullPolicy", "IfNotPresent")
        is_present = await self._is_present(pod, image)
        if not is_present:  # The agent may have just started, and an archive may have the image.
            await self._sources.wait_for_initial_archive_import()
            is_present = await self._is_present(pod, image)
        if not is_present and not REFERENCE.fullmatch(image):
            message = f'Failed to apply default image tag "{image}": invalid reference format'
            self._events.record_pod_event(
                pod, "InspectFailed", message, container=name, is_warning=True
            )
            raise ContainerStartError(name, "InvalidImageName", message, _BACKOFF_MAX_S)
        if policy == "Never" and not is_present:
            message = f'Container image "{image}" is not present with pull policy of Never'
            self._events.record_pod_event(
                pod, "ErrImageNeverPull", message, container=name, is_warning=True
            )
            raise ContainerStartError(name, "ErrImageNeverPull", message, _BACKOFF_INITIAL_S)
        if is_cluster_image(image):
            await self._pull_image_with_backoff(pod, name, image, is_present=is_present)
            return
        if is_present and policy != "Always":
            message = f'Container image "{image}" already present on machine'
            self._events.record_pod_event(pod, "Pulled", message, container=name)
            return
        if policy != "Never":
            await self._pull_image_with_backoff(pod, name, image)
            if self.private and (pulled := await self._runtime.images.find(image)):
                await self.private.allow(namespace_of(pod), pulled)

    async def _is_present(self, pod: Pod, image: str) -> bool:
        if (found := await self._runtime.images.find(image)) is None:
            return False
        return self.private is None or await self.private.allows(namespace_of(pod), found)

    async def ensure_volume_image(self, pod: Pod, container: str, source: ImageVolumeSource) -> str:
        """Pull the image of an `image` volume, and return its id. Raises `ContainerStartError`."""
        reference, policy = source["reference"], source.get("pullPolicy", "IfNotPresent")
        await self.ensure_image_exists(
            pod, {"name": container, "image": reference, "imagePullPolicy": policy}
        )
        image = await self._runtime.images.find(reference)
        return reference if image is None else image.id

    async def _pull_image_with_backoff(
        self, pod: Pod, name: str, image: str, *, is_present: bool = False
    ) -> None:
        by_image = self._backoffs.setdefault(uid_of(pod), {})
        failures, retry_at_s, last_error = by_image.get(image, _PullBackoff())
        remaining_s = retry_at_s - self._clock.monotonic_s()
        if remaining_s > 0:
            message = f'Back-off pulling image "{image}": {last_error}'
            self._events.record_pod_event(pod, "BackOff", message, container=name)
            raise ContainerStartError(name, "ImagePullBackOff", message, remaining_s)
        self._events.record_pod_event(pod, "Pulling", f'Pulling image "{image}"', container=name)
        try:
            if is_cluster_image(image):
                namespace = namespace_of(pod)
                await self._sources.pull_cluster_image(namespace, image, is_present=is_present)
            else:
                credentials = find_credentials(await self.get_pull_secrets(pod), image)
                if credentials and ANONYMOUS_PULL in annotations_of(pod):
                    credentials.append(RegistryAuth())
                await self._sources.puller.pull(image, credentials)
        except DecubeError as error:
            backoff_s = min(_BACKOFF_INITIAL_S * 2 ** min(failures, _DOUBLINGS_MAX), _BACKOFF_MAX_S)
            reason = pull_failure_reason(error.message)
            by_image[image] = _PullBackoff(
                failures + 1, self._clock.monotonic_s() + backoff_s, reason
            )
            message = f'Failed to pull image "{image}": {reason}'
            self._events.record_pod_event(pod, "Failed", message, container=name, is_warning=True)
            raise ContainerStartError(name, "ErrImagePull", message, backoff_s) from error
        by_image.pop(image, None)
        message = f'Successfully pulled image "{image}"'
        self._events.record_pod_event(pod, "Pulled", message, container=name)

    async def get_pull_secrets(self, pod: Pod) -> list[Mapping[str, str]]:
        """Return the pull Secrets' data, like `getPullSecretsForPod`. Raises `DecubeError`."""
        cached = self._pull_secrets.setdefault(uid_of(pod), {})
        for reference in pod["spec"].get("imagePullSecrets", ()):
            if not (name := reference.get("name")):
                continue  # Valid, and what Helm charts render for an unset value.
            try:
                async with asyncio.timeout(CACHE_REFRESH_S_MAX if name in cached else None):
                    secret = await self._references.get_secret(
                        namespace_of(pod), {"name": name, "optional": True}
                    )
                cached[name] = secret.get("data") or {}
                if not secret:
                    message = (
                        f"Unable to retrieve some image pull secrets ({name}); "
                        "attempting to pull the image may not succeed."
                    )
                    self._events.record_pod_event(
                        pod, "FailedToRetrieveImagePullSecret", message, is_warning=True
                    )
            except Unavailable, TimeoutError:
                if name not in cached:
                    raise
        return list(cached.values())


def _may_use(pod: Pod, name: str, image: Image) -> bool:
    """Return whether an image is a registry's, or is named as one of the pod's namespace."""
    owners = owning_namespaces(image.names)
    return not owners or (is_cluster_image(name) and namespace_of(pod) in owners)
