"""Encrypts Secrets between the orchestrator and the store.

Their rows contain `{"encrypted": "..."}`. The cipher includes the key of the row, so a value that
was copied to another name cannot be read.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.encryption import UnknownSecret, UnreadableValue
from decube.parts.orchestrator.model.kinds import kind_of
from decube.store.delegating import DelegatingStore
from decube.store.types import Delete, Put, RangeRequest, RangeResult, Txn, TxnResult

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.kit.encryption import Encryption
    from decube.store.protocol import Store, Watch
    from decube.store.types import (
        Event,
        KeyValue,
        Operation,
        OperationResult,
        WatchBatch,
        WatchRequest,
    )

_ROOT: Final = kind_of("v1", "Secret").key_prefix.encode()
_FIELD: Final = "secret"
_START: Final = b'{"encrypted":"'
_END: Final = b'"}'


class EncryptingStore(DelegatingStore):
    """A store in which Secrets are encrypted. Its users see them as they are."""

    def __init__(self, store: Store, encryption: Encryption) -> None:
        super().__init__(store)
        self._encryption = encryption

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read keys; see `Store.range`."""
        found = await self._store.range(request)
        return self._opened_range(found)

    async def txn(self, request: Txn) -> TxnResult:
        """Evaluate a transaction; see `Store.txn`."""
        if not any(map(_has_secret, (*request.success, *request.failure))):
            return await self._store.txn(request)
        return self._opened_txn(await self._store.txn(self._sealed_txn(request)))

    @asynccontextmanager
    async def watch(self, request: WatchRequest) -> AsyncIterator[Watch]:
        """Open a watch; see `Store.watch`."""
        async with self._store.watch(request) as batches:
            yield _OpenedWatch(batches, self)

    def _sealed_txn(self, request: Txn) -> Txn:
        return msgspec.structs.replace(
            request,
            success=tuple(map(self._sealed, request.success)),
            failure=tuple(map(self._sealed, request.failure)),
        )

    def _sealed(self, operation: Operation) -> Operation:
        if isinstance(operation, Txn):
            return self._sealed_txn(operation)
        if not isinstance(operation, Put) or not operation.key.startswith(_ROOT):
            return operation
        text = self._encryption.encrypt(operation.value, _FIELD, operation.key).encode()
        return msgspec.structs.replace(operation, value=_START + text + _END)

    def _opened_txn(self, result: TxnResult) -> TxnResult:
        results = tuple(map(self._opened_result, result.results))
        return msgspec.structs.replace(result, results=results)

    def _opened_result(self, result: OperationResult) -> OperationResult:
        if isinstance(result, TxnResult):
            return self._opened_txn(result)
        return self._opened_range(result) if isinstance(result, RangeResult) else result

    def _opened_range(self, result: RangeResult) -> RangeResult:
        # The rows are in order, and those of Secrets are together.
        if not result.kvs or not _may_have_secrets(result.kvs[0].key, result.kvs[-1].key):
            return result
        return msgspec.structs.replace(result, kvs=tuple(map(self.opened, result.kvs)))

    def opened(self, row: KeyValue) -> KeyValue:
        """Return a row with its value as it was written.

        One that cannot be decrypted stays as it is: an unreadable row, which fails alone.
        """
        if not row.key.startswith(_ROOT) or not row.value.startswith(_START):
            return row
        text = row.value[len(_START) : -len(_END)].decode(errors="replace")
        try:
            value = self._encryption.decrypt(text, _FIELD, row.key)
        except (UnknownSecret, UnreadableValue):
            return row
        return msgspec.structs.replace(row, value=value)


def _has_secret(operation: Operation) -> bool:
    """Return whether an operation may write or read Secrets. Only few do."""
    match operation:
        case Put(key=key):
            return key.startswith(_ROOT)
        case RangeRequest(range=keys) | Delete(range=keys):
            return bool(keys.end) or keys.key.startswith(_ROOT)
        case _:
            return True


def _may_have_secrets(first: bytes, last: bytes) -> bool:
    return first[: len(_ROOT)] <= _ROOT <= last[: len(_ROOT)]


class _OpenedWatch:
    """The batches of a watch, with readable Secrets."""

    def __init__(self, batches: Watch, store: EncryptingStore) -> None:
        self._batches = batches
        self._store = store
        self.request_progress = batches.request_progress

    def __aiter__(self) -> AsyncIterator[WatchBatch]:
        return self

    async def __anext__(self) -> WatchBatch:
        batch = await anext(self._batches)
        events = batch.events
        if not any(event.kv.key.startswith(_ROOT) for event in events):
            return batch
        return msgspec.structs.replace(batch, events=tuple(map(self._opened, events)))

    def _opened(self, event: Event) -> Event:
        kv = event.kv if event.deleted else self._store.opened(event.kv)
        previous = event.previous and self._store.opened(event.previous)
        return msgspec.structs.replace(event, kv=kv, previous=previous)
