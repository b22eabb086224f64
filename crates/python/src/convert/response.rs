//! Converts the engine's responses to Python's.

use decube_engine::{
    Completion, DeleteRangeResult, Event, OperationResult, Outcome, PutResult, RangeResult, Record,
    TxnResult,
};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{PyList, PyTuple};

use super::{Value, tuple_of};
use crate::errors;

/// Responses by ticket. A rejected command has an exception object.
pub(crate) fn responses(
    py: Python<'_>,
    responses: Vec<Completion>,
    request_bytes_max: usize,
) -> PyResult<Bound<'_, PyList>> {
    let list = PyList::empty(py);
    for response in responses {
        let result = match response.result {
            Ok(outcome) => outcome_of(py, outcome)?,
            Err(error) => errors::rejected(&error, request_bytes_max).into_bound_py_any(py)?,
        };
        list.append((response.ticket, result))?;
    }
    Ok(list)
}

fn outcome_of(py: Python<'_>, outcome: Outcome) -> PyResult<Bound<'_, PyAny>> {
    match outcome {
        Outcome::Txn(result) => txn_result(py, &result, result.revision.0),
        Outcome::Compact { revision }
        | Outcome::LeaseRevoke { revision }
        | Outcome::Alarm { revision, .. }
        | Outcome::Auth { revision } => revision.0.into_bound_py_any(py),
        Outcome::LeaseGrant { id, ttl_s, .. } => (id.0, ttl_s).into_bound_py_any(py),
        Outcome::LeaseKeepAlive { ttl_s, .. } => ttl_s.into_bound_py_any(py),
        Outcome::Put(_) => errors::unexpected("a put").into_bound_py_any(py),
        Outcome::Copied { .. }
        | Outcome::AlreadyThere
        | Outcome::Ignored
        | Outcome::RoleChanged
        | Outcome::Reached => errors::unexpected("a change of role").into_bound_py_any(py),
        Outcome::DeleteRange(_) => errors::unexpected("a delete").into_bound_py_any(py),
    }
}

/// As in etcd, nested transactions have no revision of their own.
fn txn_result<'py>(py: Python<'py>, txn: &TxnResult, outermost: i64) -> PyResult<Value<'py>> {
    let results = tuple_of(py, &txn.results, |result| match result {
        OperationResult::Put(PutResult { revision, previous }) => {
            let previous = previous.as_ref().map(|record| key_value(py, record)).transpose()?;
            store_type!(py, "PutResult").call1((revision.0, previous))
        }
        OperationResult::Range(range) => range_result(py, range),
        OperationResult::DeleteRange(DeleteRangeResult { revision, deleted, previous }) => {
            let previous = key_values(py, previous, false)?;
            store_type!(py, "DeleteResult").call1((revision.0, deleted, previous))
        }
        OperationResult::Txn(nested) => txn_result(py, nested, outermost),
    })?;
    store_type!(py, "TxnResult").call1((outermost, txn.succeeded, results))
}

pub(crate) fn range_result<'py>(py: Python<'py>, range: &RangeResult) -> PyResult<Value<'py>> {
    let kvs = key_values(py, &range.records, range.keys_only)?;
    store_type!(py, "RangeResult").call1((range.revision.0, kvs, range.count, range.more))
}

pub(crate) fn event<'py>(py: Python<'py>, event: &Event) -> PyResult<Value<'py>> {
    let previous = event.previous.as_ref().map(|record| key_value(py, record)).transpose()?;
    let fields = (key_value(py, &event.record)?, event.record.is_tombstone(), previous);
    store_type!(py, "Event").call1(fields)
}

pub(crate) fn key_values<'py>(
    py: Python<'py>,
    records: &[Record],
    keys_only: bool,
) -> PyResult<Bound<'py, PyTuple>> {
    tuple_of(
        py,
        records,
        |record| if keys_only { key_only(py, record) } else { key_value(py, record) },
    )
}

fn key_value<'py>(py: Python<'py>, record: &Record) -> PyResult<Value<'py>> {
    store_type!(py, "KeyValue").call1(record_fields(record))
}

/// As in etcd, without value and lease.
fn key_only<'py>(py: Python<'py>, record: &Record) -> PyResult<Value<'py>> {
    let (key, _, create_revision, mod_revision, version, _) = record_fields(record);
    store_type!(py, "KeyValue").call1((key, b"", create_revision, mod_revision, version))
}

/// Returns the fields of a `KeyValue`. A tombstone has only a key and a revision.
pub(crate) fn record_fields(record: &Record) -> (&[u8], &[u8], i64, i64, i64, i64) {
    let (created, modified) = (record.create_revision().0, record.mod_revision().0);
    (record.key(), record.value(), created, modified, record.version(), record.lease().0)
}
