//! Converts between Python's tuples and etcd's messages, for a remote store.
//!
//! The tuples are those of the engine (`command.rs`, `response.rs`), so Python has one codec.

use bytes::Bytes;
use decube_etcd_api::wire::etcdserverpb as pb;
use decube_etcd_api::wire::mvccpb::{self, KeyValue};
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;
use prost::Message;
use pyo3::exceptions::PyValueError;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::{PyBytes, PyList, PyTuple};

use super::command::each;

type List<'py> = Bound<'py, PyList>;
type Tuple<'py> = Bound<'py, PyTuple>;

#[pyfunction]
pub(crate) fn encode_range_request<'py>(request: &Tuple<'py>) -> PyResult<Bound<'py, PyBytes>> {
    Ok(PyBytes::new(request.py(), &range_request(request)?.encode_to_vec()))
}

#[pyfunction]
pub(crate) fn encode_txn_request<'py>(
    compares: &List<'py>,
    success: &List<'py>,
    failure: &List<'py>,
) -> PyResult<Bound<'py, PyBytes>> {
    Ok(PyBytes::new(compares.py(), &txn_request(compares, success, failure)?.encode_to_vec()))
}

#[pyfunction]
pub(crate) fn decode_range_response(
    py: Python<'_>,
    message: PyBackedBytes,
) -> PyResult<(i64, List<'_>, i64, bool)> {
    let range: pb::RangeResponse = decode(message)?;
    Ok((revision(range.header), key_values(py, &range.kvs)?, range.count, range.more))
}

#[pyfunction]
pub(crate) fn decode_txn_response(
    py: Python<'_>,
    message: PyBackedBytes,
) -> PyResult<(i64, bool, List<'_>)> {
    let txn: pb::TxnResponse = decode(message)?;
    Ok((revision(txn.header), txn.succeeded, results(py, txn.responses)?))
}

#[pyfunction]
pub(crate) fn decode_watch_response(py: Python<'_>, message: PyBackedBytes) -> PyResult<Tuple<'_>> {
    let watch: pb::WatchResponse = decode(message)?;
    let events = list(py, &watch.events, event)?;
    let cancelled = watch.canceled.then_some((watch.cancel_reason, watch.compact_revision));
    (revision(watch.header), events, watch.fragment, watch.created, cancelled).into_pyobject(py)
}

fn txn_request(
    compares: &List<'_>,
    success: &List<'_>,
    failure: &List<'_>,
) -> PyResult<pb::TxnRequest> {
    Ok(pb::TxnRequest {
        compare: each(compares, compare)?,
        success: each(success, operation)?,
        failure: each(failure, operation)?,
    })
}

fn operation(tuple: &Tuple<'_>) -> PyResult<pb::RequestOp> {
    let request = match tuple.get_item(0)?.extract::<&str>()? {
        "put" => Request::RequestPut(pb::PutRequest {
            key: bytes(tuple, 1)?,
            value: bytes(tuple, 2)?,
            lease: tuple.get_item(3)?.extract()?,
            prev_kv: tuple.get_item(4)?.extract()?,
            ..pb::PutRequest::default()
        }),
        "range" => Request::RequestRange(range_request(tuple)?),
        "delete" => Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: bytes(tuple, 1)?,
            range_end: bytes(tuple, 2)?,
            prev_kv: tuple.get_item(3)?.extract()?,
        }),
        "txn" => Request::RequestTxn(txn_request(
            tuple.get_item(1)?.cast()?,
            tuple.get_item(2)?.cast()?,
            tuple.get_item(3)?.cast()?,
        )?),
        other => return Err(PyValueError::new_err(format!("no operation {other:?}"))),
    };
    Ok(pb::RequestOp { request: Some(request) })
}

fn range_request(tuple: &Tuple<'_>) -> PyResult<pb::RangeRequest> {
    Ok(pb::RangeRequest {
        key: bytes(tuple, 1)?,
        range_end: bytes(tuple, 2)?,
        limit: tuple.get_item(3)?.extract()?,
        revision: tuple.get_item(4)?.extract()?,
        keys_only: tuple.get_item(5)?.extract()?,
        count_only: tuple.get_item(6)?.extract()?,
        serializable: tuple.get_item(7)?.extract()?,
        ..pb::RangeRequest::default()
    })
}

