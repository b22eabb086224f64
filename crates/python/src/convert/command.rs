//! Converts Python's requests to the engine's.

use bytes::Bytes;
use decube_engine::{
    Compare, CompareOperator, CompareTarget, DeleteRangeRequest, KeyRange, LeaseId, Operation,
    PutRequest, RangeRequest, Revision, TxnRequest,
};
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use super::{Value, vec_of};
use crate::errors;

/// Bytes of an operation without key and value, about as etcd encodes it.
const OPERATION_BYTES: usize = 16;

/// Converts a `Txn`. Rejects one above the request limit.
pub(crate) fn read_txn(txn: &Value<'_>, request_bytes_max: usize) -> PyResult<TxnRequest> {
    RequestReader { bytes: 0, bytes_max: request_bytes_max }.txn(txn)
}

/// Converts a `RangeRequest`.
pub(crate) fn read_range(request: &Value<'_>) -> PyResult<RangeRequest> {
    RequestReader::unlimited().range(request)
}

pub(super) enum OperationType {
    Put,
    Range,
    Delete,
    Txn,
}

impl OperationType {
    pub(super) fn of(operation: &Value<'_>) -> PyResult<Self> {
        let (py, class) = (operation.py(), operation.get_type());
        if class.is(store_type!(py, "Put")) {
            Ok(Self::Put)
        } else if class.is(store_type!(py, "RangeRequest")) {
            Ok(Self::Range)
        } else if class.is(store_type!(py, "Delete")) {
            Ok(Self::Delete)
        } else if class.is(store_type!(py, "Txn")) {
            Ok(Self::Txn)
        } else {
            Err(PyTypeError::new_err(format!("{class} is not an operation")))
        }
    }
}

/// Converts the parts of one request, and counts the copied bytes against its limit.
pub(super) struct RequestReader {
    bytes: usize,
    bytes_max: usize,
}

impl RequestReader {
    pub(super) fn unlimited() -> Self {
        Self { bytes: 0, bytes_max: usize::MAX }
    }

    fn txn(&mut self, txn: &Value<'_>) -> PyResult<TxnRequest> {
        Ok(TxnRequest {
            compares: vec_of(&field!(txn, "compares"), |compare| self.compare(compare))?,
            success: vec_of(&field!(txn, "success"), |operation| self.operation(operation))?,
            failure: vec_of(&field!(txn, "failure"), |operation| self.operation(operation))?,
            beyond_quota: false,
        })
    }

    fn operation(&mut self, operation: &Value<'_>) -> PyResult<Operation> {
        self.count(OPERATION_BYTES)?;
        match OperationType::of(operation)? {
            OperationType::Put => self.put(operation).map(Operation::Put),
            OperationType::Range => self.range(operation).map(Operation::Range),
            OperationType::Delete => self.delete(operation).map(Operation::DeleteRange),
            OperationType::Txn => self.txn(operation).map(Operation::Txn),
        }
    }

    pub(super) fn put(&mut self, put: &Value<'_>) -> PyResult<PutRequest> {
        Ok(PutRequest {
            key: self.bytes(&field!(put, "key"))?,
            value: self.bytes(&field!(put, "value"))?,
            lease: LeaseId(field!(put, "lease").extract()?),
            prev_kv: field!(put, "prev_kv").extract()?,
            ..PutRequest::default()
        })
    }

    fn range(&mut self, request: &Value<'_>) -> PyResult<RangeRequest> {
        Ok(RangeRequest {
            range: self.key_range(request)?,
            limit: field!(request, "limit").extract()?,
            revision: Revision(field!(request, "revision").extract()?),
            keys_only: field!(request, "keys_only").extract()?,
            count_only: field!(request, "count_only").extract()?,
            ..RangeRequest::default()
        })
    }

    pub(super) fn delete(&mut self, delete: &Value<'_>) -> PyResult<DeleteRangeRequest> {
        let prev_kv = field!(delete, "prev_kv").extract()?;
        Ok(DeleteRangeRequest { range: self.key_range(delete)?, prev_kv })
    }

    pub(super) fn compare(&mut self, compare: &Value<'_>) -> PyResult<Compare> {
        self.count(OPERATION_BYTES)?;
        let operand = field!(compare, "operand");
        let is_bytes = operand.is_instance_of::<PyBytes>();
        let target = match (field!(compare, "target").extract::<&str>()?, is_bytes) {
            ("version", false) => CompareTarget::Version(operand.extract()?),
            ("create_revision", false) => CompareTarget::CreateRevision(operand.extract()?),
            ("mod_revision", false) => CompareTarget::ModRevision(operand.extract()?),
            ("lease", false) => CompareTarget::Lease(operand.extract()?),
            ("value", true) => CompareTarget::Value(self.bytes(&operand)?),
            _ => {
                let message = "a compare of VALUE takes bytes, any other an int";
                return Err(errors::bad_argument("operand", message));
            }
        };
        let operator = match field!(compare, "operator").extract::<&str>()? {
            "=" => CompareOperator::Equal,
            ">" => CompareOperator::Greater,
            "<" => CompareOperator::Less,
            "!=" => CompareOperator::NotEqual,
            other => {
                return Err(errors::bad_argument("operator", format!("no operator {other:?}")));
            }
        };
        Ok(Compare { range: self.key_range(compare)?, operator, target })
    }

    fn key_range(&mut self, owner: &Value<'_>) -> PyResult<KeyRange> {
        let range = field!(owner, "range");
        Ok(KeyRange {
            key: self.bytes(&field!(range, "key"))?,
            end: self.bytes(&field!(range, "end"))?,
        })
    }

    fn bytes(&mut self, from: &Value<'_>) -> PyResult<Bytes> {
        let bytes = from.cast::<PyBytes>()?.as_bytes();
        self.count(bytes.len())?;
        Ok(Bytes::copy_from_slice(bytes))
    }

    fn count(&mut self, bytes: usize) -> PyResult<()> {
        self.bytes += bytes;
        if self.bytes > self.bytes_max {
            return Err(errors::request_too_large(self.bytes_max));
        }
        Ok(())
    }
}
