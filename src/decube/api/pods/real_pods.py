"""Pods with containers in DeCube's own API, which forwards their writes to the orchestrator.

So writes pass the same authorization, admission and validation as with kubectl. Without access
control any client can read pods here, so annotations that copy a manifest, including its
environment variables, are hidden. Such clients also write records, which share their names with
real pods, so they get no system namespace and no label or annotation with a reserved prefix.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

import msgspec

from decube.access.users import ANONYMOUS, User
from decube.kit.errors import Denied, Invalid
from decube.model.pod_writes import PodPatch, PodReference

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.access.guard import Guard
    from decube.api.pods.types import Pod

_LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
_SYSTEM_NAMESPACE_PREFIX: Final = "kube-"
_RESERVED_DOMAINS: Final = (".decube.io", ".k8s.io", ".kubernetes.io")
_RECOMMENDED_LABELS: Final = "app.kubernetes.io"


class PodWriter(Protocol):
    """Updates and deletes pods through the Kubernetes API's logic. Raises `DecubeError`."""

    async def update(self, user: User, pod: PodReference, patch: PodPatch) -> None:
        """Patch a pod on behalf of a user."""
        ...

    async def delete(self, user: User, pod: PodReference) -> bool:
        """Delete a pod gracefully as this user. Return whether it existed."""
        ...

    def admit_record(self, namespace: str, name: str, *, is_new: bool) -> None:
        """Raise `Invalid` if a record with this namespace and name must not be written."""
        ...


class RealPods:
    """Routes writes of pods with containers to `writer`, which is set if the orchestrator runs.

    With `is_open`, nothing is hidden from anonymous clients.
    """

    def __init__(self, guard: Guard, *, is_open: bool = False) -> None:
        self._guard = guard
        self._is_open = is_open
        self.writer: PodWriter | None = None

    def redact(self, pod: Pod) -> Pod:
        """Return a pod without the annotations that its readers may not see."""
        if not (hidden := self._hidden_annotations(pod)):
            return pod
        annotations = {
            key: value for key, value in pod.metadata.annotations.items() if key not in hidden
        }
        metadata = msgspec.structs.replace(pod.metadata, annotations=annotations)
        return msgspec.structs.replace(pod, metadata=metadata)

    def admit_record(self, record: Pod, old: Pod | None = None) -> None:
        """Raise `Invalid` if a record takes more of what the orchestrator reserves."""
        if self.writer is None:
            return
        metadata = record.metadata
        if not self._guard.is_on and not self._is_open:
            if old is None and metadata.namespace.startswith(_SYSTEM_NAMESPACE_PREFIX):
                raise Invalid(
                    f"{metadata.namespace} is reserved for the system: choose another namespace",
                    field="namespace",
                )
            _reject_reserved_keys("labels", metadata.labels, old.metadata.labels if old else {})
            _reject_reserved_keys(
                "annotations", metadata.annotations, old.metadata.annotations if old else {}
            )
        self.writer.admit_record(metadata.namespace, metadata.name, is_new=old is None)

    async def update(self, user: User, pod: Pod, patch: PodPatch, resource_version: str) -> None:
        """Patch a pod. Hidden annotations are preserved."""
        if patch.annotations is not None:
            patch = patch._replace(annotations=self._hidden_annotations(pod) | patch.annotations)
        await self._writer_for(user, pod).update(user, _reference(pod, resource_version), patch)

    async def delete(self, user: User, pod: Pod, resource_version: str) -> bool:
        """Delete a pod gracefully: the object stays until its containers have stopped."""
        return await self._writer_for(user, pod).delete(user, _reference(pod, resource_version))

    def _writer_for(self, user: User, pod: Pod) -> PodWriter:
        prefix = f"pod {pod.metadata.namespace}/{pod.metadata.name} has containers"
        if self.writer is None:
            raise Denied(
                f"{prefix}, and the orchestrator is off on this server",
                hint="use a server that runs with --orchestrator",
            )
        # A certificate that the listener requires of all clients does not choose a user.
        is_identified = user is not ANONYMOUS and user.method != "certificate"
        if not self._guard.is_on and not is_identified:
            raise Denied(
                f"{prefix}: only the owner of the server, or a user with a token, may change it",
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


def _reject_reserved_keys(field: str, entries: Mapping[str, str], old: Mapping[str, str]) -> None:
    for key, value in entries.items():
        prefix, slash, _ = key.lower().partition("/")
        is_reserved = f".{prefix}".endswith(_RESERVED_DOMAINS) and prefix != _RECOMMENDED_LABELS
        if slash and is_reserved and old.get(key) != value:
            raise Invalid(
                f"{field}: the prefix {prefix}/ is reserved for the orchestrator: choose another",
                field=field,
            )


def _reference(pod: Pod, resource_version: str) -> PodReference:
    metadata = pod.metadata
    return PodReference(metadata.namespace, metadata.name, metadata.uid, resource_version)
