"""How server-side apply merges each type, like `schema.Atom` in structured-merge-diff.

Struct fields, map entries and the items of associative lists can each have their own field manager.
A scalar, and any value that the schema declares atomic, is owned as a whole.
"""

from __future__ import annotations

from functools import cache, cached_property, lru_cache
from typing import TYPE_CHECKING, Any, Final

from decube.kube.schema.types import is_atomic_struct, json_fields_of_struct
from decube.kube.schema.values import ZERO_VALUES
from decube.registry.patches.managed.field_sets import list_item_path_element

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.kube.metadata import JsonValue

_ATOMIC: Final = "atomic"
_GRANULAR: Final = "granular"
_SET: Final = "set"
_STEPS_MAX: Final = 4096
_CACHED_KEY_LENGTH_MAX: Final = 256
# The only keys with a default. Clients leave out `protocol`, and storage an empty `name`.
_KEY_DEFAULTS: Final = {"protocol": "TCP", "name": ""}


class MergeSchema:
    """Describes how server-side apply merges a type: atomically, or by field, key or item.

    `items` is the schema of a map's values or a list's items. `keys` maps the key fields of an
    associative list to their defaults; `keys` is empty for a set of scalars, and otherwise None.
    `rejects_null` marks a map or list of a custom resource that cannot be stored as null.
    """

    def __init__(
        self,
        fields: Callable[[], dict[str, MergeSchema]] = dict,
        items: MergeSchema | None = None,
        keys: Mapping[str, Any] | None = None,
        *,
        is_atomic: bool = False,
        rejects_null: bool = False,
    ) -> None:
        self._make_fields = fields
        self.items = items
        self.keys = keys
        self.is_atomic = is_atomic
        self.rejects_null = rejects_null

    @cached_property
    def field_schemas(self) -> dict[str, MergeSchema]:
        """The merge schema of each field, built lazily because types can be recursive."""
        return self._make_fields()

    @cached_property
    def item_schema(self) -> MergeSchema:
        """The merge schema of list items, map values and undeclared fields."""
        return self.items or SCHEMALESS

    def path_element_of_item(self, item: JsonValue) -> str:
        """Return the `FieldsV1` key (`k:...` or `v:...`) that identifies an item of this list."""
        if not self.keys or not isinstance(item, dict):
            return list_item_path_element("v", item)
        values = [
            default if (value := item.get(name)) is None else value
            for name, default in self.keys.items()
        ]
        for value in values:
            # A client can send a map or a list as a key, and the cache must not keep long strings.
            is_long = type(value) is str and len(value) > _CACHED_KEY_LENGTH_MAX
            if is_long or isinstance(value, (dict, list)):
                return _keyed_item_path_element.__wrapped__(tuple(self.keys), *values)
        return _keyed_item_path_element(tuple(self.keys), *values)


@lru_cache(_STEPS_MAX, typed=True)
def _keyed_item_path_element(names: tuple[str, ...], *values: object) -> str:
    """Return the `FieldsV1` key `k:{...}` for a list item's key fields, and cache the result."""
    keys = zip(names, values, strict=True)
    return list_item_path_element("k", {name: value for name, value in keys if value is not None})


ATOMIC: Final = MergeSchema(is_atomic=True)
SCHEMALESS: Final = MergeSchema()
"""The shape of a value without a schema: maps are granular, and lists atomic."""
SCHEMALESS.items = SCHEMALESS


@cache
def merge_schema_of_type(type_name: str, list_keys: str = "") -> MergeSchema:
    """Return the server-side apply schema of a built-in Go type.

    `list_keys` holds the comma-separated `+listMapKey`s, or a marker for atomic, set or granular.
    """
    if type_name.startswith("[]"):
        if list_keys in ("", _ATOMIC):
            return ATOMIC
        struct = type_name[2:]
        keys = (
            {} if list_keys == _SET else _list_map_keys_with_defaults(struct, list_keys.split(","))
        )
        return MergeSchema(items=merge_schema_of_type(struct), keys=keys)
    if list_keys == _ATOMIC or (list_keys != _GRANULAR and is_atomic_struct(type_name)):
        return ATOMIC
    if type_name.startswith("map "):
        return MergeSchema(items=merge_schema_of_type(type_name[4:]))
    if "/" not in type_name:
        return SCHEMALESS if type_name == "raw" else ATOMIC
    return MergeSchema(
        lambda: {
            name: merge_schema_of_type(field.type, field.list_keys)
            for name, field in json_fields_of_struct(type_name).items()
        }
    )


def _list_map_keys_with_defaults(struct: str, names: list[str]) -> dict[str, Any]:
    """Return the key fields of an associative list, sorted by name, each with its default value."""
    fields = json_fields_of_struct(struct)
    return {
        name: _KEY_DEFAULTS.get(
            name, None if fields[name].has_omitempty else ZERO_VALUES.get(fields[name].type)
        )
        for name in sorted(names)
    }
