"""Converts between Kubernetes' protobuf encoding and JSON, in the Rust core.

client-go prefers protobuf for built-in kinds, and decodes it several times faster. The server works
on JSON, and converts requests as they arrive and responses as they leave.
"""

from __future__ import annotations

from functools import cache
from typing import Final

from decube._native import KubernetesCodec
from decube.parts.orchestrator.model.schema.types import read_types_json

MEDIA_TYPE: Final = "application/vnd.kubernetes.protobuf"


def object_to_json(content: bytes) -> bytes:
    """Convert protobuf to unvalidated JSON. Raises `ValueError`; `KeyError` for an unknown kind."""
    return _protobuf_codec().object_to_json(content)


def object_to_protobuf(content: bytes) -> bytes | None:
    """Convert a JSON object or list to protobuf. None if its kind has no protobuf encoding."""
    try:
        return _protobuf_codec().object_to_protobuf(content)
    except KeyError:
        return None


def watch_events_to_protobuf(lines: bytes) -> bytes:
    """Convert the JSON lines of a watch of a built-in kind to protobuf frames."""
    return _protobuf_codec().watch_events_to_protobuf(lines)


@cache
def _protobuf_codec() -> KubernetesCodec:
    return KubernetesCodec(read_types_json())
