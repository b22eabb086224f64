"""The gRPC calls about pods."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import UNSET

from decube.api.pods.service import PodChange, PodDraft, Pods
from decube.api.pods.types import Pod, updated_at
from decube.kit.errors import Invalid
from decube.kit.offload import offload
from decube.model.labels import validate_labels
from decube.model.names import quoted
from decube.model.selector import EVERYTHING, Selector, parse_selector
from decube.pb.decube import decube_pb2 as pb
from decube.serving.grpc.errors import EXPECTED, describe

if TYPE_CHECKING:
    from decube.model.metadata import ObjectMeta
    from decube.serving.part import Caller

MUTABLE_FIELDS = ("status", "node_name", "labels", "annotations")
"""The fields that an update can change."""


class PodCalls:
    """Converts between messages and the operations on pods."""

    def __init__(self, pods: Pods) -> None:
        self._pods = pods

    async def create_pod(self, request: pb.CreatePodRequest) -> pb.CreatePodResponse:
        """Create a pod."""
        try:
            pod = await self._pods.create(
                await offload(_count_metadata_entries(request.pod), _to_pod_draft, request.pod)
            )
        except EXPECTED as error:
            return pb.CreatePodResponse(**describe(error))
        return pb.CreatePodResponse(pod=await _offloaded_message_of(pod), success=True)

    async def get_pod(self, request: pb.GetPodRequest) -> pb.GetPodResponse:
        """Read a pod."""
        try:
            pod = await self._pods.get(request.namespace, request.name, local=request.local)
        except EXPECTED as error:
            return pb.GetPodResponse(error=error.message, error_code=error.code)
        return pb.GetPodResponse(pod=await _offloaded_message_of(pod), found=True)

    async def list_pods(self, request: pb.ListPodsRequest) -> pb.ListPodsResponse:
        """Read a page of pods. Its response has no error field, so that errors end the call."""
        page = await self._pods.list(
            request.namespace,
            _to_label_selector(request),
            limit=request.limit,
            continue_token=request.continuation_token,
            local=request.local,
        )
        return pb.ListPodsResponse(
            pods=[message_of(pod) for pod in page.items],
            count=len(page.items),
            next_continuation_token=page.continue_token,
            resource_version=str(page.resource_version),
            unreadable=page.unreadable,
            unreadable_names=page.unreadable_names,
        )

    async def update_pod(
        self, request: pb.UpdatePodRequest, caller: Caller
    ) -> pb.UpdatePodResponse:
        """Change fields of a pod."""
        desired = request.pod
        try:
            pod = await self._pods.update(
                desired.namespace,
                desired.name,
                await offload(_count_metadata_entries(desired), _to_pod_change, request),
                resource_version=desired.resource_version,
                user=caller.user,
            )
        except EXPECTED as error:
            return pb.UpdatePodResponse(**describe(error))
        return pb.UpdatePodResponse(pod=await _offloaded_message_of(pod), success=True)

    async def delete_pod(
        self, request: pb.DeletePodRequest, caller: Caller
    ) -> pb.DeletePodResponse:
        """Delete a pod. A missing pod is not an error."""
        try:
            deleted = await self._pods.delete(
                request.namespace,
                request.name,
                resource_version=request.resource_version,
                user=caller.user,
            )
        except EXPECTED as error:
            return pb.DeletePodResponse(**describe(error))
        return pb.DeletePodResponse(deleted=deleted)


def message_of(pod: Pod) -> pb.Pod:
    """Convert a pod to its protobuf message."""
    meta = pod.metadata
    return pb.Pod(
        name=meta.name,
        namespace=meta.namespace,
        status=pod.status.phase,
        node_name=pod.spec.node_name,
        created_at=meta.creation_timestamp,
        updated_at=updated_at(pod),
        labels=meta.labels,
        annotations=meta.annotations,
        resource_version=str(meta.resource_version),
        uid=meta.uid,
        generation=meta.generation,
    )


async def _offloaded_message_of(pod: Pod) -> pb.Pod:
    return await offload(_count_metadata_entries(pod.metadata), message_of, pod)


def _count_metadata_entries(metadata: pb.Pod | ObjectMeta) -> int:
    return len(metadata.labels) + len(metadata.annotations)


def _to_pod_draft(pod: pb.Pod) -> PodDraft:
    if pod.resource_version not in ("", "0"):
        raise Invalid(
            "resource_version must be empty: a new pod has none",
            field="pod.resource_version",
        )
    return PodDraft(
        name=pod.name,
        namespace=pod.namespace,
        status=pod.status,
        node_name=pod.node_name,
        labels=dict(pod.labels),
        annotations=dict(pod.annotations),
    )


def _to_pod_change(request: pb.UpdatePodRequest) -> PodChange:
    pod = request.pod
    paths = list(request.update_mask.paths)
    if not paths:
        fields = {name for name in MUTABLE_FIELDS if getattr(pod, name)}
    elif paths == ["*"]:
        fields = set(MUTABLE_FIELDS)
    else:
        fields = set(paths)
        for path in paths:
            if path not in MUTABLE_FIELDS:
                raise Invalid(
                    f"update_mask names {quoted(path)}: known are "
                    f"{', '.join(MUTABLE_FIELDS)}, or *",
                    field="update_mask",
                )
    return PodChange(
        status=pod.status if "status" in fields else UNSET,
        node_name=pod.node_name if "node_name" in fields else UNSET,
        labels=dict(pod.labels) if "labels" in fields else UNSET,
        annotations=dict(pod.annotations) if "annotations" in fields else UNSET,
    )


def _to_label_selector(request: pb.ListPodsRequest) -> Selector:
    """Return the selector that combines `labels` and `label_selector`."""
    if not request.labels and not request.label_selector:
        return EVERYTHING
    validate_labels(request.labels)
    equality = Selector.equal_to(request.labels)
    return Selector(equality.requirements + parse_selector(request.label_selector).requirements)
