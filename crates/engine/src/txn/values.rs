//! Reading the values that a write will need, while it can still be rejected.
//!
//! Only values in files can be unreadable, so other stores skip this.

use super::plan::{Plan, View};
use crate::error::Error;
use crate::types::{DeleteRangeRequest, Operation, PutRequest, RangeRequest, TxnRequest};

pub(crate) fn check_values_of_put(view: &View<'_>, put: &PutRequest) -> Result<(), Error> {
    if view.state.values.are_in_files()
        && (put.prev_kv || put.ignore_value)
        && let Some(indexed) = view.get(&put.key)
    {
        view.state.values.load(indexed)?;
    }
    Ok(())
}

pub(crate) fn check_values_of_delete(
    view: &View<'_>,
    delete: &DeleteRangeRequest,
) -> Result<(), Error> {
    if view.state.values.are_in_files() && delete.prev_kv {
        for indexed in view.state.live_in(&delete.range) {
            view.state.values.load(&indexed)?;
        }
    }
    Ok(())
}

pub(crate) fn check_values_of_txn(
    view: &View<'_>,
    txn: &TxnRequest,
    plan: &Plan,
) -> Result<(), Error> {
    if !view.state.values.are_in_files() {
        return Ok(());
    }
    let mut nested = plan.nested.iter();
    txn.branch(plan.succeeded).iter().try_for_each(|operation| match operation {
        Operation::Range(range) => check_values_of_range(view, range),
        Operation::Put(put) => check_values_of_put(view, put),
        Operation::DeleteRange(delete) => check_values_of_delete(view, delete),
        Operation::Txn(inner) => {
            nested.next().map_or(Ok(()), |plan| check_values_of_txn(view, inner, plan))
        }
        Operation::Empty => Ok(()),
    })
}

fn check_values_of_range(view: &View<'_>, range: &RangeRequest) -> Result<(), Error> {
    let revision = if range.revision.0 > 0 { range.revision } else { view.revision };
    view.state.range(range, revision, view.revision).map(drop)
}
