"""Resolves the ConfigMaps and Secrets of a simulated pod with the agent's code.

A pod with a missing object or key thus waits with the same reason and message as a real one.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from decube.agent.references import PodConfigError, PodReferencedObjectReader
from decube.agent.runtime.environment import container_env_vars
from decube.agent.simulation.pod_status import SimulatedPodState, pod_status
from decube.agent.volumes.projected import build_projected_volume_files
from decube.agent.volumes.sources import volumes_in_use
from decube.kit.errors import Denied
from decube.kube.pods import init_and_regular_containers, phase_of
from decube.kube.service_accounts import is_token_volume

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator
    from datetime import datetime

    from decube.agent.simulation.pod_status import PodAddresses
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import Container, Pod, PodStatus, Volume
    from decube.kube.kinds import ResourceKind

    GetObject = Callable[[ResourceKind[Any], str, str], Awaitable[Any]]
    """Returns an object by namespace and name. Raises `NotFound`, or `Denied` if unknown."""

_MOUNT_FAILED: Final = "ContainerCreating"
_CONFIG_ERROR: Final = "CreateContainerConfigError"


class UnresolvedReference(NamedTuple):
    """The container that waits for a missing object or key, with its `waiting` state."""

    container: str
    reason: str
    message: str

    def status(self, pod: Pod, addresses: PodAddresses, now: datetime) -> PodStatus:
        """Return the status of the pod while it waits."""
        status = pod_status(pod, addresses, SimulatedPodState("Pending"), now)
        for container in (*status.get("initContainerStatuses", ()), *status["containerStatuses"]):
            if container["name"] == self.container:
                container["state"] = {"waiting": {"reason": self.reason, "message": self.message}}
        return status


async def find_unresolved_reference(pod: Pod, get: GetObject) -> UnresolvedReference | None:
    """Return the first reference that keeps a pod from starting. Raises `DecubeError`."""
    reader, name = _ConfigReader(get), pod["spec"]["containers"][0]["name"]
    try:
        for volume in _config_volumes(pod):
            with suppress(Denied):
                await build_projected_volume_files(pod, volume, reader, {})
    except PodConfigError as error:
        return UnresolvedReference(name, _MOUNT_FAILED, error.message)
    for container in init_and_regular_containers(pod["spec"]):
        try:
            for part in _config_variables(container):
                with suppress(Denied):
                    await container_env_vars(pod, part, reader, {}, lambda *_: Path())
        except PodConfigError as error:
            return UnresolvedReference(container["name"], _CONFIG_ERROR, error.message)
    return None


def waits_for_reference(pod: Pod) -> bool:
    """Return whether a pending pod has the kind of status that an `UnresolvedReference` gives."""
    status = pod.get("status", {})
    containers = (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ()))
    states = (container.get("state", {}).get("waiting", {}) for container in containers)
    return phase_of(pod) == "Pending" and any(
        state.get("reason") in (_MOUNT_FAILED, _CONFIG_ERROR) and state.get("message")
        for state in states
    )


class _ConfigReader(PodReferencedObjectReader):
    """Serves only ConfigMaps and Secrets, and reads each once."""

    def __init__(self, get: GetObject) -> None:
        self._api = cast("KubernetesClient", self)
        self._get = get
        self._objects: dict[tuple[str, str], object] = {}

    async def get(self, kind: ResourceKind[Any], namespace: str, name: str) -> object:
        if (kind.kind, name) not in self._objects:
            self._objects[kind.kind, name] = await self._get(kind, namespace, name)
        return self._objects[kind.kind, name]


def _config_volumes(pod: Pod) -> Iterator[Volume]:
    """Yield a volume for each ConfigMap and Secret. The token's would cost each pod a read."""
    for volume in volumes_in_use(pod):
        if "configMap" in volume or "secret" in volume:
            yield volume
        elif "projected" in volume and not is_token_volume(volume):
            for source in volume["projected"].get("sources") or ():
                if "configMap" in source or "secret" in source:
                    yield {"name": volume["name"], "projected": {"sources": [source]}}


def _config_variables(container: Container) -> Iterator[Container]:
    """Yield a container for each reference of its environment to a ConfigMap or Secret."""
    for source in container.get("envFrom", ()):
        yield {"name": container["name"], "envFrom": [source]}
    for variable in container.get("env", ()):
        if (variable.get("valueFrom") or {}).keys() & {"configMapKeyRef", "secretKeyRef"}:
            yield {"name": container["name"], "env": [variable]}
