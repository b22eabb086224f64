"""Encrypts Secrets at rest, like kube-apiserver's value transformers.

A Secret is stored as `{"encrypted": "..."}`. Its storage key is authenticated with the value, so a
value that is copied to another name cannot be decrypted.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.crypto.encryption import Encryption, UnknownSecret, UnreadableValue
from decube.kube.kinds import SECRETS
from decube.store.types import Put, RangeRequest, RangeResult, Txn, TxnResult
from decube.store.wrappers import DelegatingStore, Pending

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store, Watch
    from decube.store.types import (
        Event,
        KeyValue,
        Operation,
        OperationResult,
        WatchBatch,
        WatchRequest,
    )

_SECRETS_PREFIX: Final = SECRETS.key_prefix.encode()
_FIELD: Final = "secret"
_ENVELOPE_START: Final = b'{"encrypted":"'
_ENVELOPE_END: Final = b'"}'


class EncryptingStore(DelegatingStore):
    """A store that encrypts Secrets on write and decrypts them on read and watch."""

    def __init__(self, store: Store, encryption: Encryption) -> None:
        super().__init__(store)
        self._encryption = encryption

    async def range(self, request: RangeRequest) -> RangeResult:
        """Read a range of keys from the store, decrypting the Secrets among them."""
        result = await self._store.range(request)
        return self._decrypt_range_result(result)

    def txn(self, request: Txn) -> Pending[TxnResult]:
        """Run a store transaction, encrypting written Secrets and decrypting those it reads."""
        if not any(map(_may_touch_secrets, (*request.success, *request.failure))):
            return self._store.txn(request)
        return self._run_txn_with_encryption(request)

    async def _run_txn_with_encryption(self, request: Txn) -> TxnResult:
        return self._decrypt_txn_result(await self._store.txn(self._encrypt_txn(request)))

    @asynccontextmanager
    async def watch(self, request: WatchRequest) -> AsyncIterator[Watch]:
        """Watch a range of keys in the store, decrypting the Secrets in the events."""
        first, end = request.range.key, request.range.end
        has_secrets = end == b"\0" or _key_range_overlaps_secrets(first, end or first)
        async with self._store.watch(request) as batches:
            yield _DecryptingWatch(batches, self) if has_secrets else batches

    def _encrypt_txn(self, request: Txn) -> Txn:
        return msgspec.structs.replace(
            request,
            success=tuple(map(self._encrypt_operation, request.success)),
            failure=tuple(map(self._encrypt_operation, request.failure)),
        )

    def _encrypt_operation(self, operation: Operation) -> Operation:
        if isinstance(operation, Txn):
            return self._encrypt_txn(operation)
        if not isinstance(operation, Put) or not operation.key.startswith(_SECRETS_PREFIX):
            return operation
        ciphertext = self._encryption.encrypt(operation.value, _FIELD, operation.key).encode()
        return msgspec.structs.replace(
            operation, value=_ENVELOPE_START + ciphertext + _ENVELOPE_END
        )

    def _decrypt_txn_result(self, result: TxnResult) -> TxnResult:
        results = tuple(map(self._decrypt_operation_result, result.results))
        return msgspec.structs.replace(result, results=results)

    def _decrypt_operation_result(self, result: OperationResult) -> OperationResult:
        if isinstance(result, TxnResult):
            return self._decrypt_txn_result(result)
        return self._decrypt_range_result(result) if isinstance(result, RangeResult) else result

    def _decrypt_range_result(self, result: RangeResult) -> RangeResult:
        # The rows are sorted, so the first and last key tell whether any is a Secret.
        if not result.kvs or not _key_range_overlaps_secrets(result.kvs[0].key, result.kvs[-1].key):
            return result
        return msgspec.structs.replace(result, kvs=tuple(map(self.decrypt, result.kvs)))

    def decrypt(self, row: KeyValue) -> KeyValue:
        """Return a stored key-value pair with its value decrypted, if it is an encrypted Secret.

        A value that cannot be decrypted is left as it is, so only this Secret becomes unreadable.
        """
        if not row.key.startswith(_SECRETS_PREFIX) or not row.value.startswith(_ENVELOPE_START):
            return row
        ciphertext = row.value[len(_ENVELOPE_START) : -len(_ENVELOPE_END)].decode(errors="replace")
        try:
            value = self._encryption.decrypt(ciphertext, _FIELD, row.key)
        except UnknownSecret, UnreadableValue:
            return row
        return msgspec.structs.replace(row, value=value)


def _may_touch_secrets(operation: Operation) -> bool:
    """Return whether an operation may read or write a Secret."""
    # A class pattern of `match` takes several times as long as `isinstance`.
    if isinstance(operation, Put):
        return operation.key.startswith(_SECRETS_PREFIX)
    if isinstance(operation, Txn):
        return True
    return bool(operation.range.end) or operation.range.key.startswith(_SECRETS_PREFIX)


def _key_range_overlaps_secrets(first: bytes, last: bytes) -> bool:
    return first[: len(_SECRETS_PREFIX)] <= _SECRETS_PREFIX <= last[: len(_SECRETS_PREFIX)]


class _DecryptingWatch:
    """A store watch whose events carry decrypted Secrets."""

    def __init__(self, batches: Watch, store: EncryptingStore) -> None:
        self._batches = batches
        self._store = store
        self.request_progress = batches.request_progress

    def __aiter__(self) -> AsyncIterator[WatchBatch]:
        return self

    async def __anext__(self) -> WatchBatch:
        batch = await anext(self._batches)
        events = batch.events
        if not any(event.kv.key.startswith(_SECRETS_PREFIX) for event in events):
            return batch
        return msgspec.structs.replace(batch, events=tuple(map(self._decrypt_event, events)))

    def _decrypt_event(self, event: Event) -> Event:
        kv = event.kv if event.deleted else self._store.decrypt(event.kv)
        previous = event.previous and self._store.decrypt(event.previous)
        return msgspec.structs.replace(event, kv=kv, previous=previous)
