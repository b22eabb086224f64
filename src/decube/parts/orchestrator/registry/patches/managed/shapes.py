"""Which parts of a value can have managers of their own.

The fields of structs and the entries of maps can, and the items of lists with keys. A plain value,
and everything that the schema calls atomic, belongs to one manager as a whole.
"""

from __future__ import annotations

from functools import cache, cached_property, lru_cache
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.model.schema.types import fields_of, is_atomic
from decube.parts.orchestrator.model.schema.values import ZERO_VALUES
from decube.parts.orchestrator.registry.patches.managed.field_sets import step_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_ATOMIC: Final = "atomic"
_GRANULAR: Final = "granular"
_SET: Final = "set"
_STEPS_MAX: Final = 4096
_KEY_MAX: Final = 256
# The only keys with a default. Clients leave them out.
_KEY_DEFAULTS: Final = {"protocol": "TCP"}


class Shape:
    """The shape of a value.

    `items` is that of the entries of a map or list. `keys` names the fields that tell the items of
    a list apart, with their defaults; it is empty if the items are plain values.
    """

    def __init__(
        self,
        fields: Callable[[], Mapping[str, Shape]] = dict,
        items: Shape | None = None,
        keys: Mapping[str, Any] | None = None,
        *,
        is_whole: bool = False,
    ) -> None:
        self._make_fields = fields
        self.items = items
        self.keys = keys
        self.is_whole = is_whole
        """Whether the value has one manager."""

    @cached_property
    def fields(self) -> Mapping[str, Shape]:
        """The named fields. They are made at the first use, because a type can contain itself."""
        return self._make_fields()

    @cached_property
    def steps(self) -> Mapping[str, str]:
        """The steps to the named fields."""
        return {name: f"f:{name}" for name in self.fields}

    def step(self, item: Any) -> str:  # noqa: ANN401 - any JSON
        """Return the step from a list to its item."""
        if not self.keys or not isinstance(item, dict):
            return step_of("v", item)
        names = tuple(self.keys)
        values = [item.get(name, default) for name, default in self.keys.items()]
        for value in values:
            # A client can send a map or a list as a key, and the cache must not keep long texts.
            if isinstance(value, dict | list) or (type(value) is str and len(value) > _KEY_MAX):
                return _keyed_step.__wrapped__(names, *values)
        return _keyed_step(names, *values)


@lru_cache(_STEPS_MAX, typed=True)
def _keyed_step(names: tuple[str, ...], *values: object) -> str:
    """Return the step to an item. Most objects of a kind have items with the same keys."""
    found = zip(names, values, strict=True)
    return step_of("k", {name: value for name, value in found if value is not None})


WHOLE: Final = Shape(is_whole=True)
ANY: Final = Shape()
"""A value without a schema: its maps are divided, its lists are not."""
ANY.items = ANY


@cache
def shape_of(kind: str, relation: str = "") -> Shape:
    """Return the shape of a type of the schema. `relation` is the `list_keys` of its field."""
    if kind.startswith("[]"):
        if relation in ("", _ATOMIC):
            return WHOLE
        struct = kind[2:]
        keys = {} if relation == _SET else _keys(struct, relation.split(","))
        return Shape(items=shape_of(struct), keys=keys)
    if relation == _ATOMIC or (relation != _GRANULAR and is_atomic(kind)):
        return WHOLE
    if kind.startswith("map "):
        return Shape(items=shape_of(kind[4:]))
    if "/" not in kind:
        return ANY if kind == "raw" else WHOLE
    return Shape(
        lambda: {
            name: shape_of(field.type, field.list_keys) for name, field in fields_of(kind).items()
        }
    )


def _keys(struct: str, names: list[str]) -> dict[str, Any]:
    """Return the keys of a list, sorted, with what they are in an item without them."""
    fields = fields_of(struct)
    return {
        name: _KEY_DEFAULTS.get(
            name, None if fields[name].is_omitted else ZERO_VALUES.get(fields[name].type)
        )
        for name in sorted(names)
    }
