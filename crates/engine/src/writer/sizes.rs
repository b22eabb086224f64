//! The sizes of writes: for the quota, and for the limit of one log entry.

use crate::error::Error;
use crate::format::ENTRY_BYTES_MAX;
use crate::record::message_bytes;
use crate::state::{Span, State};
use crate::txn::{Plan, RECORD_BYTES_OVERHEAD};
use crate::types::{DeleteRangeRequest, Operation, PutRequest, TxnRequest};

/// The assumed size of a put.
pub(super) fn put_cost(put: &PutRequest) -> usize {
    RECORD_BYTES_OVERHEAD + put.key.len() + put.value.len()
}

/// The size of the larger branch, regardless of which one runs (as in etcd).
pub(super) fn txn_cost(txn: &TxnRequest) -> usize {
    let cost = |operation: &Operation| match operation {
        Operation::Put(put) => put_cost(put),
        Operation::Txn(nested) => txn_cost(nested),
        Operation::Range(_) | Operation::DeleteRange(_) | Operation::Empty => 0,
    };
    let of_branch = |operations: &[Operation]| operations.iter().map(cost).sum();
    usize::max(of_branch(&txn.success), of_branch(&txn.failure))
}

/// Rejects a transaction whose log entry would be too large.
pub(super) fn check_txn(state: &State, txn: &TxnRequest, plan: &Plan) -> Result<(), Error> {
    let put_bytes = plan_put_log_bytes(state, txn, plan);
    check_log_bytes(state, put_bytes, |state| plan_delete_bytes(state, txn, plan))
}

/// Rejects a delete whose log entry would be too large.
pub(super) fn check_delete(state: &State, delete: &DeleteRangeRequest) -> Result<(), Error> {
    check_log_bytes(state, 0, |state| delete_bytes(state, delete))
}

/// Rejects an entry that is too large for the log before it is applied, because a rejection by the
/// log would stop the store. Deletes can reach the limit only if the store itself is that large.
/// Their exact size, which requires reading the ranges, is computed only then.
fn check_log_bytes(
    state: &State,
    put_bytes: usize,
    delete_bytes: impl Fn(&State) -> usize,
) -> Result<(), Error> {
    let left = ENTRY_BYTES_MAX.checked_sub(put_bytes).ok_or(Error::RequestTooLarge)?;
    let most = state.size.keys.saturating_mul(RECORD_BYTES_OVERHEAD) + state.size.bytes_in_use;
    if most > left && delete_bytes(state) > left {
        return Err(Error::RequestTooLarge);
    }
    Ok(())
}

/// The size of the key and the value. With `ignore_value`, that is the current version, whose
/// numbers make it slightly larger.
fn put_bytes(state: &State, put: &PutRequest) -> usize {
    let kept = if put.ignore_value { state.live(&put.key) } else { None };
    kept.map_or(put.key.len() + put.value.len(), message_bytes)
}

fn delete_bytes(state: &State, delete: &DeleteRangeRequest) -> usize {
    match Span::of(&delete.range) {
        Span::Key(key) => key.len() + RECORD_BYTES_OVERHEAD,
        Span::Interval(from, end) => {
            let live = state.index.live(from, end);
            live.map(|record| record.key().len() + RECORD_BYTES_OVERHEAD).sum()
        }
    }
}

fn plan_delete_bytes(state: &State, txn: &TxnRequest, plan: &Plan) -> usize {
    sum_over_plan(txn, plan, &|operation| match operation {
        Operation::DeleteRange(delete) => delete_bytes(state, delete),
        _ => 0,
    })
}

/// An upper limit of the puts' size in the log. One nested transaction may delete what another one
/// puts.
fn plan_put_log_bytes(state: &State, txn: &TxnRequest, plan: &Plan) -> usize {
    sum_over_plan(txn, plan, &|operation| match operation {
        Operation::Put(put) => put_bytes(state, put) + put.key.len() + 2 * RECORD_BYTES_OVERHEAD,
        _ => 0,
    })
}

fn sum_over_plan(txn: &TxnRequest, plan: &Plan, bytes: &dyn Fn(&Operation) -> usize) -> usize {
    let mut nested = plan.nested.iter();
    let of_one = |operation: &Operation| match operation {
        Operation::Txn(inner) => nested.next().map_or(0, |plan| sum_over_plan(inner, plan, bytes)),
        other => bytes(other),
    };
    txn.branch(plan.succeeded).iter().map(of_one).fold(0, usize::saturating_add)
}
