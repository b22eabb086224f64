"""The operations on pods for REST and gRPC.

Namespaces and resource versions are parsed here, so that both APIs have the same errors.
"""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import TYPE_CHECKING

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from decube.access.guard import OpenGuard
from decube.access.users import ANONYMOUS, User
from decube.api.pods.real_pods import RealPods
from decube.api.pods.types import Pod, PodSpec, PodStatus, validate_pod
from decube.kit.clock import Clock, SystemClock
from decube.kit.ids import Ids, RandomIds
from decube.model.metadata import ObjectMeta, parse_resource_version
from decube.model.names import (
    ALL_NAMESPACES,
    NAMESPACE_DEFAULT,
    Name,
    Namespace,
    validate_namespace,
)
from decube.model.pod_writes import PodPatch
from decube.model.selector import EVERYTHING, Selector
from decube.objects.codec import UnreadableRows
from decube.objects.kind import Kind
from decube.objects.objects import Objects
from decube.objects.pagination import ListQuery, Page
from decube.objects.watch import ObjectEvent, ObjectEventBatch, WatchQuery
from decube.store.wrappers import LocalReads

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store

PODS = Kind("pods", "pod", Pod, validate_pod)


class PodDraft(msgspec.Struct, frozen=True, kw_only=True):
    """A pod to create. An empty namespace means the default one."""

    name: str
    namespace: str = NAMESPACE_DEFAULT
    status: str = ""
    node_name: str = ""
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


class PodChange(msgspec.Struct, frozen=True, kw_only=True):
    """The pod fields to update; the others stay. Labels and annotations are replaced whole."""

    status: str | UnsetType = UNSET
    node_name: str | UnsetType = UNSET
    labels: dict[str, str] | UnsetType = UNSET
    annotations: dict[str, str] | UnsetType = UNSET

    def applied_to(self, pod: Pod) -> Pod:
        """Return the pod with these fields set."""
        metadata = pod.metadata
        if self.labels is not UNSET:
            metadata = replace(metadata, labels=self.labels)
        if self.annotations is not UNSET:
            metadata = replace(metadata, annotations=self.annotations)
        return Pod(
            metadata,
            pod.spec if self.node_name is UNSET else PodSpec(self.node_name, pod.spec.containers),
            pod.status if self.status is UNSET else PodStatus(self.status),
        )

    def as_patch(self) -> PodPatch:
        """Convert this change to a patch for the orchestrator."""
        return PodPatch(
            labels=None if self.labels is UNSET else self.labels,
            annotations=None if self.annotations is UNSET else self.annotations,
            node_name=None if self.node_name is UNSET else self.node_name,
            phase=None if self.status is UNSET else self.status,
        )


class _PodHasContainersError(Exception):
    """Aborts a direct write, because the stored pod has containers."""

    def __init__(self, pod: Pod) -> None:
        self.pod = pod


def _reject_real_pod(pod: Pod) -> None:
    if pod.spec.containers:
        raise _PodHasContainersError(pod)


