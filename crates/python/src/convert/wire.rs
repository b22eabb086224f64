//! Converts between Python's requests and responses and etcd's messages, for a remote store.

use bytes::Bytes;
use decube_engine::{Compare, CompareOperator, CompareTarget, DeleteRangeRequest, PutRequest};
use decube_etcd_api::wire::etcdserverpb as pb;
use decube_etcd_api::wire::mvccpb::{self, KeyValue};
use pb::compare::{CompareResult, CompareTarget as Target, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;
use prost::Message;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyTuple;

use super::command::{OperationType, RequestReader, read_range};
use super::{Value, tuple_of, vec_of};

#[pyfunction]
pub(crate) fn encode_range_request(request: &Value<'_>) -> PyResult<Vec<u8>> {
    Ok(range_request(request)?.encode_to_vec())
}

#[pyfunction]
pub(crate) fn encode_txn_request(request: &Value<'_>) -> PyResult<Vec<u8>> {
    Ok(txn_request(request)?.encode_to_vec())
}

#[pyfunction]
pub(crate) fn decode_range_response(py: Python<'_>, message: PyBackedBytes) -> PyResult<Value<'_>> {
    range_result(py, &decode(message)?)
}

#[pyfunction]
pub(crate) fn decode_txn_response(py: Python<'_>, message: PyBackedBytes) -> PyResult<Value<'_>> {
    let txn: pb::TxnResponse = decode(message)?;
    txn_result(py, &txn, revision(txn.header))
}

#[pyfunction]
pub(crate) fn decode_watch_response(
    py: Python<'_>,
    message: PyBackedBytes,
) -> PyResult<Bound<'_, PyTuple>> {
    let watch: pb::WatchResponse = decode(message)?;
    let events = tuple_of(py, &watch.events, |message| event(py, message))?;
    let cancelled = watch.canceled.then_some((watch.cancel_reason, watch.compact_revision));
    (revision(watch.header), events, watch.fragment, watch.created, cancelled).into_pyobject(py)
}

fn txn_request(txn: &Value<'_>) -> PyResult<pb::TxnRequest> {
    Ok(pb::TxnRequest {
        compare: vec_of(&field!(txn, "compares"), compare)?,
        success: vec_of(&field!(txn, "success"), operation)?,
        failure: vec_of(&field!(txn, "failure"), operation)?,
    })
}

fn operation(operation: &Value<'_>) -> PyResult<pb::RequestOp> {
    let mut reader = RequestReader::unlimited();
    let request = match OperationType::of(operation)? {
        OperationType::Put => {
            let PutRequest { key, value, lease, prev_kv, .. } = reader.put(operation)?;
            let put = pb::PutRequest { key, value, lease: lease.0, prev_kv, ..Default::default() };
            Request::RequestPut(put)
        }
        OperationType::Range => Request::RequestRange(range_request(operation)?),
        OperationType::Delete => {
            let DeleteRangeRequest { range, prev_kv } = reader.delete(operation)?;
            let delete = pb::DeleteRangeRequest { key: range.key, range_end: range.end, prev_kv };
            Request::RequestDeleteRange(delete)
        }
        OperationType::Txn => Request::RequestTxn(txn_request(operation)?),
    };
    Ok(pb::RequestOp { request: Some(request) })
}

fn range_request(request: &Value<'_>) -> PyResult<pb::RangeRequest> {
    let read = read_range(request)?;
    Ok(pb::RangeRequest {
        key: read.range.key,
        range_end: read.range.end,
        limit: read.limit,
        revision: read.revision.0,
        keys_only: read.keys_only,
        count_only: read.count_only,
        serializable: field!(request, "serializable").extract()?,
        ..pb::RangeRequest::default()
    })
}

fn compare(compare: &Value<'_>) -> PyResult<pb::Compare> {
    let Compare { range, operator, target } = RequestReader::unlimited().compare(compare)?;
    let (target, operand) = match target {
        CompareTarget::Version(version) => (Target::Version, TargetUnion::Version(version)),
        CompareTarget::CreateRevision(at) => (Target::Create, TargetUnion::CreateRevision(at)),
        CompareTarget::ModRevision(at) => (Target::Mod, TargetUnion::ModRevision(at)),
        CompareTarget::Value(value) => (Target::Value, TargetUnion::Value(value)),
        CompareTarget::Lease(lease) => (Target::Lease, TargetUnion::Lease(lease)),
    };
    let result = match operator {
        CompareOperator::Equal => CompareResult::Equal,
        CompareOperator::Greater => CompareResult::Greater,
        CompareOperator::Less => CompareResult::Less,
        CompareOperator::NotEqual => CompareResult::NotEqual,
        CompareOperator::Unknown => return Err(PyValueError::new_err("unknown operator")),
    };
    Ok(pb::Compare {
        key: range.key,
        range_end: range.end,
        result: result.into(),
        target: target.into(),
        target_union: Some(operand),
    })
}

/// Keys and values of the result refer to `message`, so it must be dropped with the GIL held.
fn decode<M: Message + Default>(message: PyBackedBytes) -> PyResult<M> {
    M::decode(Bytes::from_owner(message)).map_err(|error| PyValueError::new_err(error.to_string()))
}

fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// Nested responses have no revision of their own.
fn txn_result<'py>(py: Python<'py>, txn: &pb::TxnResponse, outermost: i64) -> PyResult<Value<'py>> {
    let results = tuple_of(py, &txn.responses, |operation| match &operation.response {
        Some(Response::ResponsePut(put)) => {
            let previous = put.prev_kv.as_ref().map(|kv| key_value(py, kv)).transpose()?;
            store_type!(py, "PutResult").call1((revision(put.header), previous))
        }
        Some(Response::ResponseRange(range)) => range_result(py, range),
        Some(Response::ResponseDeleteRange(delete)) => {
            let previous = tuple_of(py, &delete.prev_kvs, |kv| key_value(py, kv))?;
            store_type!(py, "DeleteResult").call1((
                revision(delete.header),
                delete.deleted,
                previous,
            ))
        }
        Some(Response::ResponseTxn(nested)) => txn_result(py, nested, outermost),
        None => Err(PyValueError::new_err("an operation has an unknown kind of result")),
    })?;
    store_type!(py, "TxnResult").call1((outermost, txn.succeeded, results))
}

fn range_result<'py>(py: Python<'py>, range: &pb::RangeResponse) -> PyResult<Value<'py>> {
    let kvs = tuple_of(py, &range.kvs, |kv| key_value(py, kv))?;
    store_type!(py, "RangeResult").call1((revision(range.header), kvs, range.count, range.more))
}

fn event<'py>(py: Python<'py>, event: &mvccpb::Event) -> PyResult<Value<'py>> {
    let kv = event.kv.as_ref().ok_or_else(|| PyValueError::new_err("an event has no key"))?;
    let previous = event.prev_kv.as_ref().map(|kv| key_value(py, kv)).transpose()?;
    let is_delete = event.r#type() == mvccpb::event::EventType::Delete;
    store_type!(py, "Event").call1((key_value(py, kv)?, is_delete, previous))
}

fn key_value<'py>(py: Python<'py>, kv: &KeyValue) -> PyResult<Value<'py>> {
    let (created, modified) = (kv.create_revision(), kv.mod_revision());
    let fields = (kv.key(), kv.value(), created, modified, kv.version(), kv.lease());
    store_type!(py, "KeyValue").call1(fields)
}
