"""The part of the stub `_native.pyi` that describes the Kubernetes codec. It is not a module."""

# ruff: noqa: PYI021 - this stub is the module's documentation; stubtest compares both

from typing import final

@final
class KubernetesCodec:
    """Converts Kubernetes objects. Raises `ValueError`, and `KeyError` for an unknown kind."""

    def __new__(cls, table: bytes) -> KubernetesCodec: ...
    def object_to_json(self, content: bytes) -> bytes:
        """Convert an object from protobuf to JSON."""

    def object_to_protobuf(self, content: bytes) -> bytes:
        """Convert an object or a list from JSON to protobuf."""

    def watch_events_to_protobuf(self, content: bytes) -> bytes:
        """Convert the JSON lines of a watch to protobuf frames."""
