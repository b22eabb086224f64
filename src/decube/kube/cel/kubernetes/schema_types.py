"""The CEL types of OpenAPI schemas, and the largest sizes of their values, like `SchemaDeclType`.

Everything is computed on demand, because a rule looks at a small part of a large schema.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.kube.cel.language import types
from decube.kube.cel.language.costs import SizeRange
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.parser import RESERVED_WORDS

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.metadata import Object

REQUEST_BYTES_MAX: Final = 3 * 1024 * 1024
"""What limits the values for which a schema has no `maxLength`, `maxItems` or `maxProperties`."""
_ESCAPES: Final = {"__": "__underscores__", ".": "__dot__", "-": "__dash__", "/": "__slash__"}
_UNESCAPES: Final = {escaped: plain for plain, escaped in _ESCAPES.items()}
_ESCAPED: Final = re.compile(r"__[^_]+__")
_ESCAPABLE: Final = re.compile(r"__|[./-]")
_NAME_LENGTH_MAX: Final = 253
_UTF8_BYTES_MAX: Final = 4
_STEPS_PER_NODE: Final = 30
_SCALARS: Final = {
    ("boolean", ""): (types.BOOL, 4, 0),
    ("integer", ""): (types.INT, 1, 0),
    ("number", ""): (types.DOUBLE, 1, 0),
    ("string", ""): (types.STRING, 2, None),
    ("string", "byte"): (types.BYTES, 2, None),
    ("string", "duration"): (types.DURATION, 3, 32),
    ("string", "date"): (types.TIMESTAMP, 12, 12),
    ("string", "date-time"): (types.TIMESTAMP, 21, 32),
}
"""By `type` and `format`: the CEL type, the fewest bytes in JSON, and any fixed largest size."""


def escape_field_name(name: str) -> str:
    """Return a property's name as a CEL identifier: `a-b` is `a__dash__b`, and `if` is `__if__`."""
    return (
        f"__{name}__"
        if name in RESERVED_WORDS
        else _ESCAPABLE.sub(lambda match: _ESCAPES[match[0]], name)
    )


def unescape_field_name(name: str) -> str:
    """Return the name of the property that a CEL identifier stands for."""
    if "__" not in name:
        return name
    charge_cpu_budget(len(name))
    if name == f"__{name[2:-2]}__" and name[2:-2] in RESERVED_WORDS:
        return name[2:-2]
    return _ESCAPED.sub(lambda match: _UNESCAPES.get(match[0], match[0]), name)


