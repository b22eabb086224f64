"""Converts between the store's types and the tuples of the extension module, for both stores."""

from __future__ import annotations

from itertools import repeat
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Internal, Invalid
from decube.store.types import (
    CompareTarget,
    Delete,
    DeleteResult,
    Event,
    KeyValue,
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
        list(map(_encode_compare, txn.compares)),
        list(map(_encode_operation, txn.success)),
        list(map(_encode_operation, txn.failure)),
    )


def _encode_operation(operation: Operation) -> _native._Operation:
    # A class pattern of `match` takes several times as long as `isinstance`.
    if isinstance(operation, Put):
        return ("put", operation.key, operation.value, operation.lease, operation.prev_kv)
    if isinstance(operation, Txn):
        return ("txn", *encode_txn(operation))
    if isinstance(operation, Delete):
        return ("delete", operation.range.key, operation.range.end, operation.prev_kv)
    return encode_range(operation)


def encode_range(request: RangeRequest) -> _native._Range:
    """Convert a range request."""
    return (
        "range",
        request.range.key,
        request.range.end,
        request.limit,
        request.revision,
        request.keys_only,
        request.count_only,
        request.serializable,
    )


def _encode_compare(compare: Compare) -> _native._Compare:
    operand = compare.operand
    if isinstance(operand, bytes) is not (compare.target is _VALUE):
        raise Invalid("a compare of VALUE takes bytes, any other an int", field="operand")
    keys = compare.range
    return (keys.key, keys.end, compare.target, compare.operator, operand)


def decode_txn(request: Txn, response: _native._TxnResponse) -> TxnResult:
    """Convert the response to a transaction, including nested ones."""
    return _decode_txn(request, response, Revision(response[0]))


def _decode_txn(request: Txn, response: _native._TxnResponse, revision: Revision) -> TxnResult:
    # As in etcd, nested responses have no revision: they share the outermost one.
    _, succeeded, results = response
    operations = request.success if succeeded else request.failure
    if len(operations) != len(results):
        raise Internal("the store returned another number of operations")
    decoded = map(_decode_result, operations, results, repeat(revision))
    return TxnResult(revision, succeeded, tuple(decoded))


def _decode_result(
    operation: Operation, result: _native._OperationResponse, outermost: Revision
) -> OperationResult:
    if result[0] == "put":
        _, revision, replaced = result
        return PutResult(Revision(revision), replaced and decode_key_value(replaced))
    if result[0] == "txn" and isinstance(operation, Txn):
        return _decode_txn(operation, result[1:], outermost)
    if result[0] == "range" and isinstance(operation, RangeRequest):
        _, revision, records, count, more = result
        # The engine returns complete records.
        decode = _decode_key_only if operation.keys_only else decode_key_value
        return RangeResult(Revision(revision), tuple(map(decode, records)), count, more)
    if result[0] == "delete":
        _, revision, deleted, previous = result
        return DeleteResult(Revision(revision), deleted, decode_key_values(previous))
    raise Internal("the store returned another kind of operation")


def _decode_key_only(record: _native._KeyValue) -> KeyValue:
    key, _, create_revision, mod_revision, version, _ = record
    return KeyValue(key, b"", Revision(create_revision), Revision(mod_revision), version)


def decode_key_value(record: _native._KeyValue) -> KeyValue:
    """Convert a key-value tuple to a `KeyValue`."""
    return KeyValue(*record)  # type: ignore[arg-type]  # `NewType` calls would double the time


def decode_key_values(records: list[_native._KeyValue]) -> tuple[KeyValue, ...]:
    """Convert key-value tuples to `KeyValue`s."""
    return tuple(map(decode_key_value, records))


def decode_event(event: _native._Event) -> Event:
    """Convert a watch event tuple to an `Event`."""
    record, deleted, previous = event
    return Event(decode_key_value(record), deleted, previous and decode_key_value(previous))