fn compare(tuple: &Tuple<'_>) -> PyResult<pb::Compare> {
    let number = || tuple.get_item(4)?.extract::<i64>();
    let (target, operand) = match tuple.get_item(2)?.extract::<&str>()? {
        "version" => (CompareTarget::Version, TargetUnion::Version(number()?)),
        "create_revision" => (CompareTarget::Create, TargetUnion::CreateRevision(number()?)),
        "mod_revision" => (CompareTarget::Mod, TargetUnion::ModRevision(number()?)),
        "value" => (CompareTarget::Value, TargetUnion::Value(bytes(tuple, 4)?)),
        "lease" => (CompareTarget::Lease, TargetUnion::Lease(number()?)),
        other => return Err(PyValueError::new_err(format!("no target {other:?}"))),
    };
    let result = match tuple.get_item(3)?.extract::<&str>()? {
        "=" => CompareResult::Equal,
        ">" => CompareResult::Greater,
        "<" => CompareResult::Less,
        "!=" => CompareResult::NotEqual,
        other => return Err(PyValueError::new_err(format!("no operator {other:?}"))),
    };
    Ok(pb::Compare {
        key: bytes(tuple, 0)?,
        range_end: bytes(tuple, 1)?,
        result: result.into(),
        target: target.into(),
        target_union: Some(operand),
    })
}

fn bytes(tuple: &Tuple<'_>, index: usize) -> PyResult<Bytes> {
    Ok(Bytes::copy_from_slice(tuple.get_item(index)?.cast::<PyBytes>()?.as_bytes()))
}

/// Keys and values of the result refer to `message`, so it must be dropped with the GIL held.
fn decode<M: Message + Default>(message: PyBackedBytes) -> PyResult<M> {
    M::decode(Bytes::from_owner(message)).map_err(|error| PyValueError::new_err(error.to_string()))
}

fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

fn results(py: Python<'_>, responses: Vec<pb::ResponseOp>) -> PyResult<List<'_>> {
    list(py, responses, |py, operation| match operation.response {
        Some(Response::ResponsePut(put)) => {
            let previous = put.prev_kv.map(|kv| key_value(py, &kv)).transpose()?;
            (intern!(py, "put"), revision(put.header), previous).into_pyobject(py)
        }
        Some(Response::ResponseRange(range)) => {
            let kvs = key_values(py, &range.kvs)?;
            (intern!(py, "range"), revision(range.header), kvs, range.count, range.more)
                .into_pyobject(py)
        }
        Some(Response::ResponseDeleteRange(delete)) => {
            let previous = key_values(py, &delete.prev_kvs)?;
            (intern!(py, "delete"), revision(delete.header), delete.deleted, previous)
                .into_pyobject(py)
        }
        Some(Response::ResponseTxn(txn)) => {
            let results = results(py, txn.responses)?;
            (intern!(py, "txn"), revision(txn.header), txn.succeeded, results).into_pyobject(py)
        }
        None => Err(PyValueError::new_err("an operation has an unknown kind of result")),
    })
}

fn event<'py>(py: Python<'py>, event: &mvccpb::Event) -> PyResult<Tuple<'py>> {
    let kv = event.kv.as_ref().ok_or_else(|| PyValueError::new_err("an event has no key"))?;
    let previous = event.prev_kv.as_ref().map(|kv| key_value(py, kv)).transpose()?;
    let is_delete = event.r#type() == mvccpb::event::EventType::Delete;
    (key_value(py, kv)?, is_delete, previous).into_pyobject(py)
}

fn key_values<'py>(py: Python<'py>, kvs: &[KeyValue]) -> PyResult<List<'py>> {
    list(py, kvs, key_value)
}

fn key_value<'py>(py: Python<'py>, kv: &KeyValue) -> PyResult<Tuple<'py>> {
    let (key, value) = (PyBytes::new(py, kv.key()), PyBytes::new(py, kv.value()));
    (key, value, kv.create_revision(), kv.mod_revision(), kv.version(), kv.lease())
        .into_pyobject(py)
}

fn list<'py, T>(
    py: Python<'py>,
    items: impl IntoIterator<Item = T>,
    convert: impl Fn(Python<'py>, T) -> PyResult<Tuple<'py>>,
) -> PyResult<List<'py>> {
    let list = PyList::empty(py);
    for item in items {
        list.append(convert(py, item)?)?;
    }
    Ok(list)
}
