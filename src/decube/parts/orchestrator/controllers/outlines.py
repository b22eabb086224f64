"""The parts of a pod that decide how many more are needed.

A workload with 1,000 pods reads all of them for each plan. Their specs are most of the text, and
only few controllers need them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypedDict

import msgspec

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object


class _Metadata(TypedDict, total=False):
    name: Any
    namespace: Any
    uid: Any
    labels: Any
    annotations: Any
    creationTimestamp: Any
    deletionTimestamp: Any


class _Spec(TypedDict, total=False):
    nodeName: Any


class _Condition(TypedDict, total=False):
    type: Any
    status: Any
    lastTransitionTime: Any


class _Container(TypedDict, total=False):
    restartCount: Any


class _Status(TypedDict, total=False):
    phase: Any
    conditions: list[_Condition] | None
    containerStatuses: list[_Container] | None


class _Pod(TypedDict, total=False):
    metadata: _Metadata
    spec: _Spec
    status: _Status


_DECODER: Final = msgspec.json.Decoder(_Pod)


def outline(value: bytes) -> Object:
    """Return the outline of a stored pod with containers."""
    return {"kind": "Pod", "apiVersion": "v1", **_DECODER.decode(value)}
