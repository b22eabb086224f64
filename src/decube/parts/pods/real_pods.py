"""Pods with containers in the flat API: it shows them, and only the orchestrator writes them.

So they pass the same permissions, admission and validation as with kubectl. Without access control
any client reads pods here, so annotations that repeat a manifest, with its variables, are hidden.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

import msgspec

from decube.access.users import ANONYMOUS
from decube.kit.errors import Denied
from decube.model.pod_writes import PodReference

if TYPE_CHECKING:
    from decube.access.guard import Guard
    from decube.access.users import User
    from decube.model.pod_writes import PodPatch
    from decube.parts.pods.types import Pod

_LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"


class PodWriter(Protocol):
    """The orchestrator's write path. Its methods raise `DecubeError`."""

    async def update(self, user: User, pod: PodReference, patch: PodPatch) -> None:
        """Change a pod as this user."""
        ...

    async def delete(self, user: User, pod: PodReference) -> bool:
        """Delete a pod gracefully as this user. Return whether it existed."""
        ...

    def check_record_name(self, namespace: str, name: str) -> None:
        """Raise `Invalid` if a workload needs this name for one of its pods."""
        ...


class RealPods:
    """The rules for pods with containers. `writer` is set if this server runs the orchestrator.

    With `is_open`, nothing is hidden from anonymous clients.
    """

    def __init__(self, guard: Guard, *, is_open: bool = False) -> None:
        self._guard = guard
        self._is_open = is_open
        self.writer: PodWriter | None = None

    def shown(self, pod: Pod) -> Pod:
        """Return a pod without the annotations that its readers may not see."""
        if not (hidden := self._hidden_annotations(pod)):
            return pod
        annotations = {
            key: value for key, value in pod.metadata.annotations.items() if key not in hidden
        }
        metadata = msgspec.structs.replace(pod.metadata, annotations=annotations)
        return msgspec.structs.replace(pod, metadata=metadata)

    def check_record_name(self, namespace: str, name: str) -> None:
        """Raise `Invalid` if a record of this name would keep a pod from starting."""
        if self.writer is not None:
            self.writer.check_record_name(namespace, name)

    async def update(self, user: User, pod: Pod, patch: PodPatch, resource_version: str) -> None:
        """Change a pod. Annotations that the client could not read stay."""
        if patch.annotations is not None:
            patch = patch._replace(annotations=self._hidden_annotations(pod) | patch.annotations)
        await self._writer_for(user, pod).update(user, _reference(pod, resource_version), patch)

    async def delete(self, user: User, pod: Pod, resource_version: str) -> bool:
        """Delete a pod, which stays until its containers have stopped."""
        return await self._writer_for(user, pod).delete(user, _reference(pod, resource_version))

    def _writer_for(self, user: User, pod: Pod) -> PodWriter:
        title = f"pod {pod.metadata.namespace}/{pod.metadata.name} has containers"
        if self.writer is None:
            raise Denied(
                f"{title}, and the orchestrator is off on this server",
                hint="use a server that runs with --orchestrator",
            )
        # A certificate that the listener requires of all clients does not choose a user.
        is_identified = user is not ANONYMOUS and user.method != "certificate"
        if not self._guard.is_on and not is_identified:
            raise Denied(
                f"{title}: only the owner of the server, or a user with a token, may change it",
                accepts="local_token",
                hint="use kubectl, or a token of `decube access tokens create`",
            )
        return self.writer

    def _hidden_annotations(self, pod: Pod) -> dict[str, str]:
        if not pod.spec.containers or self._is_open or self._guard.is_on:
            return {}
        return {
            key: value
            for key, value in pod.metadata.annotations.items()
            if key == _LAST_APPLIED or '"containers"' in value or "containers:" in value
        }


def _reference(pod: Pod, resource_version: str) -> PodReference:
    metadata = pod.metadata
    return PodReference(metadata.namespace, metadata.name, metadata.uid, resource_version)
