"""Converts custom resources between the requested version and the storage version.

Only definitions with a conversion webhook need this. The versions of the others differ only in
`apiVersion`, which `encode_for_storage` sets.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from decube.kit.offload import estimate_json_cost, offload
from decube.registry.custom.compiled_schema import get_compiled_schema
from decube.registry.custom.schema.structural import prune_and_default_stored_object
from decube.registry.storage.rows import (
    encode_for_storage,
    is_encoded_in_api_version,
    kind_in_storage_version,
)
from decube.registry.storage.stored_versions import is_in_dropped_version
from decube.registry.storage.unreadable import unreadable_reason
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.custom_types import CustomResourceVersion
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.webhooks.conversion import CustomResourceConverter
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, RangeRequest, RangeResult


def store_with_version_conversion(
    store: Store, kind: ResourceKind, converter: CustomResourceConverter | None
) -> Store:
    """Return the store for reads of a kind, wrapped to convert them if that needs a webhook."""
    if converter is None or not kind.has_conversion_webhook:
        return store
    return VersionConvertingStore(store, kind, converter)


def needs_storage_version_migration(kind: ResourceKind, row: KeyValue) -> bool:
    """Return whether a stored object is not in its CRD's storage version."""
    return kind.custom is not None and not is_encoded_in_api_version(
        kind_in_storage_version(kind), row.value
    )


async def convert_to_storage_version(
    kind: ResourceKind, item: Object, converter: CustomResourceConverter
) -> tuple[ResourceKind, Object]:
    """Return a custom resource in its storage version, and that kind. Raises `StatusError`."""
    storage_kind = kind_in_storage_version(kind)
    unconverted = msgspec.json.decode(encode_for_storage(kind, item))
    (converted,) = await converter.convert(kind, [unconverted], storage_kind.api_version)
    return storage_kind, converted


async def convert_written_object_for_response(
    kind: ResourceKind, item: Object, value: bytes, converter: CustomResourceConverter
) -> Object:
    """Convert `value`, the stored form of `item`, back to its API version. Raises `StatusError`."""
    (converted,) = await converter.convert(kind, [msgspec.json.decode(value)], kind.api_version)
    if version := item["metadata"].get("resourceVersion"):
        converted["metadata"]["resourceVersion"] = version
    return converted


async def row_in_request_version(
    kind: ResourceKind, row: KeyValue, converter: CustomResourceConverter | None
) -> KeyValue:
    """Return a stored object in the API version of `kind`; see `convert_to_request_version`."""
    if converter is None or not kind.has_conversion_webhook:
        return row
    (converted,) = await convert_to_request_version(kind, [row], converter)
    return converted


async def convert_to_request_version(
    kind: ResourceKind, rows: Sequence[KeyValue], converter: CustomResourceConverter
) -> Sequence[KeyValue]:
    """Convert stored custom resources to the API version of `kind`. Raises `StatusError`.

    Unreadable objects and those of a dropped version stay as they are, for the caller to reject.
    """
    if kind.custom is None or kind.custom.conversion is None:
        return rows
    unconverted = [
        row
        for row in rows
        if not (is_encoded_in_api_version(kind, row.value) or unreadable_reason(row))
        and not is_in_dropped_version(kind, row)
    ]
    if not unconverted:
        return rows
    weight = sum(estimate_json_cost(row.value) for row in unconverted)
    items = await offload(weight, _decode_with_defaults, kind.custom, unconverted)
    items = await converter.convert(kind, items, kind.api_version)
    converted = {
        row.key: msgspec.structs.replace(row, value=encode_for_storage(kind, item))
        for row, item in zip(unconverted, items, strict=True)
    }
    return [converted.get(row.key, row) for row in rows]


def _decode_with_defaults(custom: CustomResourceVersion, rows: list[KeyValue]) -> list[Object]:
    """Decode stored objects, each with the current defaults of the version that it is stored in."""
    items = [msgspec.json.decode(row.value) for row in rows]
    for index, item in enumerate(items):
        if version := custom.all_versions.get(item["apiVersion"]):
            schema = get_compiled_schema(version).structural_schema
            if schema.has_defaults:
                items[index] = prune_and_default_stored_object(item, schema)
    return items


class VersionConvertingStore(DelegatingStore):
    """A store wrapper whose ranges show one custom kind in its requested version."""

    def __init__(
        self, store: Store, kind: ResourceKind, converter: CustomResourceConverter
    ) -> None:
        super().__init__(store)
        self._kind = kind
        self._key_prefix = kind.key_prefix.encode()
        self._converter = converter

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read a range of keys, converting the custom resources to the requested version."""
        result = await self._store.range(request)
        if not all(row.key.startswith(self._key_prefix) and row.value for row in result.kvs):
            return result
        rows = await convert_to_request_version(self._kind, result.kvs, self._converter)
        return msgspec.structs.replace(result, kvs=tuple(rows))
