"""Applies pod writes from DeCube's own REST API as the equivalent Kubernetes requests.

    labels, annotations   update pods
    node_name             create pods/binding
    status                update pods/status

These are separate writes. A patch that needs several runs them all as a dry run first, so that a
rejection changes nothing.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, cast

from decube.apiserver.http.request_info import ResourceRequest
from decube.kit.errors import Conflict, DecubeError, Denied, Invalid, NotFound, Unavailable
from decube.kube.api import Binding
from decube.kube.errors import Reason, StatusError
from decube.kube.kinds import NAMESPACES, PODS, STATEFUL_SETS
from decube.kube.metadata import Object, is_terminating
from decube.kube.teams.policy import TEAM_LABEL
from decube.registry.deletion import check_preconditions
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.storage.containerless_pods import PHASES
from decube.registry.storage.rows import decode_stored_object

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.kube.api import Pod
    from decube.model.pod_writes import PodPatch, PodReference
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.registry.service import Registry

_MANAGER: Final = "decube-pods"
_ERRORS: Final[Mapping[Reason, type[DecubeError]]] = {
    "BadRequest": Invalid,
    "Conflict": Conflict,
    "Forbidden": Denied,
    "Invalid": Invalid,
    "NotFound": NotFound,
    "RequestEntityTooLarge": Invalid,
}


class RestApiPodWriter:
    """Turns pod writes of DeCube's own REST API into Kubernetes ones. Raises `DecubeError`."""

    def __init__(
        self, access: ApiServerAccessControl, registry: Registry, watch_caches: WatchCacheManager
    ) -> None:
        self._access = access
        self._registry = registry
        self._watch_caches = watch_caches

    def admit_record(self, namespace: str, name: str, *, is_new: bool) -> None:
        """Raise `Invalid` for a namespace or a pod name, like `web-0`, that others depend on."""
        if not (namespace.isascii() and name.isascii()):
            return  # Validation rejects it.
        entry = self._watch_caches.for_kind(NAMESPACES).cache.get(NAMESPACES.key("", namespace))
        if entry and TEAM_LABEL in entry.view.labels:  # Records would bypass its quota.
            message = f"the namespace {namespace} is a team's, which has only pods with containers"
            raise Invalid(message, field="namespace")
        if not is_new:
            return
        if entry and is_terminating(decode_stored_object(NAMESPACES, entry.row.value, 0)):
            raise Invalid(f"the namespace {namespace} is being deleted", field="namespace")
        owner, _, ordinal = name.rpartition("-")
        if ordinal.isdecimal() and self._watch_caches.for_kind(STATEFUL_SETS).cache.get(
            STATEFUL_SETS.key(namespace, owner)
        ):
            message = f"the name {name} is reserved for the StatefulSet {owner}: choose another"
            raise Invalid(message, field="name")

    async def update(self, user: User, pod: PodReference, patch: PodPatch) -> None:
        """Apply a pod patch from DeCube's REST API, as Kubernetes requests of the given user."""
        with _status_errors_as_decube_errors():
            self._access.authorize(user, ResourceRequest(PODS, "update", pod.namespace, pod.name))
            current = await self._registry.get(PODS, pod.namespace, pod.name)
            check_preconditions(
                PODS, cast(Object, current), _delete_options_with_preconditions(pod)
            )
            targets = _split_patch_by_subresource(current, pod, patch)
            for target in targets:
                self._access.authorize(user, target)
            for target in targets if len(targets) > 1 else ():
                await self._update_or_bind_pod(
                    target, pod, patch, _build_write_options(user, target, is_dry_run=True)
                )
            for target in targets:
                await self._update_or_bind_pod(
                    target, pod, patch, _build_write_options(user, target)
                )
                pod = pod._replace(resource_version="")

    async def delete(self, user: User, pod: PodReference) -> bool:
        """Delete a pod gracefully, respecting its finalizers. Return whether it existed."""
        target = ResourceRequest(PODS, "delete", pod.namespace, pod.name)
        try:
            with _status_errors_as_decube_errors():
                self._access.authorize(user, target)
                options = _build_write_options(user, target)
                await self._registry.delete(
                    PODS, *target.key, _delete_options_with_preconditions(pod), options
                )
        except NotFound:
            return False
        return True

    async def _update_or_bind_pod(
        self, target: ResourceRequest, pod: PodReference, patch: PodPatch, options: WriteOptions
    ) -> None:
        if target.subresource == "binding":
            binding = {
                "apiVersion": "v1",
                "kind": "Binding",
                "metadata": {
                    "namespace": pod.namespace,
                    "name": pod.name,
                    **_delete_options_with_preconditions(pod).preconditions,
                },
                "target": {"apiVersion": "v1", "kind": "Node", "name": patch.node_name},
            }
            binding = await self._registry.admit_subresource_create(PODS, binding, options)
            await self._registry.bind_pod_to_node(target.key, cast(Binding, binding), options)
            return

        def apply_pod_patch(stored: Object) -> Object:
            check_preconditions(PODS, stored, _delete_options_with_preconditions(pod))
            if target.subresource == "status":
                return {**stored, "status": {**stored["status"], "phase": patch.phase}}
            return {
                **stored,
                "metadata": stored["metadata"] | _labels_and_annotations_from_patch(patch),
            }

        await self._registry.update(target.kind, target.key, apply_pod_patch, options)


def _split_patch_by_subresource(
    current: Pod, pod: PodReference, patch: PodPatch
) -> list[ResourceRequest]:
    """Translate a pod patch from DeCube's REST API to Kubernetes requests. Raises `Invalid`."""
    update = ResourceRequest(PODS, "update", pod.namespace, pod.name)
    targets = []
    metadata: Mapping[str, object] = current["metadata"]
    if any(
        metadata.get(key, {}) != value
        for key, value in _labels_and_annotations_from_patch(patch).items()
    ):
        targets.append(update)
    node = current["spec"].get("nodeName", "")
    if patch.node_name not in (None, node):
        if node:
            message = f'pod {pod.name} is bound to node "{node}": replace the pod to move it'
            raise Invalid(message, field="node_name")
        targets.append(update._replace(verb="create", subresource="binding"))
    if patch.phase not in (None, current["status"].get("phase")):
        if patch.phase not in PHASES:
            message = f"the status of a pod with containers is one of {', '.join(PHASES)}"
            raise Invalid(message, field="status")
        targets.append(update._replace(subresource="status"))
    return targets


def _labels_and_annotations_from_patch(patch: PodPatch) -> Object:
    maps = {"labels": patch.labels, "annotations": patch.annotations}
    return {key: dict(value) for key, value in maps.items() if value is not None}


def _delete_options_with_preconditions(pod: PodReference) -> DeleteOptions:
    preconditions = {"uid": pod.uid, "resourceVersion": pod.resource_version}
    return DeleteOptions(
        preconditions={key: value for key, value in preconditions.items() if value}
    )


def _build_write_options(
    user: User, target: ResourceRequest, *, is_dry_run: bool = False
) -> WriteOptions:
    return WriteOptions(
        user=user, manager=_MANAGER, subresource=target.subresource, is_dry_run=is_dry_run
    )


@contextmanager
def _status_errors_as_decube_errors() -> Iterator[None]:
    """Convert a Kubernetes `StatusError` to the matching error of DeCube's own REST API."""
    try:
        yield
    except StatusError as error:
        raise _ERRORS.get(error.reason, Unavailable)(error.message) from error
