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
from decube.store.types import Put, RangeResult, Txn, TxnResult
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.custom_types import CustomResourceVersion
    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.registry.webhooks.conversion import CustomResourceConverter
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, Operation, OperationResult, RangeRequest


def store_with_version_conversion(
    store: Store, kind: ResourceKind, converter: CustomResourceConverter | None
) -> Store:
    """Return the store for a kind, wrapped to convert versions if it has a conversion webhook."""
    if converter is None or not kind.has_conversion_webhook:
        return store
    return VersionConvertingStore(store, kind, converter)


def needs_storage_version_migration(store: Store, kind: ResourceKind, row: KeyValue) -> bool:
    """Return whether an object read through `store` was not in its CRD's storage version."""
    if isinstance(store, VersionConvertingStore):
        return store.needs_migration
    return kind.custom is not None and not is_encoded_in_api_version(
        kind_in_storage_version(kind), row.value
    )


async def convert_written_object_for_response(store: Store, item: Object) -> Object:
    """Convert a just stored custom resource to the request's API version. Raises `StatusError`."""
    if not isinstance(store, VersionConvertingStore):
        return item
    return await store.convert_last_written_object(item["metadata"]["resourceVersion"])


async def convert_dry_run_object_for_response(store: Store, item: Object) -> Object:
    """Convert a dry run's object to the storage version and back. Raises `StatusError`."""
    if not isinstance(store, VersionConvertingStore):
        return item
    return await store.round_trip_storage_version(item)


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
    """A store wrapper that converts one custom kind between its requested and storage versions."""

    def __init__(
        self, store: Store, kind: ResourceKind, converter: CustomResourceConverter
    ) -> None:
        super().__init__(store)
        self._kind = kind
        self._key_prefix = kind.key_prefix.encode()
        self._converter = converter
        self._written: Object | None = None
        self.needs_migration = False
        """Whether a row was read that is not in the storage version."""

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read a range of keys, converting the custom resources to the requested version."""
        return await self._to_request_version(await self._store.range(request))

    async def txn(self, request: Txn) -> TxnResult:
        """Run a store transaction, writing the storage version and reading the requested one."""
        success = tuple(
            [await self._to_storage_version(operation) for operation in request.success]
        )
        result = await self._store.txn(msgspec.structs.replace(request, success=success))
        results: list[OperationResult] = [
            await self._to_request_version(response)
            if isinstance(response, RangeResult)
            else response
            for response in result.results
        ]
        return msgspec.structs.replace(result, results=tuple(results))

    async def _to_storage_version(self, operation: Operation) -> Operation:
        if not isinstance(operation, Put) or not operation.key.startswith(self._key_prefix):
            return operation
        kind = kind_in_storage_version(self._kind)
        item = msgspec.json.decode(operation.value)
        (item,) = await self._converter.convert(self._kind, [item], kind.api_version)
        self._written = item
        return msgspec.structs.replace(operation, value=encode_for_storage(kind, item))

    async def convert_last_written_object(self, revision: str) -> Object:
        """Convert the last written object from the storage version to the request's API version.

        Raises `StatusError` if the conversion fails.
        """
        version = self._kind.api_version
        (item,) = await self._converter.convert(self._kind, [self._written or {}], version)
        item["metadata"]["resourceVersion"] = revision
        return item

    async def round_trip_storage_version(self, item: Object) -> Object:
        """Convert an object to the storage version and back, like `DryRunnableStorage.copyInto`."""
        for kind in (kind_in_storage_version(self._kind), self._kind):
            (item,) = await self._converter.convert(self._kind, [item], kind.api_version)
        return item

    async def _to_request_version(self, result: RangeResult) -> RangeResult:
        rows_of_kind = [
            row for row in result.kvs if row.key.startswith(self._key_prefix) and row.value
        ]
        storage_kind = kind_in_storage_version(self._kind)
        self.needs_migration = self.needs_migration or not all(
            is_encoded_in_api_version(storage_kind, row.value) for row in rows_of_kind
        )
        if len(rows_of_kind) < len(result.kvs):
            return result
        rows = await convert_to_request_version(self._kind, result.kvs, self._converter)
        return msgspec.structs.replace(result, kvs=tuple(rows))
