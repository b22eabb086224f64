//! Choosing a transaction's branches, and checking them against the state before it.

use super::compare;
use crate::error::Error;
use crate::record::IndexRecord;
use crate::state::{Span, State};
use crate::types::{KeyRange, LeaseId, Operation, PutRequest, RangeRequest, Revision, TxnRequest};

/// The state that a command reads: the writer's view or the published one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View<'a> {
    pub(crate) state: &'a State,
    pub(crate) revision: Revision,
    pub(crate) compact_revision: Revision,
}

impl<'a> View<'a> {
    /// The writer's view.
    pub(crate) fn applied(state: &'a State) -> Self {
        Self { state, revision: state.revision, compact_revision: state.compact_revision }
    }

    /// The published view.
    pub(crate) fn published(state: &'a State) -> Self {
        let published = state.published;
        let (revision, compact_revision) = (published.revision, published.compact_revision);
        Self { state, revision, compact_revision }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&'a IndexRecord> {
        self.state.index.get(key).and_then(|history| history.at(self.revision))
    }
}

/// The branches that a transaction takes.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) succeeded: bool,
    /// The plans of nested transactions in the chosen branch, in order.
    pub(crate) nested: Vec<Plan>,
}

impl Plan {
    /// All compares, including nested ones, use the state before the transaction. Only the chosen
    /// branch is checked.
    pub(crate) fn new(view: &View<'_>, txn: &TxnRequest) -> Result<Self, Error> {
        Self::make(view, txn, &mut Vec::new())
    }

    /// `deleted` collects the ranges that earlier operations delete.
    fn make<'t>(
        view: &View<'_>,
        txn: &'t TxnRequest,
        deleted: &mut Vec<&'t KeyRange>,
    ) -> Result<Self, Error> {
        let mut succeeded = true;
        for condition in &txn.compares {
            succeeded = succeeded && compare::holds(view, condition)?;
        }
        let mut nested = Vec::new();
        for operation in txn.branch(succeeded) {
            match operation {
                Operation::Range(range) => check_revision(view, range)?,
                Operation::Put(put) => {
                    check_put(view, put)?;
                    // The duplicate check accepts "delete every key from here on" together with a
                    // put of such a key. etcd panics if that put needs the deleted version.
                    let gone = || deleted.iter().any(|range| covers(range, &put.key));
                    if (put.ignore_value || put.ignore_lease) && gone() {
                        return Err(Error::KeyNotFound);
                    }
                }
                Operation::DeleteRange(delete) => deleted.push(&delete.range),
                Operation::Txn(inner) => nested.push(Self::make(view, inner, deleted)?),
                Operation::Empty => return Err(Error::KeyNotFound),
            }
        }
        Ok(Self { succeeded, nested })
    }
}

/// Validates a put: first its lease, then its key, as in etcd.
pub(crate) fn check_put(view: &View<'_>, put: &PutRequest) -> Result<(), Error> {
    if put.lease != LeaseId::NONE && view.state.leases.live(put.lease).is_none() {
        return Err(Error::LeaseNotFound);
    }
    if (put.ignore_value || put.ignore_lease) && view.get(&put.key).is_none() {
        return Err(Error::KeyNotFound);
    }
    Ok(())
}

/// In a transaction, a negative revision does not mean "the latest". It is compared with the last
/// compaction, which is -1 at first (as in etcd).
fn check_revision(view: &View<'_>, range: &RangeRequest) -> Result<(), Error> {
    if range.revision.0 == 0 {
        Ok(())
    } else if range.revision > view.revision {
        Err(Error::FutureRevision { current: view.revision })
    } else if range.revision < view.compact_revision {
        Err(Error::Compacted { compact_revision: view.compact_revision })
    } else {
        Ok(())
    }
}

fn covers(range: &KeyRange, key: &[u8]) -> bool {
    match Span::of(range) {
        Span::Key(only) => only == key,
        Span::Interval(from, end) => from <= key && end.is_none_or(|end| key < end),
    }
}
