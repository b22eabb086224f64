"""Converts between Kubernetes' protobuf encoding and JSON, in the Rust core.

client-go prefers protobuf for built-in kinds, and decodes it several times faster. The server works
on JSON, and converts requests as they arrive and responses as they leave.
"""

from __future__ import annotations

from functools import cache, lru_cache
from typing import Final

from decube._native import KubernetesCodec
from decube.kube.schema.types import read_go_struct_definitions_json

MEDIA_TYPE: Final = "application/vnd.kubernetes.protobuf"
_RECENT_OBJECTS_MAX: Final = 128
_RECENT_OBJECT_BYTES_MAX: Final = 16 * 1024


def protobuf_to_json(content: bytes) -> bytes:
    """Convert protobuf to unvalidated JSON. Raises `ValueError`; `KeyError` for an unknown kind."""
    return _protobuf_codec().object_to_json(content)


def object_to_protobuf(content: bytes) -> bytes | None:
    """Convert a JSON object or list to protobuf. None if its kind has no protobuf encoding."""
    try:
        return _convert_to_protobuf(content)
    except KeyError:
        return None


def watch_event_to_protobuf(event_type: str, content: bytes) -> bytes:
    """Return the protobuf frame of a watch event, from the JSON of an object of a built-in kind."""
    return KubernetesCodec.watch_frame(event_type, _convert_to_protobuf(content))


def _convert_to_protobuf(content: bytes) -> bytes:
    if len(content) > _RECENT_OBJECT_BYTES_MAX:
        return _protobuf_codec().object_to_protobuf(content)
    return _convert_to_protobuf_cached(content)


@lru_cache(_RECENT_OBJECTS_MAX)
def _convert_to_protobuf_cached(content: bytes) -> bytes:
    """Convert a JSON object to protobuf, cached so that responses and watch events share it."""
    return _protobuf_codec().object_to_protobuf(content)


@cache
def _protobuf_codec() -> KubernetesCodec:
    return KubernetesCodec(read_go_struct_definitions_json())
