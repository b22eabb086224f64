"""JSON decoders of stored objects that skip what a table does not show.

`managedFields` can be half of an object. A pod's containers and a CRD's schemas are larger still.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Any, Final, TypedDict

import msgspec

from decube.kube.kinds import CUSTOM_RESOURCE_DEFINITIONS, EVENTS, PODS
from decube.kube.schema.types import META, go_struct_name_of_kind, json_fields_of_struct
from decube.registry.storage.versions import EVENTS_GROUP

if TYPE_CHECKING:
    from decube.kube.kinds import ResourceKind

FULL_DECODER: Final = msgspec.json.Decoder()


class _PartialPodSpec(TypedDict, total=False):
    containers: list[msgspec.Raw] | None
    initContainers: Any
    nodeName: Any
    readinessGates: Any


_SPEC_TYPES: Final[dict[ResourceKind, object]] = {
    PODS: _PartialPodSpec,
    CUSTOM_RESOURCE_DEFINITIONS: msgspec.Raw,
}


@cache
def partial_decoder_for_kind(kind: ResourceKind) -> msgspec.json.Decoder[Any]:
    """Return a decoder of the fields that a built-in kind's columns and table rows need."""
    stored = EVENTS if kind.group == EVENTS_GROUP else kind
    fields = _untyped_fields(go_struct_name_of_kind(stored.api_version, stored.kind))
    metadata = _untyped_fields(META)
    del metadata["managedFields"]
    fields["metadata"] = _dictionary_with_only(metadata)
    if kind in _SPEC_TYPES:
        fields["spec"] = _SPEC_TYPES[kind]
    return msgspec.json.Decoder(_dictionary_with_only(fields))


def _untyped_fields(struct: str) -> dict[str, object]:
    return dict.fromkeys(json_fields_of_struct(struct), Any)


def _dictionary_with_only(fields: dict[str, object]) -> type:
    return TypedDict("Partial", fields, total=False)  # type: ignore[no-any-return, operator]
