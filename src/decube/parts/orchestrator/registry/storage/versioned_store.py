"""Shows the rows of a kind in one version, and stores them in the storage version.

Only kinds whose definition has a webhook for conversions need it. All others are stored in the
version in which they are written, because their versions differ only in their names.
"""

from __future__ import annotations

from dataclasses import replace
from functools import lru_cache
from typing import TYPE_CHECKING, Final

import msgspec

from decube.parts.orchestrator.registry.storage.rows import encode, is_in_version
from decube.parts.orchestrator.registry.storage.unreadable import unreadable_reason
from decube.store.delegating import DelegatingStore
from decube.store.types import Put, RangeResult, Txn, TxnResult

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.parts.orchestrator.model.kinds import ResourceKind
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.webhooks.conversion import Converter
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, Operation, OperationResult, RangeRequest

_KINDS_MAX: Final = 1024


def store_for(store: Store, kind: ResourceKind, converter: Converter | None) -> Store:
    """Return a store that has the objects of a kind in its version."""
    if converter is None or kind.custom is None or kind.custom.conversion is None:
        return store
    return VersionedStore(store, kind, converter)


def has_old_rows(store: Store) -> bool:
    """Return whether objects were read that have to be written in the storage version."""
    return isinstance(store, VersionedStore) and store.has_old


async def as_written(store: Store, item: Object) -> Object:
    """Return an object after its write: a conversion can have changed it. Raises `Refused`."""
    if not isinstance(store, VersionedStore):
        return item
    return await store.written(item["metadata"]["resourceVersion"])


async def rows_in_version(
    kind: ResourceKind, rows: Sequence[KeyValue], converter: Converter
) -> Sequence[KeyValue]:
    """Return rows of a kind with their objects in its version. Raises `Refused`."""
    if kind.custom is None or kind.custom.conversion is None:
        return rows
    old = [row for row in rows if not (is_in_version(kind, row.value) or unreadable_reason(row))]
    if not old:
        return rows
    items = [msgspec.json.decode(row.value) for row in old]
    items = await converter.convert(kind, items, kind.api_version)
    new = {
        row.key: msgspec.structs.replace(row, value=encode(kind, item))
        for row, item in zip(old, items, strict=True)
    }
    return [new.get(row.key, row) for row in rows]


@lru_cache(_KINDS_MAX)
def _stored_kind(kind: ResourceKind) -> ResourceKind:
    """Return a kind in its storage version, which may not be served."""
    conversion = kind.custom and kind.custom.conversion
    return replace(kind, version=conversion.storage_version) if conversion else kind


class VersionedStore(DelegatingStore):
    """The objects of one kind. Other keys are as in the store."""

    def __init__(self, store: Store, kind: ResourceKind, converter: Converter) -> None:
        super().__init__(store)
        self._kind = kind
        self._root = kind.key_prefix.encode()
        self._converter = converter
        self._written: Object | None = None
        self.has_old = False
        """Whether a row was read that is not in the storage version."""

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read keys; see `Store.range`."""
        return await self._shown(await self._store.range(request))

    async def txn(self, request: Txn) -> TxnResult:
        """Evaluate a transaction; see `Store.txn`."""
        success = tuple([await self._stored(one) for one in request.success])
        answer = await self._store.txn(msgspec.structs.replace(request, success=success))
        results: list[OperationResult] = [
            await self._shown(one) if isinstance(one, RangeResult) else one
            for one in answer.results
        ]
        return msgspec.structs.replace(answer, results=tuple(results))

    async def _stored(self, operation: Operation) -> Operation:
        if not isinstance(operation, Put) or not operation.key.startswith(self._root):
            return operation
        kind = _stored_kind(self._kind)
        item = msgspec.json.decode(operation.value)
        (item,) = await self._converter.convert(self._kind, [item], kind.api_version)
        self._written = item
        return msgspec.structs.replace(operation, value=encode(kind, item))

    async def written(self, revision: str) -> Object:
        """Return the object that was written last, as a read returns it. Raises `Refused`."""
        version = self._kind.api_version
        (item,) = await self._converter.convert(self._kind, [self._written or {}], version)
        item["metadata"]["resourceVersion"] = revision
        return item

    async def _shown(self, found: RangeResult) -> RangeResult:
        own = [row for row in found.kvs if row.key.startswith(self._root) and row.value]
        stored = _stored_kind(self._kind)
        self.has_old = self.has_old or not all(is_in_version(stored, row.value) for row in own)
        if len(own) < len(found.kvs):
            return found
        rows = await rows_in_version(self._kind, found.kvs, self._converter)
        return msgspec.structs.replace(found, kvs=tuple(rows))
