"""Pods as they are stored, and as the REST and gRPC APIs show them."""

from __future__ import annotations

import msgspec

from decube.kit.errors import Invalid
from decube.model.labels import validate_annotations, validate_labels
from decube.model.metadata import EmptyStruct, Resource
from decube.model.names import validate_name, validate_namespace, validate_subdomain

PHASE_LENGTH_MAX = 63


class PodSpec(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """The desired state: the node that the pod is assigned to.

    Only pods of the Kubernetes API have containers.
    """

    node_name: str = ""
    containers: tuple[EmptyStruct, ...] = ()


class PodStatus(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """The actual state: a word like `running`, chosen by the client that reports it."""

    phase: str = ""


class Pod(Resource, frozen=True, rename="camel", omit_defaults=True):
    """A pod as it is stored."""

    spec: PodSpec = PodSpec()
    status: PodStatus = PodStatus()


class PodView(msgspec.Struct, frozen=True):
    """A pod in the REST and gRPC APIs. `resource_version` makes writes conditional."""

    name: str
    namespace: str
    status: str
    node_name: str
    created_at: str
    updated_at: str
    labels: dict[str, str]
    annotations: dict[str, str]
    resource_version: str
    uid: str
    generation: int


def view_of(pod: Pod) -> PodView:
    """Convert a stored pod for the API."""
    meta = pod.metadata
    return PodView(
        meta.name,
        meta.namespace,
        pod.status.phase,
        pod.spec.node_name,
        meta.creation_timestamp,
        updated_at(pod),
        meta.labels,
        meta.annotations,
        str(meta.resource_version),
        meta.uid,
        meta.generation,
    )


def updated_at(pod: Pod) -> str:
    """Return when a pod was last changed. Only DeCube's own pod API stores this time."""
    return pod.metadata.update_timestamp or pod.metadata.creation_timestamp


def validate_pod(pod: Pod) -> None:
    """Validate a pod. Raises `Invalid` with the API's field name."""
    validate_name(pod.metadata.name)
    validate_namespace(pod.metadata.namespace)
    validate_labels(pod.metadata.labels)
    validate_annotations(pod.metadata.annotations)
    if pod.spec.node_name:
        validate_subdomain(pod.spec.node_name, "node_name")
    _validate_phase(pod.status.phase)


def _validate_phase(phase: str) -> None:
    if len(phase) > PHASE_LENGTH_MAX:
        raise Invalid(
            f"status has {len(phase)} characters, at most {PHASE_LENGTH_MAX} are allowed",
            field="status",
        )
    if not phase.isprintable():
        raise Invalid("status has characters that cannot be printed", field="status")
