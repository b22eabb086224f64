"""Converts between the store's types and the tuples of the extension module."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.errors import Internal, Invalid
from decube.store.types import (
    CompareTarget,
    Delete,
    DeleteResult,
    Event,
    KeyValue,
    LeaseId,
    Put,
    PutResult,
    RangeRequest,
    RangeResult,
    Revision,
    Txn,
    TxnResult,
)

if TYPE_CHECKING:
    from decube import _native
    from decube.store.types import Compare, Operation, OperationResult

_VALUE: Final = CompareTarget.VALUE


def encode_txn(
    txn: Txn,
) -> tuple[list[_native._Compare], list[_native._Operation], list[_native._Operation]]:
    """Convert a transaction and its nested ones."""
    return (
        [_encode_compare(compare) for compare in txn.compares],
        [_encode_operation(operation) for operation in txn.success],
        [_encode_operation(operation) for operation in txn.failure],
    )


def _encode_operation(operation: Operation) -> _native._Operation:
    match operation:
        case Put(key=key, value=value, lease=lease, prev_kv=prev_kv):
            return ("put", key, value, lease, prev_kv)
        case RangeRequest():
            return (
                "range",
                operation.range.key,
                operation.range.end,
                operation.limit,
                operation.revision,
                operation.keys_only,
                operation.count_only,
            )
        case Delete(range=keys, prev_kv=prev_kv):
            return ("delete", keys.key, keys.end, prev_kv)
        case Txn():
            return ("txn", *encode_txn(operation))


def _encode_compare(compare: Compare) -> _native._Compare:
    operand = compare.operand
    if isinstance(operand, bytes) is not (compare.target is _VALUE):
        raise Invalid("a compare of VALUE takes bytes, any other an int", field="operand")
    keys = compare.range
    return (keys.key, keys.end, compare.target, compare.operator, operand)


def decode_txn(request: Txn, response: _native._TxnResponse) -> TxnResult:
    """Convert the engine's response to a transaction, including nested ones."""
    return _decode_txn(request, response, Revision(response[0]))


def _decode_txn(request: Txn, response: _native._TxnResponse, revision: Revision) -> TxnResult:
    # As in etcd, nested responses have no revision: they share the outermost one.
    _, succeeded, results = response
    operations = request.success if succeeded else request.failure
    return TxnResult(
        revision,
        succeeded,
        tuple(
            [
                _decode_result(operation, result, revision)
                for operation, result in zip(operations, results, strict=True)
            ]
        ),
    )


def _decode_result(
    operation: Operation, result: _native._OperationResponse, outermost: Revision
) -> OperationResult:
    match operation, result:
        case _, ("put", revision, previous):
            return PutResult(Revision(revision), previous and decode_key_value(previous))
        case RangeRequest(keys_only=keys_only), ("range", revision, records, count, more):
            # The engine returns complete records.
            decode = _decode_key_only if keys_only else decode_key_value
            kvs = tuple([decode(record) for record in records])
            return RangeResult(Revision(revision), kvs, count, more)
        case _, ("delete", revision, deleted, previous):
            return DeleteResult(Revision(revision), deleted, decode_key_values(previous))
        case Txn(), ("txn", revision, succeeded, results):
            return _decode_txn(operation, (revision, succeeded, results), outermost)
        case _:
            raise Internal("the engine returned another kind of operation")


def _decode_key_only(record: _native._KeyValue) -> KeyValue:
    key, _, create_revision, mod_revision, version, _ = record
    return KeyValue(key, b"", Revision(create_revision), Revision(mod_revision), version)


def decode_key_value(record: _native._KeyValue) -> KeyValue:
    """Convert a key-value tuple of the engine to a `KeyValue`."""
    key, value, create_revision, mod_revision, version, lease = record
    return KeyValue(
        key, value, Revision(create_revision), Revision(mod_revision), version, LeaseId(lease)
    )


def decode_key_values(records: list[_native._KeyValue]) -> tuple[KeyValue, ...]:
    """Convert key-value tuples of the engine to `KeyValue`s."""
    return tuple([decode_key_value(record) for record in records])


def decode_event(event: _native._Event) -> Event:
    """Convert a watch event tuple of the engine to an `Event`."""
    record, deleted, previous = event
    return Event(decode_key_value(record), deleted, previous and decode_key_value(previous))
