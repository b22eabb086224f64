"""The part of the stub `_native.pyi` that works on Kubernetes objects. It is not a module."""

# ruff: noqa: PYI021 - this stub is the module's documentation; stubtest compares both

from collections.abc import Callable
from typing import Any, NoReturn, final

type _Object = dict[str, Any]
type _Reject = Callable[[Any], NoReturn]
# Each field's normalizer, and whether an empty value is kept; then the fields that are always
# present, each with the normalizer of its zero value, or None for null.
type _StructFields = tuple[dict[str, tuple[Normalizer, bool]], list[tuple[str, Normalizer | None]]]

@final
class KubernetesCodec:
    """Converts Kubernetes objects. Raises `ValueError`, and `KeyError` for an unknown kind."""

    def __new__(cls, table: bytes) -> KubernetesCodec: ...
    def object_to_json(self, content: bytes) -> bytes:
        """Convert an object from protobuf to JSON."""

    def object_to_protobuf(self, content: bytes) -> bytes:
        """Convert an object or a list from JSON to protobuf."""

    @staticmethod
    def watch_frame(event_type: str, content: bytes) -> bytes:
        """Wrap an object in protobuf as an event of a watch."""

@final
class Normalizer:
    """Normalizes the decoded JSON of one Go type. `reject` gets a value of the wrong JSON type."""

    @staticmethod
    def for_scalar(
        function: Callable[[Any], Any], canonical: type | None, zero: object
    ) -> Normalizer:
        """Call `function` for values whose type is not `canonical`. It caches small results."""

    @staticmethod
    def for_union(function: Callable[[Any, Any], Any]) -> Normalizer:
        """Call `function` with each value and the unknown fields."""

    @staticmethod
    def for_list(item: Normalizer, reject: _Reject) -> Normalizer: ...
    @staticmethod
    def for_map(value: Normalizer, reject: _Reject) -> Normalizer: ...
    @staticmethod
    def for_struct(name: str, load: Callable[[], _StructFields], reject: _Reject) -> Normalizer:
        """Call `load` on first use, and `add_parent(field, name)` on the errors of fields."""

    def normalize(self, value: object, unknown: list[list[str]]) -> Any:  # noqa: ANN401 - any JSON
        """Return a normalized copy. `unknown` is an `UnknownFieldCollector`."""

def diff_fields(old: _Object, new: _Object, schema: object) -> tuple[_Object, _Object, _Object]:
    """Return the removed, modified and added fields as `FieldsV1` sets, by a `MergeSchema`."""

def deep_copy[T](value: T) -> T:
    """Copy the dictionaries and lists of decoded JSON, like `runtime.DeepCopyJSONValue`."""

def join_list_items(
    values: list[bytes | tuple[bytes, bytes]],
    revisions: list[int],
    prefix: bytes,
    item_format: tuple[bytes, bytes | None],
    convert: Callable[[int], bytes],
) -> bytes:
    """Join stored objects, or LZ4 blocks of them with their dictionaries, by commas.

    The format and the `resourceVersion` replace the `prefix` of a value, which ends inside
    `metadata`. `convert` gets the index of each other value. Raises `ValueError` for a broken one.
    """

def is_same_json(left: object, right: object) -> bool:
    """Compare decoded JSON. Unlike `==`, it distinguishes `true`, `1` and `1.0`."""

def with_sorted_keys(tree: _Object) -> _Object:
    """Return nested maps with their keys sorted. Maps that are sorted already are not copied."""
