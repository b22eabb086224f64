"""The types of Kubernetes' API, from the generated table `types.json`.

A field is `name: [number, type, flags, patch strategy, patch merge key, list keys]`:

* `number` is that of the protobuf message, 0 for a field that is only in JSON.
* `type` is the name of a struct, such as `core/v1.Container`, or of a plain value, maybe after `[]`
  for a list and `map ` for a map with names. After `message ` a list has a protobuf message.
* `flags`: with `o` an empty value is omitted, and with `p` an empty value differs from none.
* Fields with a name such as `<1>` are structs whose fields belong to the surrounding object.

Each struct is read when it is first needed, because a server uses few of them.
"""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import Final

import msgspec

META: Final = "meta/v1.ObjectMeta"
_FILE: Final = "types.json"


class GoStructField(msgspec.Struct, frozen=True, array_like=True):
    """A field of a Kubernetes API struct: its protobuf number, type and patch strategy."""

    number: int
    type: str
    flags: str = ""
    patch_strategy: str = ""
    patch_merge_key: str = ""
    list_keys: str = ""

    @property
    def has_omitempty(self) -> bool:
        """Whether the field has `omitempty`."""
        return "o" in self.flags

    @property
    def is_pointer(self) -> bool:
        """Whether the field is a Go pointer, so that its zero value differs from unset."""
        return "p" in self.flags


class _GoStructDefinitions(msgspec.Struct, frozen=True):
    kinds: dict[str, str]
    atomic: frozenset[str]
    types: dict[str, msgspec.Raw]


def read_go_struct_definitions_json() -> bytes:
    """Return `types.json`, the generated description of the Kubernetes API's Go structs."""
    return Path(__file__).with_name(_FILE).read_bytes()


@cache
def _load_go_struct_definitions() -> _GoStructDefinitions:
    table = msgspec.json.decode(read_go_struct_definitions_json(), type=_GoStructDefinitions)
    # Copies, so that the whole file does not stay in memory.
    types = {name: raw.copy() for name, raw in table.types.items()}
    return _GoStructDefinitions(table.kinds, table.atomic, types)


def go_struct_name_of_kind(api_version: str, kind: str) -> str:
    """Return a kind's Go struct name, such as `apps/v1.Deployment`. Raises `KeyError`."""
    return _load_go_struct_definitions().kinds[f"{api_version} {kind}"]


def is_atomic_struct(struct: str) -> bool:
    """Return whether server-side apply treats a struct as a unit (`structType=atomic`)."""
    return struct in _load_go_struct_definitions().atomic


@cache
def declared_fields_of_struct(struct: str) -> dict[str, GoStructField]:
    """Return a struct's direct fields, with inlined structs unexpanded. Raises `KeyError`."""
    return msgspec.json.decode(
        _load_go_struct_definitions().types[struct], type=dict[str, GoStructField]
    )


@cache
def json_fields_of_struct(struct: str) -> dict[str, GoStructField]:
    """Return a struct's JSON fields in order, with inlined structs expanded. Raises `KeyError`."""
    fields: dict[str, GoStructField] = {}
    for name, field in declared_fields_of_struct(struct).items():
        fields |= json_fields_of_struct(field.type) if name.startswith("<") else {name: field}
    return fields