class Pods:
    """The pod service. It stores pods without containers itself; `RealPods` writes the others."""

    def __init__(
        self,
        store: Store,
        unreadable: UnreadableRows | None = None,
        real_pods: RealPods | None = None,
        *,
        clock: Clock | None = None,
        ids: Ids | None = None,
    ) -> None:
        unreadable = unreadable or UnreadableRows()
        self._real_pods = real_pods or RealPods(OpenGuard())
        clock, ids = clock or SystemClock(), ids or RandomIds()
        self._objects = Objects(store, PODS, unreadable, clock=clock, ids=ids)
        self._local = Objects(LocalReads(store), PODS, unreadable, clock=clock, ids=ids)

    async def create(self, draft: PodDraft) -> Pod:
        """Create a pod. Raises `Invalid` and `AlreadyExists`."""
        metadata = ObjectMeta(
            name=Name(draft.name),
            namespace=Namespace(draft.namespace or NAMESPACE_DEFAULT),
            labels=draft.labels,
            annotations=draft.annotations,
        )
        record = Pod(metadata, PodSpec(draft.node_name), PodStatus(draft.status))
        self._real_pods.admit_record(record)
        return await self._objects.create(record)

    async def get(self, namespace: str, name: str, *, local: bool = False) -> Pod:
        """Read a pod. `local` reads this server's own copy, which can be stale on a standby.

        Raises `NotFound`, `Invalid` and `Corrupt`.
        """
        objects = self._local if local else self._objects
        return self._real_pods.redact(await objects.get(namespace or NAMESPACE_DEFAULT, name))

    async def list(
        self,
        namespace: str,
        selector: Selector = EVERYTHING,
        *,
        limit: int = 0,
        continue_token: str = "",
        local: bool = False,
    ) -> Page[Pod]:
        """List a page of the pods in a namespace, or with `*` in all. `local` may be stale.

        Raises `Invalid` and `Compacted`.
        """
        page = await (self._local if local else self._objects).list(
            ListQuery(
                namespace=listed_namespace(namespace),
                selector=selector,
                limit=limit,
                continue_token=continue_token,
            )
        )
        return replace(page, items=tuple(map(self._real_pods.redact, page.items)))

    async def update(
        self,
        namespace: str,
        name: str,
        change: PodChange,
        *,
        resource_version: str = "",
        user: User = ANONYMOUS,
    ) -> Pod:
        """Change a pod; with `resource_version` only at that version.

        Raises `NotFound`, `Conflict`, `Invalid`, `Denied` and `Corrupt`.
        """
        expected = parse_resource_version(resource_version) if resource_version else None

        def apply_change(pod: Pod) -> Pod:
            _reject_real_pod(pod)
            changed = change.applied_to(pod)
            self._real_pods.admit_record(changed, pod)
            return changed

        try:
            return await self._objects.update(
                namespace or NAMESPACE_DEFAULT, name, apply_change, expected=expected
            )
        except _PodHasContainersError as error:
            pod = error.pod
        await self._real_pods.update(user, pod, change.as_patch(), str(expected or ""))
        return await self.get(namespace, name)

    async def delete(
        self, namespace: str, name: str, *, resource_version: str = "", user: User = ANONYMOUS
    ) -> bool:
        """Delete a pod, also an unreadable one. Return whether it existed.

        Raises `Conflict`, `Denied` and `Invalid`.
        """
        expected = parse_resource_version(resource_version) if resource_version else None
        try:
            return await self._objects.delete(
                namespace or NAMESPACE_DEFAULT, name, expected=expected, check=_reject_real_pod
            )
        except _PodHasContainersError as error:
            pod = error.pod
        return await self._real_pods.delete(user, pod, str(expected or ""))

    def watch(
        self, namespace: str, selector: Selector = EVERYTHING, *, resource_version: str = ""
    ) -> AbstractAsyncContextManager[AsyncIterator[ObjectEventBatch[Pod]]]:
        """Watch the pods in a namespace, or with `*` in all.

        It starts after `resource_version`. Without one, or with `0`, it starts with the existing
        pods.
        """
        start_version = parse_resource_version(resource_version or "0")
        watch = self._objects.watch(
            WatchQuery(
                namespace=listed_namespace(namespace),
                selector=selector,
                resource_version=start_version or None,
            )
        )
        return self._redacted_changes(watch)

    @asynccontextmanager
    async def _redacted_changes(
        self, watch: AbstractAsyncContextManager[AsyncIterator[ObjectEventBatch[Pod]]]
    ) -> AsyncIterator[AsyncIterator[ObjectEventBatch[Pod]]]:
        def redact(change: ObjectEvent[Pod]) -> ObjectEvent[Pod]:
            return ObjectEvent(change.type, self._real_pods.redact(change.item))

        async with watch as batches:
            yield (
                replace(batch, changes=tuple(map(redact, batch.changes))) async for batch in batches
            )


def listed_namespace(namespace: str) -> Namespace | None:
    """Return the namespace to list: the default one for "", and None for `*`, which means all."""
    if namespace == ALL_NAMESPACES:
        return None
    return validate_namespace(namespace) if namespace else NAMESPACE_DEFAULT