class CelSchemaNode:
    """A node of a CRD's OpenAPI schema, with its CEL type and size bounds, like `DeclType`."""

    __slots__ = (
        "_fields",
        "_min_bytes",
        "_scalar",
        "element",
        "name",
        "properties",
        "source",
        "type",
    )

    def __init__(self, source: Object, name: str = "selfType", *, is_root: bool = False) -> None:
        charge_cpu_budget(_STEPS_PER_NODE)
        self.source, self.name = source, name
        self.properties: Object = source.get("properties") or {}
        if is_root or source.get("x-kubernetes-embedded-resource"):
            self.properties = _with_type_and_object_meta(self.properties)
        schema_type = source.get("type", "")
        self._scalar = _SCALARS.get((schema_type, source.get("format", ""))) or _SCALARS.get(
            (schema_type, "")
        )
        self._fields: dict[str, CelSchemaNode] = {}
        self._min_bytes = 0
        is_list = schema_type == "array"
        element = source.get("items" if is_list else "additionalProperties")
        self.element = None
        """The schema of a list's items or of a map's values."""
        if isinstance(element, dict) and self._scalar is None:
            self.element = CelSchemaNode(element, f"{name}.@idx" if is_list else f"{name}.@elem")
        self.type = self._derive_cel_type()
        """None for a value without a `type`, and for lists and maps of such values."""

    def _derive_cel_type(self) -> types.Type | None:
        if self.source.get("x-kubernetes-int-or-string"):
            return types.DYN
        if self._scalar is not None:
            return self._scalar[0]
        if self.element is None:
            is_object = self.source.get("type") == "object"
            return types.struct_type(self.name, self.find_field_type) if is_object else None
        if (element := self.element.type) is None:
            return None
        is_list = self.source.get("type") == "array"
        return types.list_type_of(element) if is_list else types.map_type_of(types.STRING, element)

    def find_property_schema(self, name: str) -> CelSchemaNode | None:
        """Return the schema of a property by its name in JSON."""
        if name not in self._fields and name in self.properties:
            self._fields[name] = CelSchemaNode(
                self.properties[name], f"{self.name}.{escape_field_name(name)}"
            )
        return self._fields.get(name)

    def find_field_type(self, identifier: str) -> types.Type | None:
        """Return the CEL type of a field. A keyword such as `namespace` needs no escaping."""
        field = self._find_property_by_cel_identifier(
            f"__{identifier}__" if identifier in RESERVED_WORDS else identifier
        )
        return None if field is None else field.type

    def _find_property_by_cel_identifier(self, identifier: str) -> CelSchemaNode | None:
        name = unescape_field_name(identifier)
        return self.find_property_schema(name) if escape_field_name(name) == identifier else None

    def estimate_field_size(self, path: Sequence[str]) -> SizeRange | None:
        """Return the size range of the field at a path below this schema, for cost estimation."""
        node = self
        for position, step in enumerate(path[1:], 2):
            if step == "@keys":
                is_map = node.type is not None and node.type.kind == "map"
                return SizeRange(0, 0) if is_map and position == len(path) else None
            child = (
                node.element
                if step in ("@items", "@values")
                else node._find_property_by_cel_identifier(step)
            )
            if child is None or child.type is None:
                return None
            node = child
        return SizeRange(0, node.max_value_length())

    def max_value_length(self) -> int:
        """Return the most bytes, items or entries that a value can have, like `MaxElements`."""
        source = self.source
        if self.element is not None:
            is_list = source.get("type") == "array"
            entry_bytes = self.element.min_serialized_size() + (1 if is_list else len('"a":,') + 1)
            limit = source.get("maxItems" if is_list else "maxProperties")
            return (REQUEST_BYTES_MAX - 2) // entry_bytes if limit is None else max(0, int(limit))
        if self.type not in (types.STRING, types.BYTES, types.DYN):
            return (self._scalar[2] or 0) if self._scalar else 0
        if (length := source.get("maxLength")) is not None:
            return max(0, int(length)) * (1 if self.type == types.BYTES else _UTF8_BYTES_MAX)
        if self.type == types.STRING and (choices := source.get("enum")):
            charge_cpu_budget(len(choices))
            return max(len(choice.encode()) if isinstance(choice, str) else 0 for choice in choices)
        return REQUEST_BYTES_MAX - 2

    def min_serialized_size(self) -> int:
        """Return the length of the shortest valid JSON value, like `MinSerializedSize`."""
        if self.type == types.DYN:
            return 1
        if self._scalar is not None:
            return self._scalar[1]
        self._min_bytes = self._min_bytes or len("{}") + sum(
            len(name) + field.min_serialized_size() + len('"":,')
            for name in set(self.source.get("required") or ())
            if (field := self.find_property_schema(name))
            and field.type
            and field.source.get("default") is None
        )
        return self._min_bytes


def _with_type_and_object_meta(properties: Object) -> Object:
    """Add `apiVersion`, `kind`, `metadata.name` and `metadata.generateName` to an object's schema.

    Like `WithTypeAndObjectMeta`.
    """
    declared = properties.get("metadata", {}).get("properties") or {}
    if {"apiVersion", "kind"} <= properties.keys() and {"name", "generateName"} <= declared.keys():
        return properties
    names = {
        name: {
            "type": "string",
            "maxLength": min(length, declared.get(name, {}).get("maxLength", length)),
        }
        for name, length in (("name", _NAME_LENGTH_MAX), ("generateName", _NAME_LENGTH_MAX - 1))
    }
    text = {"type": "string"}
    return {
        **properties,
        "apiVersion": text,
        "kind": text,
        "metadata": {"type": "object", "properties": names},
    }
