"""Checks the fields that a deployment reads itself. The API server checks all others.

Its dry run is not enough: some are read before it, and it accepts null, or fills in defaults.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec

from decube.applications.names import RESTARTS_ANNOTATION, reference_of
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.client.kubernetes.resource import Object


class _Metadata(msgspec.Struct):
    annotations: dict[str, str] | None = None


class _Mount(msgspec.Struct, rename="camel"):
    name: str
    mount_path: str


class _Container(msgspec.Struct, rename="camel"):
    volume_mounts: list[_Mount] = []


class _Claim(msgspec.Struct, rename="camel"):
    claim_name: str


class _Volume(msgspec.Struct, rename="camel"):
    name: str
    persistent_volume_claim: _Claim | msgspec.UnsetType = msgspec.UNSET


class _PodSpec(msgspec.Struct):
    containers: Annotated[list[_Container], msgspec.Meta(min_length=1)]
    volumes: list[_Volume] = []
    affinity: dict[str, Any] | None = None


class _Template(msgspec.Struct):
    spec: _PodSpec
    metadata: _Metadata = msgspec.field(default_factory=_Metadata)


class _WorkloadSpec(msgspec.Struct):
    template: _Template


class _DeploymentSpec(_WorkloadSpec):
    replicas: int


class _Object(msgspec.Struct):
    metadata: _Metadata


class _Workload(_Object):
    spec: _WorkloadSpec


class _Deployment(_Object):
    spec: _DeploymentSpec


_SHAPES: Final[dict[str, type[_Object]]] = {
    "Job": _Workload,
    "DaemonSet": _Workload,
    "Deployment": _Deployment,
}


def require_shapes(objects: Sequence[Object]) -> None:
    """Raise `Invalid` for the first malformed one of objects that have a kind and a name."""
    for obj in objects:
        try:
            metadata = msgspec.convert(obj, _SHAPES.get(obj["kind"], _Object)).metadata
        except msgspec.ValidationError as error:
            raise Invalid(f"{reference_of(obj)} is malformed: {error}", field="objects") from error
        if not (metadata.annotations or {}).get(RESTARTS_ANNOTATION, "0").isdecimal():
            message = f"{reference_of(obj)} is malformed: {RESTARTS_ANNOTATION} is not a number"
            raise Invalid(message, field="objects")
